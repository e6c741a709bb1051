//! Tests that new features wait for their feature level in a cluster that was upgraded.

use coracle_tests::program::Release;

use super::{Version, level_rises, start_release};

with_last_release!(new_features_wait_while_the_level_is_held);
async fn new_features_wait_while_the_level_is_held(release: Release, old: Version<'_>) {
    let mut cluster = start_release(release, old, 1, &[]).await;
    let node = &mut cluster.nodes[0];
    let limit = r#"{"max_bytes":1000}"#;

    Version::Holding.replace(node).await;
    node.http().put("/v1/queues/q", limit).expect_error(501, "not_implemented").await;
    let bounded = r#"{"overflow":"reject","keep_handled":false}"#;
    node.http().put("/v1/topics/t", bounded).expect_error(501, "not_implemented").await;
    node.http().put("/v1/queues/q", r#"{"max_deliveries":2}"#).expect(201).await;

    Version::New.replace(node).await;
    level_rises(node).await;
    let queue = node.http().put("/v1/queues/q", limit).expect(200).await.json();
    assert_eq!([&queue["config"]["max_bytes"], &queue["config"]["max_deliveries"]], [1000, 2]);
}
