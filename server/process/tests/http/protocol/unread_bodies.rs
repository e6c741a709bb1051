//! Tests that after an early response, the connection either stays usable or the response announces its end.

use crate::auth::TestPrincipal;
use crate::support::client::{Client, request};
use crate::support::server::start;

/// Requests that get a response without their body being needed, with a header and the status. Authentication is on.
const EARLY: &[(&str, &str, u16)] = &[
    ("PUT /v1/nothing", "", 404),
    ("PUT /v1/txn", "", 405),
    ("PUT /v1/kv/a?b=%zz", "", 400),
    ("PUT /v1/kv/a", "", 401),
    ("PUT /v1/kv/a", "Origin: http://other.example\r\n", 403),
    ("GET /livez", "", 200),
    ("GET /health", "", 200),
    ("POST /v3/nothing", "", 404),
    ("PUT /v3/kv/put", "", 405),
    ("POST /v3/kv/put", "", 400),
    ("POST /v3/kv/put", "Origin: http://other.example\r\n", 403),
    ("PUT /v2/keys/a", "", 401),
    ("PUT /v2/stats/self", "", 405),
];

fn sized(bytes: usize) -> String {
    format!("Content-Length: {bytes}\r\n\r\n{}", "x".repeat(bytes))
}

fn chunked(bytes: usize) -> String {
    let chunk = format!("3e8\r\n{}\r\n", "x".repeat(1_000));
    format!("Transfer-Encoding: chunked\r\n\r\n{}0\r\n\r\n", chunk.repeat(bytes / 1_000))
}

/// Sends each early request with `body`. Checks and returns whether each response announced a close.
async fn announced_closes(requests: &[(&str, &str, u16)], body: &str) -> Vec<bool> {
    let server = start(|_| {}).await;
    TestPrincipal::anonymous(&server).enable_auth().await;
    let exchange = async |(line, header, status): &(&str, &str, u16)| {
        let mut client = Client::connect(server.address).await;
        client.send(format!("{line} HTTP/1.1\r\nHost: localhost\r\n{header}{body}").as_bytes()).await;
        client.fill().await;
        assert!(!client.buffer.starts_with(b"HTTP/1.1 100"), "{line} asked for a body that it does not need");
        let response = client.response(false).await;
        assert_eq!(response.status, *status, "{line}: {}", response.text());
        let closes = response.header("connection") == Some("close");
        if !closes {
            client.send(&request("GET", "/livez", &[], b"")).await;
        }
        assert_eq!(client.head().await.map(|it| it.status), (!closes).then_some(200), "{line} {body:.50}");
        closes
    };
    futures::future::join_all(requests.iter().map(exchange)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_body_is_drained() {
    for body in [sized(1_000), sized(60_000), sized(100_000), chunked(60_000)] {
        // A slow machine may exceed the time for draining, but not for every request.
        assert!(announced_closes(EARLY, &body).await.contains(&false), "{body:.50}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_close_is_announced_if_a_body_cannot_be_drained() {
    for body in [
        "Expect: 100-continue\r\nContent-Length: 1000\r\n\r\n",
        "Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n",
        "Content-Length: 1000\r\n\r\nstalled",
        "Transfer-Encoding: chunked\r\n\r\nnot a chunk\r\n",
    ] {
        assert!(!announced_closes(EARLY, body).await.contains(&false), "{body}");
    }
    assert_eq!(announced_closes(&EARLY[..1], &chunked(20_000_000)).await, [true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partly_read_body_is_drained_or_the_close_is_announced() {
    let requests = [("POST /v1/auth/login", "", 413), ("POST /v3/auth/authenticate", "", 400)];
    announced_closes(&requests, &chunked(6_000_000)).await;
    let malformed = "Transfer-Encoding: chunked\r\n\r\nnot a chunk\r\n";
    assert_eq!(announced_closes(&[("POST /v1/auth/login", "", 400)], malformed).await, [true]);
}

/// These responses start before their request body is read.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_requests_keeps_its_connection() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for body in [r#"{"ID":1}"#.to_owned(), r#"{"ID":[]}"#.repeat(50_000)] {
        let response = client.post("/v3/lease/keepalive", body.as_bytes()).await;
        assert_eq!((response.status, response.header("connection")), (200, None));
        assert_eq!(client.get("/livez").await.status, 200);
    }
}
