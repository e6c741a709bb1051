//! Tests that a change of some settings leaves the others alone, for every kind of object.

use serde_json::{Value, json};

use crate::support::server::{TestServer, start};

/// The path of each kind of object, and two settings with values that are not their defaults.
fn objects() -> [(&'static str, [(&'static str, Value); 2]); 6] {
    [
        ("/v1/queues/q", [("retention", json!("1h")), ("max_deliveries", json!(3))]),
        ("/v1/queues/r", [("overflow", json!("drop_oldest")), ("single_active", json!(true))]),
        ("/v1/topics/t", [("max_per_key", json!(1)), ("max_bytes", json!(5000))]),
        ("/v1/topics/t/subscriptions/s", [("filter", json!("eu.*")), ("max_deliveries", json!(3))]),
        ("/v1/services/web", [("protect", json!(0.75)), ("strategy", json!("random"))]),
        ("/v1/locks/l", [("min_hold", json!("1s")), ("lock_delay", json!("2s"))]),
    ]
}

/// Sends a change, and returns the settings after it.
async fn put(server: &TestServer, target: &str, body: Value) -> Value {
    let mut client = crate::support::client::Client::connect(server.address).await;
    let response = client.put(target, body.to_string().as_bytes()).await;
    assert!(response.status < 300, "{target} {body}: {}", response.text());

    // Some settings are in `config`, and some beside it.
    let mut object = response.json();
    let config = object["config"].as_object().cloned().unwrap_or_default();
    object.as_object_mut().unwrap().extend(config);
    object
}

#[tokio::test]
async fn an_omitted_setting_keeps_its_value_and_each_can_be_reset() {
    let server = start(|_| {}).await;
    for (path, [(first, one), (second, two)]) in objects() {
        let kept = |config: Value| [config[first] == one, config[second] == two];
        put(&server, path, json!({ first: one })).await;
        assert_eq!(kept(put(&server, path, json!({ second: two })).await), [true, true], "{path}");
        assert_eq!(kept(put(&server, path, json!({})).await), [true, true], "{path}");

        for (query, body, expected) in [
            (String::new(), json!({ first: null }), [false, true]),
            (format!("reset={second}"), json!({}), [true, false]),
            (format!("reset={first}&reset={second}"), json!({}), [false, false]),
            ("reset=all".to_owned(), json!({ second: two }), [false, true]),
        ] {
            put(&server, path, json!({ first: one, second: two })).await;
            assert_eq!(
                kept(put(&server, &format!("{path}?{query}"), body).await),
                expected,
                "{path}?{query}"
            );
        }
        server.expect(400, "PUT", &format!("{path}?reset=colour"), "{}").await;
        server.expect(400, "PUT", path, r#"{"colour":null}"#).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_different_settings_both_apply() {
    let server = start(|_| {}).await;
    for (path, [(first, one), (second, two)]) in objects() {
        tokio::join!(put(&server, path, json!({ first: one })), put(&server, path, json!({ second: two })));
        let config = put(&server, path, json!({})).await;
        assert_eq!([&config[first], &config[second]], [&one, &two], "{path}");
    }
}

#[tokio::test]
async fn a_version_policy_keeps_an_omitted_limit() {
    let server = start(|_| {}).await;
    let mut client = crate::support::client::Client::connect(server.address).await;
    client.put("/v1/versions/policies?prefix=p&keep=50", b"").await;
    let policy = client.put("/v1/versions/policies?prefix=p&keep_deleted=1h", b"").await.json();
    assert_eq!(json!([policy["keep"], policy["keep_deleted"]]), json!([50, "1h"]));
}

#[tokio::test]
async fn a_filter_that_would_discard_a_backlog_is_rejected() {
    let server = start(|_| {}).await;
    let path = "/v1/topics/t/subscriptions/s";
    server.expect(201, "PUT", path, "{}").await;
    server.expect(201, "POST", "/v1/topics/t/messages?key=us.a", "x").await;

    let rejected = server.expect(409, "PUT", path, r#"{"filter":"eu.*"}"#).await;
    assert_eq!(rejected.code(), "subscription_not_empty");
    server.expect(200, "PUT", path, r#"{"filter":"us.*"}"#).await;
}

#[tokio::test]
async fn a_topic_that_is_no_longer_a_table_has_the_default_age() {
    let server = start(|_| {}).await;
    put(&server, "/v1/topics/t", json!({ "max_per_key": 1 })).await;
    assert_eq!(put(&server, "/v1/topics/t", json!({ "max_per_key": null })).await["max_age"], Value::Null);
}
