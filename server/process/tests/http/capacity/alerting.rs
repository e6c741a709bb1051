//! Rejected writes and consumers that fall behind show in the metrics that the alert rules use.

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn metric(running: &TestServer, name: &str) -> f64 {
    let text = Client::connect(running.address).await.get("/metrics").await.text();
    let value =
        text.lines().find_map(|line| line.strip_prefix("coracle_")?.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

async fn expect(running: &TestServer, counts: &[(&str, u32)]) {
    for (name, count) in counts {
        assert_eq!(metric(running, name).await.to_string(), count.to_string(), "{name}");
    }
}

async fn call(running: &TestServer, method: &str, path: &str, body: &str) -> u16 {
    Client::connect(running.address).await.call(method, path, &[], body.as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_is_counted_for_every_protocol_and_shown_by_readyz() {
    const REJECTED: &str = r#"rejected_requests_total{reason="quota_exceeded"}"#;
    let running = start(|_| {}).await;
    running.expect(200, "POST", "/v1/settings", r#"{"quota_bytes":1048576}"#).await;
    let value = "A".repeat(600_000);
    running.expect(201, "PUT", "/v1/kv/first", "A".repeat(900_000)).await;
    expect(&running, &[("quota_full", 0), (REJECTED, 0)]).await;
    for (method, path, body) in [
        ("PUT", "/v1/kv/second", value.clone()),
        ("POST", "/v3/kv/put", format!(r#"{{"key":"AAAA","value":"{value}"}}"#)),
        ("PUT", "/v2/keys/second", format!("value={value}")),
    ] {
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        let answer = Client::connect(running.address).await.call(method, path, &form, body.as_bytes()).await;
        assert!(answer.status >= 400, "{path}");
    }
    expect(&running, &[("quota_full", 1), (REJECTED, 3)]).await;
    assert!(running.expect(200, "GET", "/readyz?verbose", "").await.text().contains("[!]quota full"));
    running.expect(200, "DELETE", "/v1/kv/first", "").await;
    expect(&running, &[("quota_full", 0)]).await;
    assert!(!running.expect(200, "GET", "/readyz?verbose", "").await.text().contains("[!]quota"));
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queues_and_topics_are_counted() {
    let running = start(|_| {}).await;
    for (object, config, reason) in [
        ("queues/q", r#"{"max_length":1,"overflow":"reject"}"#, "queue_full"),
        ("topics/t", r#"{"max_messages":1,"overflow":"reject"}"#, "topic_full"),
    ] {
        assert!(call(&running, "PUT", &format!("/v1/{object}"), config).await < 300, "{object}");
        for _ in 0..3 {
            call(&running, "POST", &format!("/v1/{object}/messages"), "m").await;
        }
        expect(&running, &[(&format!(r#"rejected_requests_total{{reason="{reason}"}}"#), 2)]).await;
    }
    assert!(metric(&running, "queue_backlog_oldest_seconds").await > 0.0);
    running.expect(200, "POST", "/v1/queues/q/receive", "").await;
    expect(&running, &[("queue_backlog_oldest_seconds", 0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_report_their_lag_and_messages_lost_to_retention() {
    let running = start(|_| {}).await;
    assert!(call(&running, "PUT", "/v1/topics/a.t", r#"{"max_messages":3}"#).await < 300);
    for subject in ["a.t", "a.*"] {
        running.expect(201, "PUT", &format!("/v1/topics/{subject}/subscriptions/s"), "{}").await;
    }
    let publish = async || assert!(call(&running, "POST", "/v1/topics/a.t/messages", "m").await < 300);
    for _ in 0..3 {
        publish().await;
    }
    let named = r#"named_subscription_lag_messages{topic="a.*",subscription="s"}"#;
    expect(
        &running,
        &[("subscriptions", 2), ("subscription_lag_messages", 6), (named, 3), ("subscription_gaps", 0)],
    )
    .await;
    publish().await;
    expect(&running, &[("subscription_gaps", 2), ("subscriptions_behind_retention", 2)]).await;
    assert!(metric(&running, "subscription_oldest_seconds").await > 0.0);
    running.expect(200, "POST", "/v1/topics/a.t/subscriptions/s/receive?max=10", "").await;
    let after =
        [("subscription_gaps", 2), ("subscriptions_behind_retention", 1), ("subscription_lag_messages", 3)];
    expect(&running, &after).await;
}
