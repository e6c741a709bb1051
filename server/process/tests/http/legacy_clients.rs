//! Tests of behavior that previous versions of the Rust client and the CLI rely on.

use serde_json::json;

use crate::support::client::{Client, Frames};
use crate::support::server::start;

const FORMER: &[(&str, &str)] = &[("user-agent", "coracle-client/0.1.0")];

#[tokio::test]
async fn json_files_are_returned_unchanged() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let typed = [("content-type", "application/json")];
    let alike = r#"{"key":"k","value":1,"exact_base64":"MQo="}"#;
    client.call("PUT", "/v1/kv/a", &typed, alike.as_bytes()).await;
    client.call("PUT", "/v1/kv/b", &typed, b"1\n").await;
    client.call("POST", "/v1/queues/q/messages", &typed, b"1\n").await;

    let list = client.call("GET", "/v1/kv?prefix=", FORMER, b"").await;
    let received = client.call("POST", "/v1/queues/q/receive?wait=5s", FORMER, b"").await.json();
    let mut watch = Frames::open(server.address, "GET", "/v1/kv/b?watch=true", FORMER).await;
    let snapshot = watch.frame().await;
    for item in [&list.json()["items"][1], &received["items"][0], &snapshot["items"][0]] {
        assert_eq!(json!([item["value"], item["value_base64"]]), json!([null, "MQo="]), "{item}");
    }
    assert!(list.text().contains(alike));
    // The client of release 0.1.1 also calls itself 0.1.0, but with a suffix.
    for agent in ["coracle-client/0.1.0 (2)", "coracle-client/0.1.2 (2)"] {
        let list = client.call("GET", "/v1/kv?prefix=", &[("user-agent", agent)], b"").await.json();
        assert_eq!(list["items"][1]["exact_base64"], "MQo=", "{agent}");
    }
    assert_eq!(client.call("GET", "/v1/kv/a", FORMER, b"").await.text(), alike);
}

#[tokio::test]
async fn json_files_are_unchanged_beside_large_escaped_values() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let text = "\u{1}".repeat(300_000);
    let file = format!("{}\n", json!("\u{2}".repeat(50_000)));
    client.call("PUT", "/v1/kv/a", &[("content-type", "text/plain")], text.as_bytes()).await;
    client.call("PUT", "/v1/kv/b", &[("content-type", "application/json")], file.as_bytes()).await;
    let current = client.get("/v1/kv?prefix=").await.json();
    let legacy = client.call("GET", "/v1/kv?prefix=", FORMER, b"").await.json();
    assert!(legacy["items"][0]["value"] == text);
    let exact = &current["items"][1]["exact_base64"];
    assert!(exact.is_string());
    assert_eq!(legacy["items"][1]["value_base64"], *exact);
}

#[tokio::test]
async fn a_renewal_lists_a_lock_under_its_original_name() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let grant = client.call("POST", "/v1/locks/x%20/acquire?ttl=1h", FORMER, b"").await.json();
    assert_eq!(client.post("/v1/locks/x/acquire?ttl=1h", b"").await.code(), "lock_held");
    let renew = format!("/v1/sessions/{}/renew", grant["session"].as_str().unwrap());
    let renewed = client.call("POST", &renew, FORMER, b"").await.json();
    assert_eq!(renewed["holds"][1]["name"], "x ");
    assert_eq!(renewed["holds"][1]["token"], grant["token"]);
    assert!(client.post(&renew, b"").await.json()["holds"][1].is_null());
}
