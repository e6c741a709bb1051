//! Rejected writes and consumers that fall behind show in the metrics that the alert rules use.

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn metric(server: &TestServer, name: &str) -> f64 {
    let text = Client::connect(server.address).await.get("/metrics").await.text();
    let value =
        text.lines().find_map(|line| line.strip_prefix("coracle_")?.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

async fn expect(server: &TestServer, counts: &[(&str, u32)]) {
    for (name, count) in counts {
        assert_eq!(metric(server, name).await.to_string(), count.to_string(), "{name}");
    }
}

async fn call(server: &TestServer, method: &str, path: &str, body: &str) -> u16 {
    Client::connect(server.address).await.call(method, path, &[], body.as_bytes()).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_is_counted_for_every_protocol_and_shown_by_readyz() {
    const REJECTED: &str = r#"rejected_requests_total{reason="quota_exceeded"}"#;
    let server = start(|_| {}).await;
    server.expect(200, "POST", "/v1/settings", r#"{"quota_bytes":1048576}"#).await;
    let value = "A".repeat(600_000);
    server.expect(201, "PUT", "/v1/kv/first", "A".repeat(900_000)).await;
    expect(&server, &[("quota_full", 0), (REJECTED, 0)]).await;
    for (method, path, body) in [
        ("PUT", "/v1/kv/second", value.clone()),
        ("POST", "/v3/kv/put", format!(r#"{{"key":"AAAA","value":"{value}"}}"#)),
        ("PUT", "/v2/keys/second", format!("value={value}")),
    ] {
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        let answer = Client::connect(server.address).await.call(method, path, &form, body.as_bytes()).await;
        assert!(answer.status >= 400, "{path}");
    }
    expect(&server, &[("quota_full", 1), (REJECTED, 3)]).await;
    assert!(server.expect(200, "GET", "/readyz?verbose", "").await.text().contains("[!]quota full"));
    server.expect(200, "DELETE", "/v1/kv/first", "").await;
    expect(&server, &[("quota_full", 0)]).await;
    assert!(!server.expect(200, "GET", "/readyz?verbose", "").await.text().contains("[!]quota"));
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queues_and_topics_are_counted() {
    let server = start(|_| {}).await;
    for (object, config, reason) in [
        ("queues/q", r#"{"max_length":1,"overflow":"reject"}"#, "queue_full"),
        ("topics/t", r#"{"max_messages":1,"overflow":"reject"}"#, "topic_full"),
    ] {
        assert!(call(&server, "PUT", &format!("/v1/{object}"), config).await < 300, "{object}");
        for _ in 0..3 {
            call(&server, "POST", &format!("/v1/{object}/messages"), "m").await;
        }
        expect(&server, &[(&format!(r#"rejected_requests_total{{reason="{reason}"}}"#), 2)]).await;
    }
    assert!(metric(&server, "queue_backlog_oldest_seconds").await > 0.0);
    server.expect(200, "POST", "/v1/queues/q/receive", "").await;
    expect(&server, &[("queue_backlog_oldest_seconds", 0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_report_their_lag_and_messages_lost_to_retention() {
    let server = start(|_| {}).await;
    assert!(call(&server, "PUT", "/v1/topics/a.t", r#"{"max_messages":3}"#).await < 300);
    for subject in ["a.t", "a.*"] {
        server.expect(201, "PUT", &format!("/v1/topics/{subject}/subscriptions/s"), "{}").await;
    }
    let publish = async || assert!(call(&server, "POST", "/v1/topics/a.t/messages", "m").await < 300);
    for _ in 0..3 {
        publish().await;
    }
    let named = r#"named_subscription_lag_messages{topic="a.*",subscription="s"}"#;
    expect(
        &server,
        &[("subscriptions", 2), ("subscription_lag_messages", 6), (named, 3), ("subscription_gaps", 0)],
    )
    .await;
    publish().await;
    expect(&server, &[("subscription_gaps", 2), ("subscriptions_behind_retention", 2)]).await;
    assert!(metric(&server, "subscription_oldest_seconds").await > 0.0);
    server.expect(200, "POST", "/v1/topics/a.t/subscriptions/s/receive?max=10", "").await;
    let after =
        [("subscription_gaps", 2), ("subscriptions_behind_retention", 1), ("subscription_lag_messages", 3)];
    expect(&server, &after).await;
}
