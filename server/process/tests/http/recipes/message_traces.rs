//! Tests that a message keeps its trace context, and that its events name its origin.

use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const OTHER_TRACE: &str = "00-11111111111111111111111111111111-1111111111111111-01";

async fn post_in(server: &TestServer, trace: &str, path: &str, body: &str) -> Value {
    let mut client = Client::connect(server.address).await;
    let response = client.call("POST", path, &[("traceparent", trace)], body.as_bytes()).await;
    assert!(response.status < 300, "{path}: {}", response.text());
    response.json()
}

/// Receives a message in another trace, and fails it with these parameters.
async fn fail(server: &TestServer, source: &str, parameters: &str) -> Value {
    let received = post_in(server, OTHER_TRACE, &format!("{source}/receive?wait=1m"), "").await;
    let message = received["items"][0].clone();
    assert_eq!(message["traceparent"], TRACE, "{source}");
    assert_eq!(message.get("headers"), None);

    let nack = format!("{source}/nack?receipt={}{parameters}", message["receipt"].as_str().unwrap());
    post_in(server, OTHER_TRACE, &nack, "").await;
    message
}

#[tokio::test]
async fn a_job_keeps_its_trace_through_forwarding_retries_and_redrive() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/t/subscriptions/s", r#"{"forward_to":"q"}"#).await;
    post_in(&server, TRACE, "/v1/topics/t/messages?key=k", "a").await;

    let first = fail(&server, "/v1/queues/q", "&delay=0s").await;
    fail(&server, "/v1/queues/q", "&fatal=true").await;
    let dead = server.expect(200, "GET", "/v1/queues/q.dead/messages", "").await.json();
    assert_eq!(dead["items"][0]["traceparent"], TRACE);

    post_in(&server, OTHER_TRACE, "/v1/queues/q/redrive", "").await;
    let redriven = server.expect(200, "POST", "/v1/queues/q/receive?format=raw", "").await;
    assert_eq!(redriven.header("coracle-traceparent"), Some(TRACE));

    let history = server.expect(200, "GET", "/v1/history?family=queues&name=q", "").await.json();
    let sent = history["items"].as_array().unwrap().iter().filter(|event| event["op"] == "sent");
    let origins: Vec<_> = sent.map(|event| event["origin"].clone()).collect();
    let forwarded = json!({ "topic": "t", "seq": 1, "group": "k" });
    assert_eq!(
        origins,
        [json!({ "topic": "t", "seq": 1, "queue": "q", "id": first["id"], "group": "k" }), forwarded]
    );
}

#[tokio::test]
async fn a_subscription_and_its_dead_letters_have_the_trace_of_a_transaction() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/t/subscriptions/s", r#"{"max_deliveries":1}"#).await;
    server.expect(201, "PUT", "/v1/topics/t.dead/subscriptions/s", "{}").await;
    let then = json!([{ "op": "publish", "topic": "t", "value": "a" }, { "op": "send", "queue": "q", "value": "a" }]);
    post_in(&server, TRACE, "/v1/txn", &json!({ "then": then }).to_string()).await;

    for source in ["/v1/queues/q", "/v1/topics/t/subscriptions/s", "/v1/topics/t.dead/subscriptions/s"] {
        fail(&server, source, "").await;
    }
}

#[tokio::test]
async fn an_untraced_message_gets_no_other_trace() {
    let server = start(|_| {}).await;
    post_in(&server, TRACE, "/v1/queues/other/messages", "a").await;
    server.expect(201, "POST", "/v1/queues/q/messages", "b").await;

    let received = post_in(&server, OTHER_TRACE, "/v1/queues/q/receive", "").await;
    assert_eq!(received["items"][0]["value"], "b");
    assert_eq!(received["items"][0].get("traceparent"), None);
}

#[tokio::test]
async fn an_item_with_a_traceparent_header_has_that_trace() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/t/subscriptions/s", "{}").await;
    let items = [json!({ "traceparent": OTHER_TRACE }), json!({}), json!({ "traceparent": "none" })]
        .map(|headers| json!({ "value": "a", "headers": headers }));

    for (object, source, step) in [
        ("/v1/queues/q", "/v1/queues/q", json!({ "op": "send", "queue": "q" })),
        ("/v1/topics/t", "/v1/topics/t/subscriptions/s", json!({ "op": "publish", "topic": "t" })),
    ] {
        post_in(&server, TRACE, &format!("{object}/batch"), &json!({ "items": items }).to_string()).await;
        let then = items.clone().map(|mut item| {
            item.as_object_mut().unwrap().extend(step.as_object().unwrap().clone());
            item
        });
        post_in(&server, TRACE, "/v1/txn", &json!({ "then": then }).to_string()).await;

        let received = server.expect(200, "POST", &format!("{source}/receive?max=6"), "").await.json();
        let traces: Vec<_> =
            received["items"].as_array().unwrap().iter().map(|it| &it["traceparent"]).collect();
        assert_eq!(traces, [OTHER_TRACE, TRACE, TRACE].repeat(2), "{object}");
    }
}
