//! Tests of names that look alike but have different bytes.

use coracle_recipes::{Condition, counter};
use coracle_store::{Action, Command, Principal};
use coracle_test_support::wait::TIMEOUT;
use serde_json::json;
use tokio::time::Instant;

use crate::support::client::Client;
use crate::support::server::start;

const ALIKE: [&str; 4] = ["cafe%CC%81", "caf%C3%A9", "%EF%BB%BFcaf%C3%A9%20", "caf%E2%80%8B%C3%A9"];

#[tokio::test]
async fn equivalent_names_refer_to_one_object() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let token = &client.post("/v1/locks/cafe%CC%81/acquire?ttl=1h", b"").await.json()["token"];
    client.put("/v1/latches/l", r#"{"members":[" café","b"]}"#.as_bytes()).await;
    for (n, name) in ALIKE.iter().enumerate() {
        assert_eq!(client.post(&format!("/v1/locks/{name}/acquire?ttl=1h"), b"").await.code(), "lock_held");
        let guard = format!("locks/{name}; token={token}");
        // Each is a key of its own.
        assert_eq!(
            client.call("PUT", &format!("/v1/kv/{name}"), &[("if-held", &guard)], b"").await.status,
            201
        );
        assert_eq!(client.post(&format!("/v1/latches/l/count_down?id={name}"), b"").await.status, 200);
        let made = client.put(&format!("/v1/topics/{name}/subscriptions/{name}"), b"{}").await;
        assert_eq!(made.status, if n == 0 { 201 } else { 200 });
    }
    let many = r#"{"items":[{"name":"café "}]}"#;
    assert_eq!(client.post("/v1/locks?ttl=1h", many.as_bytes()).await.code(), "lock_held");
    let txn = json!({"if":[{"held":"locks/café ","token":token}],"then":[{"op":"add","counter":" café"}]});
    client.post("/v1/txn", txn.to_string().as_bytes()).await;
    assert_eq!(client.call("DELETE", "/v1/counters?prefix=%20", &[], b"").await.json()["deleted"], 0);
    assert_eq!(client.get("/v1/counters?prefix=cafe%CC%81").await.json()["items"][0]["name"], "café");
    assert_eq!(client.put("/v1/queues/q", br#"{"dead_letter":"q "}"#).await.status, 400);
    for name in ["%20", "%E2%80%8B", "..%20", "%2e%2e"] {
        assert_eq!(client.post(&format!("/v1/counters/{name}/add"), b"").await.status, 400, "{name}");
    }
}

#[tokio::test]
async fn objects_stored_under_other_spellings_stay_reachable() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let add_unfolded = async |guards| {
        let action = Action::One(counter::add(" old", 7, None, None).encode());
        let command = Command { principal: Principal("test".into()), idempotency: None, guards, action };
        server.node().propose(&command, Instant::now() + TIMEOUT).await.unwrap().result.is_ok()
    };
    let while_there =
        || vec![Condition::Exists { resource_type: "counters".into(), name: " old".into() }.encode()];
    assert!(add_unfolded(Vec::new()).await);
    assert!(add_unfolded(while_there()).await);
    assert_eq!(client.post("/v1/counters/old/add", b"").await.json()["value"], 1);
    assert_eq!(client.post("/v1/counters/%20old/add", b"").await.json()["value"], 15);
    assert_eq!(client.call("DELETE", "/v1/counters?prefix=%20o", &[], b"").await.json()["deleted"], 1);
    assert!(!add_unfolded(while_there()).await);
    assert_eq!(client.post("/v1/counters/%20old/add", b"").await.json()["value"], 2);
}

/// The manual tells clients to rely on these rules.
#[tokio::test]
async fn guards_are_percent_decoded_and_only_a_batch_preserves_header_names() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let token = client.post("/v1/locks/a%2541/acquire?ttl=1h", b"").await.json()["token"].clone();
    for (name, status) in [("a%41", 412), ("a%2541", 201)] {
        let guard = format!("locks/{name}; token={token}");
        assert_eq!(
            client.call("PUT", "/v1/kv/a", &[("If-Held", &guard)], b"1").await.status,
            status,
            "{name}"
        );
    }
    let guarded = format!("/v1/kv/b?if_held=locks/a%252541;token={token}");
    assert_eq!(client.put(&guarded, b"1").await.status, 201);

    client.call("POST", "/v1/queues/q/messages", &[("Coracle-Meta-Trace_ID", "é")], b"1").await;
    let batch = r#"{"items":[{"value":"2","headers":{"Trace_ID":"é"}}]}"#;
    client.post("/v1/queues/q/messages?batch=true", batch.as_bytes()).await;
    let items = client.get("/v1/queues/q/messages").await.json()["items"].clone();
    assert_eq!(items[0]["headers"], serde_json::json!({ "trace_id": "é" }));
    assert_eq!(items[1]["headers"], serde_json::json!({ "Trace_ID": "é" }));
}

#[tokio::test]
async fn a_raw_message_keeps_headers_that_are_not_ascii() {
    let server = start(|_| {}).await;
    let message = r#"{"items":[{"value":"1","content_type":"text/x-é","headers":{"who":"é"}}]}"#;
    server.expect(201, "POST", "/v1/queues/q/batch", message).await;

    let received = server.expect(200, "POST", "/v1/queues/q/receive?format=raw", "").await;
    assert_eq!(received.header("coracle-meta-who"), Some("é"));
    assert_eq!(received.header("content-type"), Some("text/x-é"));
}
