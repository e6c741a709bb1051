//! Tests that malformed HTTP gets a response or a closed connection, and leaves the server healthy.

use std::time::Duration;

use coracle_test_support::wait::{self, TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::support::client::{Client, request};
use crate::support::server::{TestServer, start};

async fn healthy(server: &TestServer) {
    let answer = Client::connect(server.address).await.put("/v1/kv/health", b"good").await;
    assert!(matches!(answer.status, 200 | 201), "{answer:?}");
    server.expect(200, "GET", "/readyz", "").await;
}

/// Sends the bytes on a new connection and returns the status of each response, until the server closes the connection
/// or is silent after a response.
async fn statuses(server: &TestServer, bytes: &[u8]) -> Vec<u16> {
    const SILENCE: Duration = Duration::from_millis(400);
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let mut received = Vec::new();
    let _ =
        timeout(TIMEOUT, stream.read_buf(&mut received)).await.expect("a response or a closed connection");
    while let Ok(Ok(1..)) = timeout(SILENCE, stream.read_buf(&mut received)).await {}
    let text = String::from_utf8_lossy(&received);
    let status = |(at, _): (usize, &str)| text.get(at + 9..at + 12)?.parse().ok();
    text.match_indices("HTTP/1.1 ").filter_map(status).collect()
}

/// Checks that each request gets at most one response, with an `allowed` status, and that none changes the state.
async fn all_are_rejected(server: &TestServer, requests: &[String], allowed: impl Fn(u16) -> bool) {
    let state = server.state();
    let results =
        futures::future::join_all(requests.iter().map(|bad| statuses(server, bad.as_bytes()))).await;
    for (bad, statuses) in requests.iter().zip(results) {
        let excerpt = &bad[..bad.len().min(200)];
        assert!(statuses.len() <= 1, "{excerpt:?} {statuses:?}");
        assert!(statuses.iter().all(|s| allowed(*s)), "{excerpt:?} {statuses:?}");
    }
    assert_eq!(server.state(), state, "a rejected request changed the state");
}

#[tokio::test]
async fn malformed_requests_get_at_most_one_error_and_change_nothing() {
    let server = start(|config| config.max_value.0 = 2000).await;
    let put = "PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n";
    let chunked = format!("{put}Transfer-Encoding: chunked\r\n\r\n");
    let smuggled = "PUT /v1/kv/smuggled HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx";
    let requests = [
        // Lengths.
        format!("{put}Content-Length: 1\r\nContent-Length: 2\r\n\r\nxx"),
        format!("{put}Content-Length: 0\r\nContent-Length: 70\r\n\r\n{smuggled}"),
        format!("{put}Content-Length: 0, 70\r\n\r\n{smuggled}"),
        format!("{put}Content-Length: +1\r\n\r\nx"),
        format!("{put}Content-Length: -1\r\n\r\nx"),
        format!("{put}Content-Length: 1x\r\n\r\nx"),
        format!("{put}Content-Length: 0x1\r\n\r\nx"),
        format!("{put}Content-Length: 99999999999999999999999\r\n\r\nx"),
        format!("{put}Content-Length: 99999999\r\nExpect: 100-continue\r\n\r\n"),
        // Transfer codings and chunk sizes.
        format!("{put}Transfer-Encoding: gzip\r\n\r\nx"),
        format!("{put}Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n\r\n0\r\n\r\n"),
        format!("{put}Transfer-Encoding: chunked, gzip\r\n\r\n0\r\n\r\n"),
        format!("{put}Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n"),
        format!("{chunked}fffffffffffffffff1\r\nx\r\n0\r\n\r\n"),
        format!("{chunked}zz\r\nx\r\n0\r\n\r\n"),
        format!("{chunked}7d0\r\n{}\r\n1\r\nx\r\n0\r\n\r\n", "x".repeat(2000)),
        // Both a length and a transfer coding.
        format!("{put}Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n{smuggled}"),
        format!("{put}Transfer-Encoding: chunked\r\nContent-Length: 70\r\n\r\n1\r\nx\r\n0\r\n\r\n{smuggled}"),
        // Headers.
        format!("{put}Content-Length : 1\r\n\r\nx"),
        format!("{put}X-A: 1\r\n b\r\nContent-Length: 1\r\n\r\nx"),
        format!("{put}Nonsense\r\n\r\n"),
        format!("{put}X\x01: 1\r\n\r\n"),
        format!("{put}X-A: a\0b\r\nContent-Length: 1\r\n\r\nx"),
        format!("{put}Host: other\r\nContent-Length: 1\r\n\r\nx"),
        format!("{put}Host: localhost\r\nContent-Length: 1\r\n\r\nx"),
        "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 1\r\n\r\nx".to_owned(),
        // Request lines.
        "PUT /v1/kv/a HTTP/9.9\r\nHost: localhost\r\n\r\n".to_owned(),
        "PUT /v1/kv/a\r\nHost: localhost\r\n\r\n".to_owned(),
        "PUT /v1/kv/a b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx".to_owned(),
        "PUT /v1/kv/a\x01b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx".to_owned(),
        "P\0T /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(),
        "PUT http://evil.example/v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nx"
            .to_owned(),
        "CONNECT evil.example:443 HTTP/1.1\r\nHost: evil.example:443\r\n\r\n".to_owned(),
        "PUT * HTTP/1.1\r\nHost: localhost\r\n\r\n".to_owned(),
        "\0\0\0\0\r\n\r\n".to_owned(),
    ];
    all_are_rejected(&server, &requests, |status| (400..500).contains(&status)).await;

    // The client closes the connection before it has sent the announced length.
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(format!("{put}Content-Length: 100\r\n\r\nxyz").as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.expect("a closed connection");
    assert_eq!(server.expect(404, "GET", "/v1/kv/a", "").await.code(), "key_not_found");

    // RFC 9112 lets a server accept bare line feeds as line ends, but they must not make two requests.
    let bare = statuses(&server, b"PUT /v1/kv/lf HTTP/1.1\nHost: localhost\nContent-Length: 1\n\nx").await;
    assert!(bare.len() <= 1, "{bare:?}");
    let count = server.expect(200, "GET", "/v1/kv?count_only=true", "").await.json()["count"].as_u64();
    assert!(matches!(count, Some(0 | 1)), "{count:?}");
    healthy(&server).await;
}

#[tokio::test]
async fn request_smuggling_is_rejected_or_parsed_unambiguously() {
    let server = start(|_| {}).await;
    let put = "PUT /v1/kv/smuggled HTTP/1.1\r\nHost: localhost\r\n";
    // A length and a transfer coding, in either order, and no host at all.
    let length = "Content-Length: 3\r\n";
    let coding = "Transfer-Encoding: chunked\r\n";
    for bad in [
        format!("{put}{length}{coding}\r\n1\r\nx\r\n0\r\n\r\n"),
        format!("{put}{coding}{length}\r\n1\r\nx\r\n0\r\n\r\n"),
        "PUT /v1/kv/smuggled HTTP/1.1\r\nContent-Length: 1\r\n\r\nx".to_owned(),
    ] {
        let mut client = Client::connect(server.address).await;
        client.send(bad.as_bytes()).await;
        assert_eq!(client.response(false).await.status, 400, "{bad:?}");
    }
    // Nothing that follows on such a connection is a request.
    let smuggled = String::from_utf8(request("PUT", "/v1/kv/smuggled", &[], b"x")).unwrap();
    for headers in [format!("{coding}{length}"), format!("{length}{coding}")] {
        let mut client = Client::connect(server.address).await;
        client.send(format!("{put}{headers}\r\n1\r\nx\r\n0\r\n\r\n{smuggled}").as_bytes()).await;
        assert_eq!(client.response(false).await.status, 400);
        assert!(client.head().await.is_none(), "the connection ends");
    }
    // What is no request at all gets a problem too.
    let mut client = Client::connect(server.address).await;
    client.send(b"GET /v1/kv/a b HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
    let answer = client.response(false).await;
    assert_eq!((answer.status, answer.code().as_str()), (400, "invalid_argument"));
    let mut client = Client::connect(server.address).await;
    assert_eq!(client.get("/v1/kv/smuggled").await.status, 404, "nothing was written");
    healthy(&server).await;
}

#[tokio::test]
async fn oversized_heads_are_rejected() {
    let server = start(|_| {}).await;
    let long = "x".repeat(128 * 1024);
    let many: Vec<String> = (0..10_000).map(|i| format!("p{i}=1")).collect();
    let requests = [
        format!("GET /v1/kv/{long} HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        format!("GET /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nX: {long}\r\n\r\n"),
        format!("GET /v1/kv/a HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "A: b\r\n".repeat(5000)),
        format!("GET /v1/kv/a?{} HTTP/1.1\r\nHost: localhost\r\n\r\n", many.join("&")),
        format!("GET /v1/kv?{} HTTP/1.1\r\nHost: localhost\r\n\r\n", many.join("&").replace("=1", "")),
    ];
    all_are_rejected(&server, &requests, |status| matches!(status, 400 | 414 | 431)).await;
    healthy(&server).await;
}

#[tokio::test]
async fn fragmented_bodies_and_following_requests_are_read_completely() {
    for max_requests in [4096, 0] {
        let server = start(|config| config.max_requests = max_requests).await;
        let statuses = if max_requests > 0 { [200, 201] } else { [503, 503] };
        let mut client = Client::connect(server.address).await;
        let put = "PUT /v1/kv/pieces HTTP/1.1\r\nHost: localhost\r\n";
        let piece = "x".repeat(1000);
        let counted =
            [format!("{put}Content-Length: 3000\r\n\r\n"), piece.clone(), piece.clone(), piece.clone()];
        let chunk = format!("3e8\r\n{piece}\r\n");
        let chunked = [
            format!("{put}Transfer-Encoding: chunked\r\n\r\n"),
            chunk.clone(),
            chunk.repeat(2),
            "0\r\n\r\n".into(),
        ];
        for pieces in [counted, chunked] {
            for piece in &pieces {
                client.send(piece.as_bytes()).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            assert!(statuses.contains(&client.response(false).await.status), "in pieces");
            // All at once, and the next request right behind it.
            client.send(format!("{0}{0}", pieces.concat()).as_bytes()).await;
            for _ in 0..2 {
                assert!(statuses.contains(&client.response(false).await.status), "in one piece");
            }
        }
        if max_requests > 0 {
            assert_eq!(client.get("/v1/kv/pieces").await.text(), piece.repeat(3));
        }
    }
}

#[tokio::test]
async fn random_bytes_leave_the_server_healthy() {
    use rand::{RngExt, SeedableRng};
    let server = start(|config| config.header_timeout = "1s".parse().unwrap()).await;
    let mut random = rand::rngs::StdRng::seed_from_u64(7);
    for round in 0..60 {
        let mut bytes = vec![0; random.random_range(1..2000)];
        random.fill(bytes.as_mut_slice());
        if round % 3 == 0 {
            bytes.splice(..0, *b"PUT /v1/kv/a HTTP/1.1\r\n");
        }
        if round % 3 == 1 {
            bytes.splice(..0, *b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        }
        let mut client = Client::connect(server.address).await;
        client.send(&bytes).await;
        client.send(b"\r\n\r\n").await;
    }
    healthy(&server).await;
}

#[tokio::test]
async fn slow_and_silent_clients_are_disconnected() {
    let server = start(|config| {
        config.header_timeout = "300ms".parse().unwrap();
        config.body_timeout = "300ms".parse().unwrap();
        config.idle_timeout = "1s".parse().unwrap();
    })
    .await;
    let began = Instant::now();
    let mut silent = Client::connect(server.address).await;
    let mut slow_head = Client::connect(server.address).await;
    slow_head.send(b"GET /v1/kv/a HTTP/1.1\r\nHost: loc").await;
    let mut preface = Client::connect(server.address).await;
    preface.send(b"PRI * HT").await;
    let mut slow_body = Client::connect(server.address).await;
    slow_body.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nabc").await;
    let mut idle = Client::connect(server.address).await;
    assert_eq!(idle.get("/v1/kv/none").await.status, 404);

    let refused = slow_body.response(false).await;
    assert_eq!((refused.status, refused.code().as_str()), (400, "invalid_argument"));
    assert_eq!(silent.fill().await, 0);
    assert_eq!(slow_head.fill().await, 0);
    // The server's own settings come first; then it ends.
    while preface.fill().await > 0 {}
    assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    assert_eq!(idle.get("/v1/kv/none").await.status, 404, "idle is not slow");
    assert_eq!(idle.fill().await, 0);
    healthy(&server).await;
}

#[tokio::test]
async fn stalled_requests_time_out_and_do_not_block_other_clients() {
    const LIMIT: Duration = Duration::from_secs(8);
    let server = start(|config| {
        config.header_timeout = "1s".parse().unwrap();
        config.body_timeout = "1s".parse().unwrap();
        config.idle_timeout = "2s".parse().unwrap();
    })
    .await;
    let mut stalled = Vec::new();
    for beginning in [
        "",
        "GET /v1/kv/a HT",
        "GET /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nX-A: ",
        "PUT /v1/kv/slow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nxy",
    ] {
        for _ in 0..20 {
            let mut client = Client::connect(server.address).await;
            client.send(beginning.as_bytes()).await;
            stalled.push(client);
        }
    }
    server.expect(201, "PUT", "/v1/kv/quick", "x").await;

    // Sending one byte at a time does not extend the header timeout.
    let mut trickle = TcpStream::connect(server.address).await.unwrap();
    let deadline = Instant::now() + LIMIT;
    while trickle.write_all(b"X").await.is_ok() {
        if let Ok(Ok(0) | Err(_)) = timeout(Duration::from_millis(100), trickle.read(&mut [0; 1024])).await {
            break;
        }
        assert!(Instant::now() < deadline, "the server keeps reading a head that arrives byte by byte");
    }
    for mut client in stalled {
        while timeout(LIMIT, client.fill()).await.expect("a closed connection") > 0 {}
        let received = String::from_utf8_lossy(&client.buffer);
        assert!(!received.contains("HTTP/1.1 2"), "{received}");
    }
    assert_eq!(server.expect(404, "GET", "/v1/kv/slow", "").await.code(), "key_not_found");
}

#[tokio::test]
async fn a_connection_over_the_limit_gets_an_error() {
    let server = start(|config| config.max_connections = 2).await;
    let mut first = Client::connect(server.address).await;
    let mut second = Client::connect(server.address).await;
    assert_eq!(first.get("/version").await.status, 200);
    assert_eq!(second.get("/version").await.status, 200);
    let mut third = Client::connect(server.address).await;
    let answer = third.response(false).await;
    assert_eq!((answer.status, answer.code().as_str()), (503, "overloaded"));
    drop(second);
    wait::until("a new connection is served", async || {
        let mut next = Client::connect(server.address).await;
        next.send(&request("GET", "/version", &[], b"")).await;
        next.response(false).await.status == 200
    })
    .await;
}

#[tokio::test]
async fn expect_continue_is_answered_before_the_body_comes() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    client
        .send(
            b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n",
        )
        .await;
    // The interim answer is there before a byte of the body is.
    assert!(client.fill().await > 0);
    client.send(b"blue").await;
    assert_eq!(client.response(false).await.status, 201);
    let mut large = Client::connect(server.address).await;
    large.send(b"PUT /v1/kv/a HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 2000000\r\n\r\n").await;
    let refused = large.response(false).await;
    assert_eq!((refused.status, refused.code().as_str()), (413, "too_large"));
}
