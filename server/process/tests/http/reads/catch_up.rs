//! Tests `catch_up`, with which a limited stream sends its whole backlog.

use crate::support::client::Frames;
use crate::support::server::{TestServer, start};

/// Returns the number of changes before the stream ends.
async fn count_changes(server: &TestServer, path: &str, query: &str) -> usize {
    let target = format!("{path}?watch=true&after=1&limit=2&{query}");
    let mut frames = Frames::open(server.address, "GET", &target, &[]).await;
    let mut changes = 0;
    loop {
        let frame = frames.frame().await;
        if frame["type"] == "bye" {
            return changes;
        }
        changes += usize::from(frame["type"] == "change");
    }
}

#[tokio::test]
async fn a_backlog_exceeds_the_limit() {
    let server = start(|_| {}).await;
    for number in 0..10 {
        server.expect(201, "POST", "/v1/topics/t/messages", "x").await;
        server.expect(201, "PUT", &format!("/v1/kv/k{number}"), "x").await;
    }

    assert_eq!(count_changes(&server, "/v1/kv", "prefix=k&catch_up=false").await, 2);
    assert_eq!(count_changes(&server, "/v1/kv", "prefix=k&catch_up=true").await, 10);
    assert_eq!(count_changes(&server, "/v1/topics/t/messages", "catch_up=true").await, 9);
}

#[tokio::test]
async fn a_large_backlog_takes_several_responses() {
    let server = start(|_| {}).await;
    for number in 0..8 {
        server.expect(201, "PUT", &format!("/v1/kv/k{number}"), "x".repeat(400_000)).await;
    }

    assert_eq!(count_changes(&server, "/v1/kv", "prefix=k&catch_up=true").await, 4);
}
