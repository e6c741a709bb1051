//! Tests that new features wait for their feature level in a cluster that was upgraded.

use coracle_tests::program::Release;
use reqwest::Method;

use super::{Version, level_rises, start_release};

const REQUESTS: [(Method, &str, &str); 4] = [
    (Method::PUT, "/v1/auth/roles/slow", r#"{"write_rate":1000}"#),
    (Method::POST, "/v1/settings", r#"{"history_memory_bytes":0}"#),
    (Method::PUT, "/v1/kv/a?comment=why", "1"),
    (
        Method::PUT,
        "/v1/services/web/instances/a?ttl=1h",
        r#"{"address":"10.0.0.7","port":80,"unverified":true}"#,
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn new_features_wait_while_the_level_of_v0_1_2_is_held() {
    let Some(binary) = Release::V0_1_2.binary() else { return };
    let mut cluster = start_release(Release::V0_1_2, Version::Old(&binary), 1, &[]).await;
    let node = &mut cluster.nodes[0];
    let before = node.status().await.unwrap();
    Version::Holding.replace(node).await;
    for (method, path, body) in REQUESTS {
        node.http().call(method, path).body(body).expect_error(501, "not_implemented").await;
    }
    assert_eq!(node.status().await.unwrap()["settings"], before["settings"]);
    assert!(!node.data().join("history").exists());

    Version::New.replace(node).await;
    level_rises(node).await;
    for (method, path, body) in REQUESTS {
        let status = if method == Method::PUT { 201 } else { 200 };
        node.http().call(method, path).body(body).expect(status).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_features_wait_while_the_level_of_v0_1_4_is_held() {
    let requests = [
        (Method::PUT, "/v1/kv/a?expires_in=1h", "1"),
        (Method::PUT, "/v1/kv/a?keep_value=true", ""),
        (Method::POST, "/v1/kv/b/?expires_in=1h", "1"),
        (Method::POST, "/v1/txn", r#"{"then":[{"op":"put","key":"c","value":"1","expires_in":"1h"}]}"#),
        (Method::POST, "/v1/queues/q/messages?dedup_id=u&replace=true", "1"),
        (Method::DELETE, "/v1/queues/q/messages?dedup_id=u", ""),
        (Method::POST, "/v1/queues/b/messages?generation=1", "1"),
    ];
    let Some(binary) = Release::V0_1_4.binary() else { return };
    let mut cluster = start_release(Release::V0_1_4, Version::Old(&binary), 1, &[]).await;
    let node = &mut cluster.nodes[0];
    node.http().put("/v1/queues/b", r#"{"kind":"barrier","barrier":{"size":2}}"#).expect(201).await;
    Version::Holding.replace(node).await;
    for (method, path, body) in requests.clone() {
        node.http().call(method, path).body(body).expect_error(501, "not_implemented").await;
    }
    Version::New.replace(node).await;
    level_rises(node).await;
    for (method, path, body) in requests {
        node.http().call(method, path).body(body).expect_success().await;
    }
}
