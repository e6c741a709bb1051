//! Tests that errors reach ordinary clients and name their cause, and that clients can see a shutdown coming.

use coracle_test_support::wait::TIMEOUT;

use crate::support::client::{Client, Frames, request};
use crate::support::server::start;

#[tokio::test]
async fn an_error_reaches_a_client_that_sends_its_whole_body_first() {
    let server = start(|_| {}).await;
    let body = vec![b'x'; 40 << 20];
    for (path, status) in [("/v1/kv/a", 413), ("/v1/nothing", 404), ("/v1/kv/a>", 400)] {
        let answer = Client::connect(server.address).await.put(path, &body).await;
        assert_eq!((answer.status, answer.header("connection")), (status, Some("close")));
    }
}

#[tokio::test]
async fn malformed_request_heads_are_explained() {
    let server = start(|_| {}).await;
    let get = |path| request("GET", path, &[], b"");
    for (head, words) in [
        (get("/v1/topics/orders.>/messages"), "the URL contains the character >; escape it as %3E"),
        (get("/v1/kv/\"é\" b"), "the URL contains a space; escape it as %20"),
        (get("/v1/kv?prefix=\"a\""), "%22"),
        (b"GET /v1/kv/caf\xe9 HTTP/1.1\r\n\r\n".to_vec(), "not UTF-8"),
        (request("GET", "/", &[("A", "b"); 100], b""), "limit=headers max=100"),
        (request("GET", "/", &[("A", &"b".repeat(1 << 20))], b""), "limit=head_bytes"),
    ] {
        let mut client = Client::connect(server.address).await;
        assert_eq!(client.call("GET", "/version", &[("A", "b"); 99], b"").await.status, 200);
        client.send(&head).await;
        let answer = client.response(false).await;
        assert!(answer.text().contains(words), "{}", answer.text());
        assert_eq!(answer.header("cache-control"), Some("no-store"));
    }
}

#[tokio::test]
async fn draining_is_reported_while_a_request_runs() {
    let server = start(|config| config.shutdown_grace = TIMEOUT.into()).await;
    let mut slow = Client::connect(server.address).await;
    let mut idle = Client::connect(server.address).await;
    let put = request("PUT", "/v1/kv/a", &[("Expect", "100-continue")], b"x");
    slow.send(&put[..put.len() - 1]).await;
    slow.fill().await;
    assert_eq!(idle.get("/readyz").await.status, 200);
    let stopped = tokio::spawn(server.process.stop());
    assert_eq!(idle.fill().await, 0);
    assert_eq!(Client::connect(server.address).await.get("/readyz").await.status, 503);
    let late = Client::connect(server.address).await.put("/v1/kv/b", b"x").await;
    assert_eq!((late.status, late.header("connection")), (201, Some("close")));
    let hold = Client::connect(server.address).await.post("/v1/locks/a/acquire?hold=true", b"").await;
    assert_eq!(hold.code(), "shutting_down");
    slow.send(b"x").await;
    assert_eq!(slow.response(false).await.status, 201);
    stopped.await.unwrap();
}

#[tokio::test]
async fn only_readiness_fails_during_the_shutdown_delay() {
    let server = start(|config| config.shutdown_delay = "1h".parse().unwrap()).await;
    let mut watch = Frames::open(server.address, "GET", "/v1/events", &[]).await;
    assert_eq!(watch.next_non_progress().await["type"], "synced");
    tokio::spawn(server.process.stop());
    assert_eq!(Client::connect(server.address).await.get("/readyz").await.status, 503);
    assert_eq!(Client::connect(server.address).await.put("/v1/kv/a", b"x").await.status, 201);
    assert_eq!(watch.next_non_progress().await["type"], "change");
}
