//! Tests that a newcomer's guess at the API either works or names the right call.

use crate::support::client::Frames;
use crate::support::server::start;

#[tokio::test]
async fn a_put_of_a_lock_warns_that_it_acquires_nothing() {
    let server = start(|_| {}).await;
    server.expect(200, "POST", "/v1/locks/x/acquire?ttl=1h", "").await;
    let guess = server.expect(200, "PUT", "/v1/locks/x", "").await;
    let warning = guess.header("coracle-warning").unwrap();
    assert!(warning.contains("POST /v1/locks/{name}/acquire"), "{warning}");
    assert_eq!(guess.json()["warning"], warning);
    assert_eq!(guess.json()["holders"].as_array().unwrap().len(), 1);
    for (status, settings) in [(200, "{}"), (201, r#"{"min_hold":"1s"}"#)] {
        let meant = server.expect(status, "PUT", "/v1/locks/x", settings).await;
        assert!(meant.header("coracle-warning").is_none());
        assert!(meant.json().get("warning").is_none());
    }
    let again = server.expect(200, "PUT", "/v1/locks/x", "").await.json();
    assert_eq!(again["warning"], warning);
    assert_eq!(again["config"]["min_hold"], "1s");
}

#[tokio::test]
async fn an_error_names_the_call_that_was_meant() {
    let server = start(|_| {}).await;
    for (status, method, path, body, expected) in [
        (400, "PUT", "/v1/locks/x?ttl=30s", "", "POST /v1/locks/{name}/acquire"),
        (400, "PUT", "/v1/locks/x", r#"{"owner":"ann"}"#, "POST /v1/locks/{name}/acquire"),
        (400, "DELETE", "/v1/locks/x?token=7", "", "POST /v1/locks/{name}/release"),
        (400, "PUT", "/v1/semaphores/x", "", "POST /v1/semaphores/{name}/acquire"),
        (400, "DELETE", "/v1/semaphores/x?token=7", "", "POST /v1/semaphores/{name}/release"),
        (400, "PUT", "/v1/queues/x", "hello", "POST /v1/queues/{name}/messages"),
        (400, "PUT", "/v1/topics/x", "hello", "POST /v1/topics/{topic}/messages"),
        (400, "PUT", "/v1/services/x", r#"{"port":80}"#, "PUT /v1/services/{name}/instances/{id}"),
        (400, "PUT", "/v1/barriers/x?id=a", "", "POST /v1/barriers/{name}/enter"),
        (400, "GET", "/v1/kv/app?recurse", "", "/v1/kv?prefix="),
        (400, "DELETE", "/v1/kv/app?recursive=true", "", "/v1/kv?prefix="),
        (404, "GET", "/v1/kv/app/", "", "/v1/kv?prefix=app/"),
        (405, "POST", "/v1/locks/x", "", "POST /v1/locks/{name}/acquire"),
        (405, "PUT", "/v1/elections/x", "", "POST /v1/elections/{name}/campaign"),
        (405, "POST", "/v1/queues/x", "hello", "POST /v1/queues/{name}/messages"),
        (404, "POST", "/v1/locks/orders/42/acquire", "", "POST /v1/locks/orders%2F42/acquire"),
        (404, "GET", "/v1/counters/a/b/c", "", "GET /v1/counters/a%2Fb%2Fc"),
        (404, "PUT", "/v1/groups/a/b/members/m", "", "PUT /v1/groups/a%2Fb/members/m"),
        (404, "GET", "/v1/auth/roles/a/b", "", "GET /v1/auth/roles/a%2Fb"),
        (404, "POST", "/v1/locks/x/unlock", "", "POST /v1/locks/{name}/release"),
        (404, "GET", "/v1/locks/app/?watch=true", "", "/v1/locks?prefix=app/"),
        (404, "GET", "/v1/locks/", "", "remove the final slash"),
        (404, "GET", "/v1/latch/x", "", "start with /v1/latches"),
        (404, "GET", "/v1/keys/x", "", "start with /v1/kv"),
        (404, "GET", "/queues", "", "start with /v1/queues"),
    ] {
        let response = server.expect(status, method, path, body).await.text();
        assert!(response.contains(expected), "{method} {path}: {response}");
    }
}

#[tokio::test]
async fn a_watch_of_a_name_that_looks_like_a_prefix_warns() {
    let server = start(|_| {}).await;
    for (path, expected) in [
        ("/v1/kv/app/?watch=true", "/v1/kv?prefix=app/"),
        ("/v1/kv/app/*?watch=true", "/v1/kv?prefix=app/"),
        ("/v1/kv?key=app/&watch=true", "/v1/kv?prefix=app/"),
        ("/v1/locks/app%2F?watch=true", "/v1/locks?prefix=app/"),
        ("/v1/counters/app*?watch=true", "/v1/counters?prefix=app"),
    ] {
        let mut frames = Frames::open(server.address, "GET", path, &[]).await;
        let first = frames.frame().await;
        assert_eq!(first["type"], "warning", "{path}");
        assert_eq!(first["detail"].as_str(), frames.head.header("coracle-warning"));
        assert!(first["detail"].as_str().unwrap().ends_with(expected), "{first}");
        assert_eq!(frames.frame().await["type"], "snapshot", "{path}");
    }
    let nothing = server.expect(200, "DELETE", "/v1/kv/app/", "").await;
    assert!(nothing.header("coracle-warning").unwrap().ends_with("/v1/kv?prefix=app/"));

    // A key may end with a slash.
    server.expect(201, "PUT", "/v1/kv/app/", "folder").await;
    let mut frames = Frames::open(server.address, "GET", "/v1/kv/app/?watch=true", &[]).await;
    assert_eq!(frames.frame().await["items"][0]["value"], "folder");
    for method in ["GET", "DELETE"] {
        assert_eq!(server.expect(200, method, "/v1/kv/app/", "").await.header("coracle-warning"), None);
    }
}

#[tokio::test]
async fn booleans_are_accepted_as_python_spells_them() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/kv/a", "1").await;
    for (word, has_value) in [("True", false), ("TRUE", false), ("False", true)] {
        let page = server.expect(200, "GET", &format!("/v1/kv?keys_only={word}&watch=False"), "").await;
        assert_eq!(page.json()["items"][0].get("value").is_some(), has_value, "{word}");
    }
}

#[tokio::test]
async fn a_receive_acknowledges_a_full_batch() {
    let server = start(|_| {}).await;
    let batch = serde_json::json!({ "items": vec![serde_json::json!({ "value": "x" }); 100] });
    server.expect(201, "POST", "/v1/queues/q/messages?batch=true", batch.to_string()).await;
    let path = "/v1/queues/q/receive?max=100&visibility=1m&owner=ann";
    let received = server.expect(200, "POST", path, "").await.json();
    let receipts = received["items"].as_array().unwrap().iter().map(|it| it["receipt"].as_str().unwrap());
    let path = [path].into_iter().chain(receipts).collect::<Vec<_>>().join("&acks=");
    let next = server.expect(200, "POST", &path, "").await.json();
    assert_eq!(next["acks"].as_array().unwrap().len(), 100);
    // A queue without messages and settings does not exist.
    server.expect(404, "GET", "/v1/queues/q", "").await;
}

/// A replayed request reads the barrier after the delete, as one that races with it does.
#[tokio::test]
async fn a_put_returns_a_barrier_that_has_been_deleted_since() {
    let server = start(|_| {}).await;
    let path = "/v1/barriers/b?idempotency_key=k";
    let config = r#"{"members":["a","b"],"ttl":"1h"}"#;
    let first = server.expect(201, "PUT", path, config).await.json();
    server.expect(200, "DELETE", "/v1/barriers/b", "").await;
    assert_eq!(server.expect(201, "PUT", path, config).await.json(), first);
}
