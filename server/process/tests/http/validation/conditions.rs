//! Tests for every write in the OpenAPI document that no conditional header is ignored.

use serde_json::json;

use crate::openapi::{example, operations};
use crate::support::client::{Client, RawResponse, request};
use crate::support::server::{TestServer, start};

/// Sends the example of each write with a header. Returns the responses by route.
async fn send_all(server: &TestServer, header: (&str, &str)) -> Vec<(String, RawResponse)> {
    let session = server.session().await;
    let is_write = |method: &str| !matches!(method, "GET" | "HEAD");

    let mut responses = Vec::new();
    for (method, path, operation) in operations().into_iter().filter(|(method, ..)| is_write(method)) {
        let extra = operation["x-needs"].as_str().unwrap_or_default();
        let example = example(path, operation, None, extra, &session);
        let before = server.node().read(coracle_store::Store::revision);

        let mut client = Client::connect(server.address).await;
        client.send(&request(&method, &example.target, &[header], example.body.as_bytes())).await;
        let response = client.head().await.unwrap();

        let route = format!("{method} {path}");
        assert_eq!(server.node().read(coracle_store::Store::revision), before, "{route} with {header:?}");
        responses.push((route, response));
    }
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_succeeds_with_a_false_condition() {
    let server = start(|_| {}).await;
    let conditions = [
        ("If-Held", "locks/nobody; token=1"),
        ("If-Match", "\"99999\""),
        ("If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT"),
    ];

    for condition in conditions {
        let responses = send_all(&server, condition).await;
        assert!(responses.len() > 80, "{}", responses.len());

        // Without a login, a logout has nothing to change.
        let responses: Vec<_> =
            responses.iter().filter(|(route, _)| route != "POST /v1/auth/logout").collect();
        let succeeded: Vec<_> =
            responses.iter().filter(|(_, it)| it.status < 400).map(|(route, _)| route).collect();
        assert!(succeeded.is_empty(), "{condition:?}: {succeeded:?}");
    }
}

#[tokio::test]
async fn if_none_match_overwrites_nothing() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/queues/q", r#"{"max_length":3}"#).await;
    server.expect(201, "PUT", "/v1/kv/a/b", "x").await;

    let mut client = Client::connect(server.address).await;
    for (method, target, body) in [("PUT", "/v1/queues/q", "{}"), ("DELETE", "/v1/kv?prefix=a/", "")] {
        client.send(&request(method, target, &[("If-None-Match", "*")], body.as_bytes())).await;
        let head = client.head().await.unwrap();
        let response = client.read_body(head, false).await;
        assert_eq!(
            (response.status, &response.json()["errors"][0]["name"]),
            (400, &json!("if-none-match")),
            "{target}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_idempotency_key_applies_once_or_is_rejected() {
    let server = start(|_| {}).await;
    let revision = || server.node().read(coracle_store::Store::revision);
    // These would change who may call the other routes, or which node serves them.
    let is_skipped = |path: &str| path.starts_with("/v1/auth/") || path.starts_with("/v1/members");

    let mut applied = 0;
    for (number, (method, path, operation)) in operations().into_iter().enumerate() {
        if matches!(&*method, "GET" | "HEAD") || is_skipped(path) {
            continue;
        }
        let extra = operation["x-needs"].as_str().unwrap_or_default();
        let example = example(path, operation, None, extra, &server.session().await);
        let key = format!("key-{number}");
        let request =
            request(&method, &example.target, &[("Idempotency-Key", &key)], example.body.as_bytes());

        let mut revisions = vec![revision()];
        let mut clients = Vec::new();
        for _ in 0..4 {
            let mut client = Client::connect(server.address).await;
            client.send(&request).await;
            client.head().await.unwrap();
            revisions.push(revision());
            clients.push(client);
        }
        applied += usize::from(revisions[1] > revisions[0]);
        // Timers and the closed connections of earlier routes also write. A route that ignores the key writes every time.
        let is_ignored = revisions[1..].windows(2).all(|pair| pair[1] > pair[0]);
        assert!(!is_ignored, "{method} {path}: {revisions:?}");
    }
    assert!(applied > 20, "{applied}");
}

#[tokio::test]
async fn a_combined_request_may_have_a_key_if_each_send_has_one() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;

    for (headers, status) in [(json!({ "Idempotency-Key": "inner" }), 200), (json!({}), 400)] {
        let body = json!({ "sends": [{ "headers": headers, "base64": "eA==" }] }).to_string();
        client
            .send(&request("POST", "/v1/queues/q/combined", &[("Idempotency-Key", "outer")], body.as_bytes()))
            .await;
        let head = client.head().await.unwrap();
        assert_eq!(client.read_body(head, false).await.status, status);
    }
}
