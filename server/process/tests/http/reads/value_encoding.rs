//! Tests that stored values reach a client unchanged: with `Coracle-Values: base64`, and through line readers.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coracle_api::{Entry, WatchFrame};
use serde_json::{Value, json};

use crate::openapi::{DOCUMENT, operations};
use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start};

const AS_BASE64: &[(&str, &str)] = &[("Coracle-Values", "base64")];
const JSON: &[(&str, &str)] = &[("Content-Type", "application/json")];
/// JSON that a stock parser does not reproduce.
const STORED: &str = r#"{"id": 9007199254740993,"price":1.10}"#;

async fn store(server: &TestServer, method: &str, path: &str, body: &str) {
    let response = Client::connect(server.address).await.call(method, path, JSON, body.as_bytes()).await;
    assert!(response.status < 300, "{path}: {}", response.text());
}

/// Checks that `json` has the stored value in base64, and has no inline value at all.
#[track_caller]
fn assert_base64(what: &str, json: &str) {
    let expected = format!(r#""value_base64":"{}","content_type":"application/json""#, BASE64.encode(STORED));
    assert!(json.contains(&expected), "{what}: {json}");
    assert!(!json.contains(r#""value":"#), "{what}: {json}");
    assert!(!json.contains("exact_base64"), "{what}: {json}");
}

/// Reads a stream up to its first frame with a value.
async fn first_value(frames: &mut Frames) -> String {
    loop {
        let line = frames.line().await.expect("a frame with a value");
        if line.contains("content_type") {
            return line;
        }
    }
}

#[tokio::test]
async fn every_response_and_stream_can_use_base64() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    let queue = format!(r#"{{"kind":"barrier","barrier":{{"size":2,"finalizer":{{"value":{STORED}}}}}}}"#);
    store(&server, "PUT", "/v1/queues/barrier", &queue).await;
    store(&server, "PUT", "/v1/topics/t/subscriptions/s", "{}").await;
    store(&server, "PUT", "/v1/kv/k", STORED).await;
    store(&server, "POST", &format!("/v1/elections/e/campaign?session={session}"), STORED).await;
    store(&server, "PUT", &format!("/v1/groups/g/members/m?session={session}"), STORED).await;
    for path in ["/v1/queues/q/messages", "/v1/topics/t/messages"].repeat(2) {
        store(&server, "POST", path, STORED).await;
    }
    let mut client = Client::connect(server.address).await;
    let id = client.get("/v1/queues/q/messages").await.json()["items"][0]["id"].clone();
    let message = format!("/v1/queues/q/messages/{}?", id.as_str().unwrap());
    let watchable = [
        "/v1/kv?prefix=k&",
        "/v1/elections?",
        "/v1/elections/e?",
        "/v1/groups/g?",
        "/v1/queues?",
        "/v1/queues/barrier?",
        "/v1/queues/q/messages?",
        &message,
        "/v1/topics/t/messages?from=first&",
    ];
    let only_read = [
        "/v1/kv/k?format=json&",
        "/v1/kv/k?history=true&",
        "/v1/groups/g/members/m?",
        "/v1/topics/t/messages/1?format=json&",
    ];
    for path in watchable.iter().chain(&only_read) {
        assert_base64(path, &client.call("GET", path, AS_BASE64, b"").await.text());
        assert_base64(path, &client.get(&format!("{path}values=base64")).await.text());
        assert!(client.get(path).await.text().contains(STORED), "{path} without the header");
    }
    let snapshots = watchable.map(|path| ("GET", format!("{path}watch=true")));
    let changes = ["kv", "elections", "groups"].map(|it| ("GET", format!("/v1/events?family={it}&after=0")));
    let others = [
        ("GET", "/v1/kv/k?watch=true&after=0"),
        ("GET", "/v1/queues/q/messages?watch=true&after=0&format=sse"),
        ("POST", "/v1/queues/q/receive?hold=true"),
        ("POST", "/v1/topics/t/subscriptions/s/receive?hold=true"),
    ];
    for (method, path) in
        snapshots.into_iter().chain(changes).chain(others.map(|(it, path)| (it, path.into())))
    {
        let mut frames = Frames::open(server.address, method, &path, AS_BASE64).await;
        assert_base64(&path, &first_value(&mut frames).await);
    }
    let headers = [AS_BASE64, JSON].concat();
    for (method, path, body) in [
        ("POST", "/v1/txn", r#"{"then":[{"op":"get","key":"k"}]}"#),
        ("POST", "/v1/queues/q/receive", ""),
        ("POST", "/v1/topics/t/subscriptions/s/receive", ""),
        ("PUT", "/v1/kv/k?return=previous", STORED),
        ("DELETE", "/v1/kv/k?return=previous", ""),
    ] {
        assert_base64(path, &client.call(method, path, &headers, body.as_bytes()).await.text());
    }
}

#[tokio::test]
async fn responses_after_a_wait_use_base64() {
    let server = start(|_| {}).await;
    store(&server, "PUT", "/v1/topics/t/subscriptions/s", "{}").await;
    for (method, wait, write_method, write) in [
        ("GET", "/v1/kv/k?format=json&wait=1m", "PUT", "/v1/kv/k"),
        ("POST", "/v1/queues/q/receive?wait=1m", "POST", "/v1/queues/q/messages"),
        ("POST", "/v1/topics/t/subscriptions/s/receive?wait=1m", "POST", "/v1/topics/t/messages"),
    ] {
        let mut client = Client::connect(server.address).await;
        let waiting = tokio::spawn(async move { client.call(method, wait, AS_BASE64, b"").await });
        server.until_parked(1).await;
        store(&server, write_method, write, STORED).await;
        assert_base64(wait, &waiting.await.unwrap().text());
    }
}

/// Large objects and transaction results are serialized on another thread.
#[tokio::test]
#[ignore = "slow tier: needs a large state"]
async fn large_responses_use_base64() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    let mut client = Client::connect(server.address).await;
    for member in 0..510 {
        let path = format!("/v1/groups/g/members/{member}?session={session}");
        assert_eq!(client.call("PUT", &path, JSON, STORED.as_bytes()).await.status, 201);
    }
    assert_base64("group", &client.call("GET", "/v1/groups/g", AS_BASE64, b"").await.text());
    let mut frames = Frames::open(server.address, "GET", "/v1/groups/g?watch=true", AS_BASE64).await;
    assert_base64("snapshot", &first_value(&mut frames).await);

    let large = "x".repeat(1_000_000);
    client.put("/v1/kv/large", large.as_bytes()).await;
    let gets = json!({ "then": vec![json!({ "op": "get", "key": "large" }); 3] }).to_string();
    let results = client.call("POST", "/v1/txn", AS_BASE64, gets.as_bytes()).await.text();
    assert_eq!(results.matches(&BASE64.encode(&large)).count(), 3);
    // Watches share large frames, but only with watches that have the same encoding.
    for (headers, field) in [(&[][..], "value"), (AS_BASE64, "value_base64"), (&[], "value")] {
        let mut frames = Frames::open(server.address, "GET", "/v1/kv/large?watch=true", headers).await;
        assert!(frames.frame().await["items"][0][field].is_string(), "{field}");
    }
}

#[tokio::test]
async fn the_encoding_is_validated_and_may_change_in_a_retry() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let unknown = client.call("GET", "/v1/kv?prefix=", &[("Coracle-Values", "hex")], b"").await;
    assert_eq!(unknown.code(), "invalid_argument");
    assert_eq!(client.get("/v1/kv?prefix=&values=hex").await.code(), "invalid_argument");
    store(&server, "POST", "/v1/queues/q/messages", STORED).await;
    assert!(client.post("/v1/queues/q/receive?idempotency_key=k", b"").await.text().contains(STORED));
    assert_base64(
        "retry",
        &client.post("/v1/queues/q/receive?idempotency_key=k&values=base64", b"").await.text(),
    );
    store(&server, "PUT", "/v1/kv/k", STORED).await;
    assert_eq!(client.call("GET", "/v1/kv/k", AS_BASE64, b"").await.text(), STORED);
}

/// Whether a schema, or one that it refers to, has a field for a stored value.
fn has_value(schema: &Value, seen: &mut BTreeSet<String>) -> bool {
    match schema {
        Value::Object(fields) => fields.iter().any(|(name, field)| match (&**name, field.as_str()) {
            ("value_base64", _) => true,
            ("$ref", Some(to)) => {
                seen.insert(to.into()) && has_value(DOCUMENT.pointer(&to[1..]).unwrap(), seen)
            }
            _ => has_value(field, seen),
        }),
        Value::Array(items) => items.iter().any(|item| has_value(item, seen)),
        _ => false,
    }
}

#[test]
fn operations_that_return_values_document_the_parameter() {
    for (method, path, operation) in operations() {
        let responses = operation["responses"].as_object().unwrap().values();
        let mut bodies = responses.map(|response| &response["content"]["application/json"]);
        // Many writes share these schemas, but only those with `return=previous` fill in the value.
        let skipped =
            || BTreeSet::from(["Deleted", "Put"].map(|name| format!("#/components/schemas/{name}")));
        if bodies.any(|body| has_value(body, &mut skipped())) {
            let is_documented =
                operation["parameters"].as_array().unwrap().iter().any(|it| it["name"] == "values");
            assert!(is_documented, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn streams_escape_unicode_line_separators() {
    const SEPARATORS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];
    let server = start(|_| {}).await;
    let text = String::from_iter(SEPARATORS);
    // The second text is large enough to be packed.
    let values = [
        (text.clone(), &[][..]),
        (format!("{text}\u{1}").repeat(20_000), &[]),
        (format!("[\"{text}\"]"), JSON),
    ];
    let mut client = Client::connect(server.address).await;
    for (value, headers) in values {
        let key = "/v1/kv/a%E2%80%A8b";
        let revision = client.call("PUT", key, headers, value.as_bytes()).await.json()["revision"].clone();
        client.call("POST", "/v1/topics/t/messages", headers, value.as_bytes()).await;
        client.call("POST", &format!("/v1/queues/q{revision}/messages"), headers, value.as_bytes()).await;
        let changes = format!("{key}?watch=true&after={}", revision.as_u64().unwrap() - 1);
        for (method, path) in [
            ("GET", &*format!("{key}?watch=true")),
            ("GET", &changes),
            ("GET", &format!("{changes}&format=sse")),
            ("GET", "/v1/topics/t/messages?watch=true&from=last"),
            ("POST", &format!("/v1/queues/q{revision}/receive?hold=true")),
        ] {
            let line = first_value(&mut Frames::open(server.address, method, path, &[]).await).await;
            assert!(!line.contains(SEPARATORS), "{path}");
            assert!(line.contains(r"\u0085\u2028\u2029"), "{path}");
            let received =
                match serde_json::from_str::<WatchFrame<Entry>>(&line).ok().filter(|_| path.starts_with(key))
                {
                    Some(WatchFrame::Snapshot { mut items, .. }) => items.remove(0).value,
                    Some(WatchFrame::Change { mut events, .. }) => events.remove(0).value,
                    _ => continue,
                };
            assert_eq!(received.unwrap().bytes, value.as_bytes(), "{path}");
        }
    }
}
