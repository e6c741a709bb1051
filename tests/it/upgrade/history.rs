//! Tests that an upgrade keeps the history, and moves it to disk.

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::program::Release;

use super::{Version, level_rises, start_release};
use crate::storage::history::{has_versions, write_versions};

with_last_release!(a_rolling_upgrade_keeps_the_history_and_archives_it);
async fn a_rolling_upgrade_keeps_the_history_and_archives_it(release: Release, old: Version<'_>) {
    let mut cluster = start_release(release, old, 3, &[]).await;
    let revisions = write_versions(cluster.nodes[0].http(), 10).await;
    for node in &mut cluster.nodes {
        Version::New.replace(node).await;
    }
    level_rises(&cluster.nodes[0]).await;
    let http = cluster.nodes[0].http();
    let settings = http.post("/v1/settings", r#"{"history_memory_bytes":0}"#).expect(200).await;
    assert_eq!((settings.string("history_age").as_str(), settings.number("history_bytes")), ("24h", 2 << 30));
    for node in &mut cluster.nodes {
        wait::until(&format!("{} has its history on disk", node.name), || async {
            let status = node.status().await?;
            ensure!(status["history"]["memory_bytes"] == 0, "{status}");
            Ok(())
        })
        .await;
        Version::New.replace(node).await;
        has_versions(node, &revisions).await;
    }
}

with_last_release!(an_upgrade_keeps_explicit_history_limits);
async fn an_upgrade_keeps_explicit_history_limits(release: Release, old: Version<'_>) {
    let flags = ["--history-age=10m", "--history-count=5"];
    let mut cluster = start_release(release, old, 1, &flags).await;
    let node = &mut cluster.nodes[0];
    let revisions = write_versions(node.http(), 10).await;
    Version::New.replace(node).await;
    level_rises(node).await;
    wait::until("the flags are in force", || async {
        let status = node.status().await?;
        ensure!(
            status["settings"]["history_age"] == "10m" && status["settings"]["history_count"] == 5,
            "{status}"
        );
        ensure!(status["compact_revision"] == revisions[4], "{status}");
        Ok(())
    })
    .await;
    let reply = node.http().get(&format!("/v1/kv/k?format=raw&revision={}", revisions[5])).expect(200).await;
    assert_eq!(reply.text(), "5");
}
