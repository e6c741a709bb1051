//! HTTP/2 frame by frame (RFC 9113), because client libraries choose for themselves when to send.

use std::time::Duration;

use coracle_test_support::wait::TIMEOUT;
use tokio::time::{sleep, timeout};

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// The shortest keep-alive request, for lease 7.
const RENEWAL: &[u8] = b"\0\0\0\0\x02\x08\x07";
/// The windows that the node advertises.
const STREAM_WINDOW: usize = 256 * 1024;
const CONNECTION_WINDOW: usize = 1024 * 1024;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A header block of literals.
fn head(flags: u8, stream: u32, method: &str, path: &str, host: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let string = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    let pseudo = [(":method", method), (":scheme", "http"), (":path", path), (":authority", host)];
    let fields = pseudo.iter().chain(more).flat_map(|(name, value)| [vec![0], string(name), string(value)]);
    frame(HEADERS, flags | END_HEADERS, stream, &fields.flatten().collect::<Vec<_>>())
}

fn get(stream: u32, path: &str) -> Vec<u8> {
    head(END_STREAM, stream, "GET", path, "localhost", &[])
}

fn grpc(stream: u32, path: &str) -> Vec<u8> {
    head(0, stream, "POST", path, "localhost", &[("content-type", "application/grpc")])
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

/// A connection with this receive window for each stream, and an unlimited one for all together.
async fn connect(server: &TestServer, window: u32) -> Client {
    let mut client = Client::connect(server.address).await;
    let settings = frame(SETTINGS, 0, 0, &[&[0, 4][..], &window.to_be_bytes()].concat());
    client
        .send(&[PREFACE, &settings, &frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes())].concat())
        .await;
    while next(&mut client).await.kind != SETTINGS {}
    client.send(&frame(SETTINGS, ACK, 0, b"")).await;
    client
}

async fn next(client: &mut Client) -> Frame {
    loop {
        if let [0, high, low, kind, flags, a, b, c, d, ..] = client.buffer[..]
            && let end = 9 + usize::from(u16::from_be_bytes([high, low]))
            && client.buffer.len() >= end
        {
            let payload = client.buffer.drain(..end).skip(9).collect();
            return Frame { kind, flags, stream: u32::from_be_bytes([a, b, c, d]), payload };
        }
        assert!(client.fill().await > 0, "closed without GOAWAY");
    }
}

/// The next frame, which must not end the connection.
async fn next_served(client: &mut Client) -> Frame {
    let frame = next(client).await;
    assert_ne!(frame.kind, GOAWAY, "{}", frame.payload.escape_ascii());
    frame
}

/// Makes a request, and returns the frames that arrive before its response.
async fn still_serves(client: &mut Client, stream: u32) -> Vec<Frame> {
    client.send(&get(stream, "/livez")).await;
    let mut frames = Vec::new();
    loop {
        match next_served(client).await {
            Frame { kind: HEADERS, stream: id, .. } if id == stream => return frames,
            frame => frames.push(frame),
        }
    }
}

#[tokio::test]
async fn a_full_window_of_keep_alives_is_answered() {
    let server = start(|_| {}).await;
    let mut client = connect(&server, 1 << 30).await;
    let count = STREAM_WINDOW / RENEWAL.len();
    let burst = frame(DATA, 0, 1, RENEWAL).repeat(count);
    client.send(&[grpc(1, KEEP_ALIVE), burst, frame(DATA, END_STREAM, 1, b"")].concat()).await;
    let mut responses = Vec::new();
    loop {
        match next_served(&mut client).await {
            Frame { kind: DATA, payload, .. } => responses.extend(payload),
            Frame { kind: HEADERS, flags, .. } if flags & END_STREAM != 0 => break,
            _ => {}
        }
    }
    let mut rest = &responses[..];
    let mut answered = 0;
    while let [0, 0, 0, 0, length, tail @ ..] = rest {
        rest = &tail[usize::from(*length)..];
        answered += 1;
    }
    assert_eq!(answered, count);
}

#[tokio::test]
#[ignore = "slow tier: sends a million frames"]
async fn unread_one_byte_frames_fill_the_windows_and_get_no_more() {
    // A million frames take long on a busy machine, and no deadline is under test here.
    let server = start(|config| {
        config.body_timeout = "10m".parse().unwrap();
        config.request_timeout = "10m".parse().unwrap();
    })
    .await;
    // The client takes no responses, so the node stops reading requests.
    let mut client = connect(&server, 0).await;
    let streams = (1..).step_by(2).take(CONNECTION_WINDOW / STREAM_WINDOW);
    for stream in streams {
        client.send(&grpc(stream, KEEP_ALIVE)).await;
        let bytes = RENEWAL.iter().cycle().take(STREAM_WINDOW);
        client.send(&bytes.flat_map(|byte| frame(DATA, 0, stream, &[*byte])).collect::<Vec<_>>()).await;
    }
    let frames = still_serves(&mut client, 99).await;
    assert_eq!(frames.iter().find(|frame| frame.kind == RESET).map(|frame| &frame.payload), None);
    let updates = frames.iter().filter(|frame| frame.kind == WINDOW_UPDATE && frame.stream > 0);
    let granted: u32 = updates.map(|frame| u32::from_be_bytes(frame.payload[..].try_into().unwrap())).sum();
    assert!((granted as usize) < CONNECTION_WINDOW / 4, "no backpressure granted={granted}");
}

#[tokio::test]
async fn bodies_that_arrive_after_their_rejection_leave_the_connection_open() {
    let server = start(|_| {}).await;
    let mut client = connect(&server, 1 << 30).await;
    let ids = || (1..).step_by(2).take(3_000);
    client
        .send(&ids().flat_map(|id| head(0, id, "PUT", "/v1/nothing", "localhost", &[])).collect::<Vec<_>>())
        .await;
    for _ in ids() {
        while next_served(&mut client).await.kind != HEADERS {}
    }
    let body = |id| [frame(DATA, 0, id, b"x"), frame(DATA, END_STREAM, id, b"")].concat();
    client.send(&ids().flat_map(body).collect::<Vec<_>>()).await;
    still_serves(&mut client, 9_999).await;
}

#[tokio::test]
async fn every_advertised_stream_may_be_canceled_at_once() {
    let server = start(|_| {}).await;
    let mut client = connect(&server, 1 << 30).await;
    let request = |id| frame(HEADERS, END_STREAM | END_HEADERS, id, b"\x82\x86\x84\x01\x09localhost");
    let canceled = |id| [request(id), frame(RESET, 0, id, &[0, 0, 0, 8])].concat();
    client.send(&(1..).step_by(2).take(16_384).flat_map(canceled).collect::<Vec<_>>()).await;
    still_serves(&mut client, 99_999).await;
}

#[tokio::test]
async fn a_connection_without_a_request_outlives_the_header_timeout() {
    let server = start(|config| config.header_timeout = "300ms".parse().unwrap()).await;
    let mut client = connect(&server, 1 << 30).await;
    // These connections are younger, and each is closed by the header timeout.
    for _ in 0..3 {
        assert_eq!(Client::connect(server.address).await.fill().await, 0);
    }
    still_serves(&mut client, 1).await;
}

#[tokio::test]
async fn pings_do_not_extend_a_configured_idle_timeout() {
    let server = start(|config| config.idle_timeout = "300ms".parse().unwrap()).await;
    let mut client = connect(&server, 1 << 30).await;
    let sent_away = async {
        while next(&mut client).await.kind != GOAWAY {
            client.send(&frame(PING, 0, 0, &[0; 8])).await;
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, sent_away).await.unwrap();
}

#[tokio::test]
async fn a_stop_delivers_the_whole_response_to_a_slow_reader() {
    let server = start(|config| config.shutdown_grace = TIMEOUT.into()).await;
    server.expect(201, "PUT", "/v1/kv/large", vec![b'x'; 1_000_000]).await;
    let mut client = connect(&server, 1 << 30).await;
    client.send(&get(1, "/v1/kv/large?format=raw")).await;
    while next(&mut client).await.kind != HEADERS {}
    let stopped = tokio::spawn(server.stop());
    let mut received = 0;
    loop {
        match next(&mut client).await {
            Frame { kind: PING, payload, .. } => client.send(&frame(PING, ACK, 0, &payload)).await,
            Frame { kind: DATA, flags, payload, .. } => {
                received += payload.len();
                sleep(Duration::from_millis(10)).await;
                client.send(&frame(WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes())).await;
                if flags & END_STREAM != 0 {
                    break;
                }
            }
            _ => {}
        }
    }
    assert_eq!(received, 1_000_000);
    drop(client);
    stopped.await.unwrap();
}

#[tokio::test]
async fn an_invalid_authority_is_named_unless_the_request_is_grpc() {
    let server = start(|_| {}).await;
    let mut client = connect(&server, 1 << 30).await;
    client.send(&head(END_STREAM, 1, "GET", "/v1/kv/a", "a:1,b:2", &[])).await;
    let body = loop {
        if let Frame { kind: DATA, payload, .. } = next_served(&mut client).await {
            break String::from_utf8(payload).unwrap();
        }
    };
    assert!(body.contains("must be a host name or address with an optional port"), "{body}");
}

#[tokio::test]
async fn a_response_to_head_has_no_body() {
    let server = start(|_| {}).await;
    let mut client = connect(&server, 1 << 30).await;
    for (stream, path) in [(1, "/health"), (3, "/readyz/linearizable_read"), (5, "/v3/kv/range")] {
        client.send(&head(END_STREAM, stream, "HEAD", path, "localhost", &[])).await;
        let response = next_of(&mut client, |id| id == stream).await;
        assert_eq!((response.kind, response.flags & END_STREAM), (HEADERS, END_STREAM), "{path}");
    }
}

#[tokio::test]
async fn a_full_queue_does_not_abort_a_large_response() {
    let server = start(|config| {
        config.max_requests = 1;
        config.request_timeout = TIMEOUT.into();
        config.budget.ceiling = 0;
        config.budget.clients.uploads = 1 << 20;
    })
    .await;
    server.expect(201, "PUT", "/v1/kv/k", vec![b'x'; 400_000]).await;
    let range = |stream, key| {
        let message = frame(DATA, END_STREAM, stream, &[0, 0, 0, 0, 3, 0x0a, 1, key]);
        [grpc(stream, "/etcdserverpb.KV/Range"), message].concat()
    };
    let mut client = connect(&server, 1_000).await;
    client.send(&range(1, b'k')).await;
    while next_of(&mut client, |id| id == 1).await.kind != DATA {}

    let mut stalled = Client::connect(server.address).await;
    let put = crate::support::client::request("PUT", "/v1/kv/b", &[("Expect", "100-continue")], b"x");
    stalled.send(&put[..put.len() - 1]).await;
    stalled.fill().await;
    client.send(&(1..400).flat_map(|n| range(2 * n + 1, b'x')).collect::<Vec<_>>()).await;
    // The first rejection shows that the queue is full.
    while next_of(&mut client, |id| id > 1).await.kind != HEADERS {}

    client.send(&frame(WINDOW_UPDATE, 0, 1, &(1_u32 << 20).to_be_bytes())).await;
    let last = loop {
        let frame = next_of(&mut client, |id| id == 1).await;
        if frame.kind != DATA {
            break frame;
        }
    };
    assert_eq!(last.kind, HEADERS, "the response ends with trailers");
}

/// The next frame on one of the wanted streams.
async fn next_of(client: &mut Client, is_wanted: impl Fn(u32) -> bool) -> Frame {
    loop {
        let frame = next_served(client).await;
        if is_wanted(frame.stream) {
            return frame;
        }
    }
}
