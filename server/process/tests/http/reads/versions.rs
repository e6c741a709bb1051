//! Tests the paging of versions and diffs, and that etcd's writes and expiry are recorded.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::support::pages::{pages, texts};
use crate::support::server::{TestServer, start};

async fn versioned(query: &str) -> TestServer {
    let server = start(|_| {}).await;
    server.expect(200, "PUT", &format!("/v1/versions/policies?prefix=c/{query}"), "").await;
    server
}

fn revisions(pages: &[Value]) -> Vec<u64> {
    let items = pages.iter().flat_map(|page| page["items"].as_array().unwrap());
    items.map(|item| item["revision"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn pages_list_each_version_and_difference_once_and_in_order() {
    let server = versioned("").await;
    let keys: Vec<_> = (0..120).map(|number| format!("c/{number:03}")).collect();
    for value in ["a", "b", "c"] {
        let puts: Vec<_> =
            keys.iter().map(|key| json!({ "op": "put", "key": key, "value": value })).collect();
        server.expect(200, "POST", "/v1/txn", json!({ "then": puts }).to_string()).await;
    }
    for limit in [50, 120, 1000] {
        let versions = pages(&server, &format!("/v1/versions?prefix=c/&limit={limit}")).await;
        assert_eq!(versions.len(), 360_usize.div_ceil(limit));
        assert_eq!(texts(&versions, "items", "key"), [&keys[..]; 3].concat());
        assert_eq!(revisions(&versions), [[4; 120], [3; 120], [2; 120]].concat());
        let diff = pages(&server, &format!("/v1/versions/diff?prefix=c/&from=2&limit={limit}")).await;
        assert_eq!(texts(&diff, "items", "key"), keys);
    }
    assert_eq!(revisions(&pages(&server, "/v1/versions?key=c/007&limit=1").await), [4, 3, 2]);
}

#[tokio::test]
async fn large_values_end_a_page() {
    let server = versioned("").await;
    for value in *b"ab" {
        for key in 0..5 {
            let status = if value == b'a' { 201 } else { 200 };
            server.expect(status, "PUT", &format!("/v1/kv/c/{key}"), vec![value; 1 << 20]).await;
        }
    }
    let versions = pages(&server, "/v1/versions?prefix=c/").await;
    assert_eq!((versions.len(), revisions(&versions)), (2, (2..=11).rev().collect()));
    let diff = pages(&server, "/v1/versions/diff?prefix=c/&from=6").await;
    assert_eq!((diff.len(), texts(&diff, "items", "key").len()), (2, 5));
}

#[tokio::test]
async fn long_keys_of_etcd_clients_are_versioned_and_paged() {
    let server = versioned("").await;
    let keys = ["a", "b", "c"].map(|end| format!("c/{}{end}", "x".repeat(3000)));
    for key in &keys {
        let put = json!({ "key": BASE64.encode(key), "value": BASE64.encode("v") });
        server.expect(200, "POST", "/v3/kv/put", put.to_string()).await;
    }
    assert_eq!(
        texts(&pages(&server, "/v1/versions/diff?prefix=c/&from=0&limit=1").await, "items", "key"),
        keys
    );
    assert_eq!(revisions(&pages(&server, "/v1/versions?prefix=c/&limit=1").await).len(), 3);
}

#[tokio::test]
async fn an_expired_key_leaves_a_version_that_expires_in_turn() {
    let server = versioned("&keep_deleted=1h").await;
    server.expect(201, "PUT", "/v1/kv/c/a?ttl=1s", "alive").await;
    let wait_for_versions = async |count: usize| {
        wait::until(&format!("the key has {count} versions"), async || {
            let page = server.expect(200, "GET", "/v1/versions?key=c/a", "").await.json();
            if page["items"].as_array().unwrap().len() == count { Ok(page) } else { Err(page) }
        })
        .await
    };
    let deletion = wait_for_versions(2).await["items"][0].take();
    assert_eq!((&deletion["cause"], &deletion["entry"]), (&json!("session_expired"), &Value::Null));
    server.expect(200, "PUT", "/v1/versions/policies?prefix=c/&keep_deleted=1s", "").await;
    assert_eq!(
        wait_for_versions(0).await["policy"]["complete_since"],
        0,
        "a key with a TTL does not limit rollbacks"
    );
}
