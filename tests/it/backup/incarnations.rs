//! Tests distinct clusters that share a cluster ID or are behind the same URLs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use coracle_client::Coracle;
use coracle_client::api::ClusterIdentity;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;

use super::{fails, names, printed, run};

const WARNING: &str = "backups of another incarnation";

fn backups(dir: &Path) -> Vec<String> {
    names(dir).into_iter().filter(|name| !name.starts_with('.')).collect()
}

async fn write(cluster: &Cluster, value: &str) {
    printed(cluster.folder(), &cluster.nodes[0].url(), &format!("kv put key {value} --timeout 1m")).await;
}

async fn start(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(coracle_tests::node::Node::start);
    cluster.ready().await;
}

fn wipe(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.kill9();
        fs::remove_dir_all(node.data()).unwrap();
    }
}

/// Writes and saves with rotation, `count` times. Returns what the last command printed to standard error.
async fn write_and_save(cluster: &Cluster, value: &str, count: usize) -> String {
    let mut stderr = String::new();
    for _ in 0..count {
        write(cluster, value).await;
        let line = "snapshot save backups --keep 2 --timeout 1m";
        let output = run(cluster.folder(), &cluster.nodes[0].url(), line).await;
        stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{stderr}");
    }
    stderr
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_keeps_the_backups_of_a_cluster_that_lost_its_disks() {
    let mut cluster = Cluster::start(2).await;
    let dir = cluster.folder().join("backups");
    assert!(!write_and_save(&cluster, "precious", 2).await.contains(WARNING));
    let old = backups(&dir);
    wipe(&mut cluster);
    start(&mut cluster).await;
    assert!(write_and_save(&cluster, "other", 5).await.contains(WARNING));
    let now = backups(&dir);
    assert!(old.iter().all(|name| now.contains(name)), "{old:?} {now:?}");
    assert_eq!(now.len(), 4, "{old:?} {now:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_share_a_directory_save_once_a_period_and_keep_the_backups_of_lost_disks() {
    let mut cluster = Cluster::prepare(3);
    let dir = cluster.folder().join("backups");
    for node in &mut cluster.nodes {
        node.add_args(&[
            "--snapshot-dir",
            dir.to_str().unwrap(),
            "--snapshot-every",
            "2s",
            "--snapshot-keep",
            "3",
        ]);
    }
    let backup_count = |cluster: &Cluster| -> usize {
        cluster.nodes.iter().map(|node| node.log_since_start().matches("backup saved").count()).sum()
    };
    let mut old = Vec::new();
    for is_first in [true, false] {
        start(&mut cluster).await;
        wait::until("four backups", || async {
            write(&cluster, "x").await;
            ensure!(backup_count(&cluster) >= 4);
            Ok(())
        })
        .await;
        let has_warned = cluster.nodes.iter().any(|node| node.log_since_start().contains(WARNING));
        assert_eq!(has_warned, !is_first);
        wipe(&mut cluster);
        let mut new = backups(&dir);
        assert!(old.iter().all(|name| new.contains(name)), "{old:?} {new:?}");
        new.retain(|name| !old.contains(name));
        let saved =
            |name: &String| name.split('-').nth(2).unwrap().parse::<coracle_client::api::Instant>().unwrap();
        let times: Vec<u64> = new.iter().map(|name| saved(name).unix_ms()).collect();
        // A node may have been killed between saving and deleting.
        assert!((3..=4).contains(&new.len()), "{new:?}");
        assert!(times.is_sorted_by(|a, b| b - a >= 2000), "{new:?}");
        old = new;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_the_client_notice_a_second_cluster() {
    let (mut first, mut second) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let urls = [first.nodes[0].url(), second.nodes[0].url()];
    printed(first.folder(), &urls[0], "cluster health").await;
    let output = run(first.folder(), &urls.join(","), "cluster health -o json").await;
    let rows = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "{rows} {stderr}");
    assert!(stderr.contains(&format!("different clusters: {}", urls[1])), "{stderr}");
    assert_eq!(rows.matches("belongs to another cluster").count(), 1, "{rows}");

    let client = Coracle::connect(urls.clone()).await.unwrap();
    let before: ClusterIdentity = client.cluster_identity().unwrap();
    printed(first.folder(), &urls[0], "snapshot save first.snap").await;
    wipe(&mut first);
    let error = client.with_deadline(Duration::from_secs(3)).kv().put("key", "x").await.unwrap_err();
    assert!(error.to_string().contains("belongs to a different cluster"), "{error}");
    second.nodes[0].http().get("/v1/kv/key").expect(404).await;

    // It follows a restore, and a client of one URL also follows a wiped server.
    printed(first.folder(), "", "snapshot restore --replace first.snap --data n1 --name n1").await;
    start(&mut first).await;
    client.with_deadline(TIMEOUT).kv().put("key", "restored").await.unwrap();
    assert!(client.cluster_identity().unwrap().epoch > before.epoch);
    let client = Coracle::connect([&urls[1]]).await.unwrap();
    wipe(&mut second);
    start(&mut second).await;
    assert_eq!(client.kv().put("key", "wiped").await.unwrap().version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_without_a_leader_suggests_recover() {
    let mut cluster = Cluster::start(2).await;
    cluster.nodes[1].kill9();
    let http = cluster.nodes[0].http();
    wait::until("advice", || async {
        ensure!(http.get("/readyz?verbose").send().await?.text().contains("`coracle recover`"));
        Ok(())
    })
    .await;
    let line = "cluster replace n2 --timeout 2s";
    fails(cluster.folder(), &cluster.nodes[0].url(), line, 5, "`coracle recover`").await;
}
