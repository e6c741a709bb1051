//! etcd calls at the limits of a node, and their deadlines.

use coracle_test_support::wait::{self, TIMEOUT};
use tokio::time::timeout;

use crate::support::client::{Client, Frames, request};
use crate::support::server::{TestServer, start};

/// The key `a`.
const KEY: &[u8] = br#"{"key":"YQ=="}"#;
const WATCH: &[u8] = br#"{"create_request":{"key":"YQ=="}}"#;

async fn queued_bytes(server: &TestServer) -> usize {
    let metrics = server.expect(200, "GET", "/metrics", "").await.text();
    let name = r#"coracle_client_memory_bytes{purpose="uploads"} "#;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap()
}

#[tokio::test]
async fn at_overload_watches_are_served_and_other_calls_wait() {
    let server = start(|config| {
        config.max_requests = 1;
        config.request_timeout = TIMEOUT.into();
    })
    .await;
    let mut stalled = Client::connect(server.address).await;
    let put = request("PUT", "/v1/kv/b", &[("Expect", "100-continue")], b"x");
    stalled.send(&put[..put.len() - 1]).await;
    stalled.fill().await;

    let mut watch = Frames::open_with(server.address, "POST", "/v3/watch", &[], WATCH).await;
    assert_eq!(watch.frame().await["result"]["created"], true);
    let mut queued = Vec::new();
    for (method, path) in [("POST", "/v3/kv/put"), ("POST", "/v3/kv/range"), ("GET", "/v2/keys/")] {
        let before = queued_bytes(&server).await;
        let mut client = Client::connect(server.address).await;
        client.send(&request(method, path, &[], if method == "POST" { KEY } else { b"" })).await;
        let is_queued = async {
            wait::until("a response is held back", async || queued_bytes(&server).await > before).await;
        };
        timeout(TIMEOUT, is_queued).await.expect(path);
        queued.push(client);
    }
    stalled.send(b"x").await;
    for mut client in queued {
        assert_eq!(client.response(false).await.status, 200);
    }
    assert_eq!(watch.frame().await["result"]["events"][0]["kv"]["key"], "YQ==");
    assert_eq!(queued_bytes(&server).await, 0);
}

#[tokio::test]
async fn a_full_node_gives_a_final_error_only_to_writes() {
    let server = start(|config| {
        config.max_requests = 0;
        config.max_streams = 0;
        config.request_timeout = "100ms".parse().unwrap();
    })
    .await;
    for (path, body) in [
        ("/v3/watch", WATCH),
        ("/v3/lease/keepalive", br#"{"ID":1}"#),
        ("/v3/election/observe", br#"{"name":"YQ=="}"#),
        ("/v3/kv/range", KEY),
        ("/v3/cluster/member/list", b"{}"),
        ("/v3/auth/authenticate", b"{}"),
    ] {
        let error = server.expect(503, "POST", path, body).await.json();
        // The Go client goes by the text if it is one of etcd's.
        assert_eq!(error["code"], 14, "{error}");
        assert!(error["message"].as_str().unwrap().starts_with("coracle: "), "{error}");
    }
    let error = server.expect(429, "POST", "/v3/kv/put", KEY).await.json();
    assert_eq!(error["message"], "etcdserver: too many requests");
}

#[tokio::test]
async fn grpc_timeout_ends_waits_and_streams() {
    let server = start(|_| {}).await;
    let lock = |lease| format!(r#"{{"name":"bA==","lease":{lease}}}"#);
    for lease in [1, 2] {
        server.expect(200, "POST", "/v3/lease/grant", format!(r#"{{"ID":{lease},"TTL":600}}"#)).await;
    }
    server.expect(200, "POST", "/v3/lock/lock", lock(1)).await;
    let mut client = Client::connect(server.address).await;
    let deadline = [("grpc-timeout", "200m")];
    assert_eq!(client.call("POST", "/v3/lock/lock", &deadline, lock(2).as_bytes()).await.json()["code"], 4);
    let watched = client.call("POST", "/v3/watch", &deadline, WATCH).await.text();
    assert!(watched.contains("context deadline exceeded"), "{watched}");
}
