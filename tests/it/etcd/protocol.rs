//! Tests the ports, host names, framing and input validation of the etcd APIs.

use coracle_test_support::ports;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::json;

use super::{b64, grpc, refused, v3};

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_speak_grpc_under_any_name_and_reject_web_pages_that_use_one() {
    let port = ports::reserve();
    let cluster = Cluster::start_with(1, &["--etcd-listen", &port.to_string()]).await;
    let named = HttpClient::with(&format!("http://another.example:{port}"), |builder| {
        builder.http2_prior_knowledge().resolve("another.example", ([127, 0, 0, 1], port).into())
    });
    let own = HttpClient::with(&cluster.nodes[0].url(), reqwest::ClientBuilder::http2_prior_knowledge);
    assert_eq!(grpc(&named, "KV/Put", b"\x0a\x01k\x12\x04blue").await.0, "");
    // The key, create and mod revision 2, version 1 and the value, followed by the count.
    let item = b"\x12\x0f\x0a\x01k\x10\x02\x18\x02\x20\x01\x2a\x04blue\x20\x01";
    assert!(grpc(&own, "KV/Range", b"\x0a\x01k").await.1.ends_with(item));
    for (method, message, status) in
        [("KV/Range", &b""[..], "3"), ("KV/Range", b"\x0a\x7f", "13"), ("KV/Sort", b"", "12")]
    {
        assert_eq!(grpc(&own, method, message).await.0, status, "{method}");
    }
    // A web page can send this over HTTP/1.1 after DNS rebinding has pointed its host name at this machine.
    let page = cluster.nodes[0].http().post("/etcdserverpb.KV/Put", "").header("host", "another.example");
    page.header("origin", "http://another.example")
        .header("content-type", "application/grpc")
        .expect(421)
        .await;
    named.post("/v3/kv/range", r#"{"key":"aw=="}"#).expect(200).await;
    named.post("/v3/kv/range", "{}").header("origin", "http://another.example").expect(421).await;
    assert_eq!(cluster.nodes[0].log().matches("--allowed-host another.example").count(), 1);
    own.post("/v3/kv/put", "{}")
        .header("origin", "http://another.example")
        .expect_error(403, "cross_origin_denied")
        .await;
    assert_eq!(own.get("/health").expect(200).await.string("health"), "true");
    assert_eq!(own.get("/version?quorum=false").expect(200).await.string("etcdserver"), "3.7.0");
    let metrics = own.get("/metrics").expect(200).await.text();
    assert!(metrics.contains(r#"route="/etcdserverpb.KV/Range",method="POST",status="400""#), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_explained_and_change_nothing() {
    let cluster = Cluster::start_with(1, &["--quota", "1MiB"]).await;
    let http = cluster.nodes[0].http();
    let key = b64("k");
    let put = json!({"request_put": {"key": key}});
    let long = |bytes| json!({"key": key, "value": b64(&"x".repeat(bytes))});
    for (path, body, status, expected_text) in [
        ("kv/put", json!({}), 400, "key is not provided"),
        ("kv/put", json!({"key": "not base64"}), 400, "key: not base64"),
        ("kv/put", json!({"key": key, "lease": "x"}), 400, "lease: not a whole number"),
        ("kv/put", json!({"key": key, "lease": 9}), 404, "requested lease not found"),
        ("kv/put", json!({"key": key, "ignoreValue": true}), 400, "key not found"),
        ("kv/put", long(1_200_000), 429, "database space exceeded"),
        ("kv/put", long(1_800_000), 400, "request is too large"),
        ("kv/put", long(2_200_000), 429, "larger than max"),
        ("kv/range", json!({"key": key, "revision": 2}), 400, "future revision"),
        ("kv/range", json!({"key": key, "sort_order": "UP"}), 400, "one of NONE, ASCEND, DESCEND"),
        ("kv/txn", json!({"failure": [put, {"request_txn": {"success": [put]}}]}), 400, "duplicate key"),
        ("kv/txn", json!({"success": [put, {"request_delete_range": {"key": key}}]}), 400, "duplicate key"),
        (
            "kv/txn",
            json!({"success": vec![json!({"request_range": {"key": key}}); 129]}),
            400,
            "too many operations",
        ),
        ("lease/grant", json!({"TTL": 9_000_000_001_u64}), 400, "too large lease TTL"),
        ("lock/lock", json!({"name": key, "lease": 9}), 500, "requested lease not found"),
        ("election/leader", json!({"name": key}), 500, "election: no leader"),
        ("auth/authenticate", json!({}), 400, "authentication is not enabled"),
        ("auth/user/add", json!({"name": "u", "hashedPassword": "JDJh"}), 400, "instead of bcrypt"),
        ("kv/sort", json!({}), 404, "Not Found"),
    ] {
        let output = refused(http, path, body, status).await;
        assert!(output.contains(expected_text), "{path}: {output}");
    }
    assert_eq!(v3(http, "maintenance/status", json!({})).await["header"]["revision"], "1");
}
