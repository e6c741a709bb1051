//! Tests of what schedules and rate limits do as time passes.

use coracle_api::{Instant, Span};
use serde_json::Value;

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn receive(server: &TestServer, queue: &str) -> Value {
    let received = server.expect(200, "POST", &format!("/v1/queues/{queue}/receive?wait=30s"), "").await;
    received.json()["items"][0].take()
}

fn millis(time: &Value) -> u64 {
    time.as_str().unwrap().parse::<Instant>().unwrap().unix_ms()
}

#[tokio::test]
async fn a_blocked_schedule_is_reported_and_then_fires_the_time_that_it_kept() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/q", r#"{"max_length":1}"#).await;
    server.expect(201, "POST", "/v1/queues/q/messages", "other").await;
    let created = server.expect(201, "PUT", "/v1/schedules/s", r#"{"cron":"* * * * * *","queue":"q"}"#).await;
    let first = created.json()["next"][0].take();
    let changed = format!("/v1/schedules/s?wait=30s&after={}", created.header("coracle-revision").unwrap());
    let blocked = server.expect(200, "GET", &changed, "").await.json();
    assert_eq!(blocked["blocked"], "its target rejects the message with queue_full");
    let metrics = server.expect(200, "GET", "/metrics", "").await.text();
    assert!(metrics.contains("coracle_schedules{state=\"blocked\"} 1\n"), "{metrics}");
    let summary = server.expect(200, "GET", "/v1/summary", "").await.text();
    assert!(summary.contains("The schedule `s` cannot fire"), "{summary}");

    server.expect(200, "POST", "/v1/queues/q/purge", "").await;
    let message = receive(&server, "q").await;
    assert_eq!(message["headers"]["schedule-run"], format!("s@{}", first.as_str().unwrap()));
    assert!(millis(&message["sent"]) >= millis(&first));
    let nack = format!("/v1/queues/q/nack?fatal=true&receipt={}", message["receipt"].as_str().unwrap());
    server.expect(200, "POST", &nack, "").await;
    let metrics = server.expect(200, "GET", "/metrics", "").await.text();
    assert!(metrics.contains("coracle_schedule_runs{result=\"failed\"} 1\n"), "{metrics}");
}

#[tokio::test]
async fn waiting_take_keeps_its_position_and_is_redirected_when_the_node_stops() {
    const TAKE: &str = "/v1/rates/r/take?rate=1/5m";
    let server = start(|_| {}).await;
    server.expect(200, "POST", TAKE, "").await;
    let mut client = Client::connect(server.address).await;
    let waiter = tokio::spawn(async move { client.post(&format!("{TAKE}&wait=10m"), b"").await.json() });
    server.until_parked(1).await;
    server.expect(200, "GET", "/v1/rates/r?wait=30s&after=1", "").await;
    let denied = server.expect(200, "POST", TAKE, "").await.json();
    let retry_after: Span = denied["retry_after"].as_str().unwrap().parse().unwrap();
    assert_eq!(denied["allowed"], false, "{denied}");
    assert!(retry_after > "5m".parse().unwrap(), "{denied}");
    server.stop().await;
    let error = waiter.await.unwrap();
    assert_eq!((&error["code"], &error["effect"]), (&"shutting_down".into(), &"unknown".into()));
}

#[tokio::test]
async fn a_queue_at_its_rate_delivers_to_a_waiting_receiver_with_the_next_token() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/q", r#"{"rate":"1/200ms"}"#).await;
    server
        .expect(201, "POST", "/v1/queues/q/messages?batch=true", r#"{"items":[{"value":"a"},{"value":"b"}]}"#)
        .await;
    let first = receive(&server, "q").await;
    let second = receive(&server, "q").await;
    assert!(millis(&second["since"]) >= millis(&first["since"]) + 200, "{first} {second}");
}
