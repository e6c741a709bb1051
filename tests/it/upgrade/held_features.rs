//! Tests that the features of level 8 wait for that level in a cluster that was upgraded from 0.1.2.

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
