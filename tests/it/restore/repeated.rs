//! Tests running the same restore command again, and losing a disk after a restore.

use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;

use super::{coracle, founders, logs, lose, put, restore, result, save, text};

async fn token(node: &Node) -> u64 {
    node.http().post("/v1/locks/deploy/acquire?ttl=1h", "").expect(200).await.number("token")
}

fn in_seconds(seconds: u64) -> String {
    (UNIX_EPOCH.elapsed().unwrap().as_secs() + seconds).to_string()
}

/// Moves the directories aside under `extension`, then restores and starts all members.
async fn restore_all(cluster: &mut Cluster, file: &Path, epoch: &str, extension: &str) {
    let list = founders(&cluster.nodes);
    cluster.nodes.iter_mut().for_each(Node::kill9);
    for node in &cluster.nodes {
        fs::rename(node.data(), node.data().with_extension(extension)).unwrap();
        result(&restore(file, node, &["--initial-cluster", &list, "--epoch", epoch]));
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_attempt_has_greater_tokens_and_stops_a_member_of_the_first() {
    let mut cluster = Cluster::start(3).await;
    let file = save(&cluster.nodes[0], "twice.snapshot");
    let epoch = in_seconds(0);
    restore_all(&mut cluster, &file, &epoch, "original").await;
    let first = token(&cluster.nodes[0]).await;
    for key in 0..10 {
        put(&cluster.nodes[0], &key.to_string()).await;
    }
    cluster.converged().await;
    restore_all(&mut cluster, &file, &epoch, "first").await;
    assert!(token(&cluster.nodes[0]).await > first);

    let back = &mut cluster.nodes[2];
    lose(back);
    fs::rename(back.data().with_extension("first"), back.data()).unwrap();
    let output = back.expect_start_failure().await;
    assert!(output.contains("this cluster was replaced"), "{output}");
    for node in &cluster.nodes[..2] {
        logs(node, "a member of the cluster that this one replaces is running").await;
        put(node, "healthy").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_whatever_the_epoch_argument_is() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    put(node, "kept").await;
    node.kill9();
    let old = node.data().with_extension("old");
    let ahead = in_seconds(3000);
    fs::rename(node.data(), &old).unwrap();
    let mut last = 0;
    for more in [&["--epoch", &*ahead][..], &["--epoch", &*ahead], &[]] {
        let line = ["recover", "--from", text(&old), "--data", text(node.data())];
        result(&coracle(line.iter().chain(more)));
        node.restart().await;
        let next = token(node).await;
        assert!(next > last, "{next} after {last} with {more:?}");
        last = next;
        lose(node);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_initial_member_with_a_new_disk_can_follow_the_advice() {
    for is_restored in [false, true] {
        let mut cluster = Cluster::start(3).await;
        if is_restored {
            let file = save(&cluster.nodes[0], "disk.snapshot");
            restore_all(&mut cluster, &file, &in_seconds(0), "original").await;
        }
        put(&cluster.nodes[0], "kept").await;
        cluster.converged().await;
        let url = cluster.nodes[0].url();
        lose(&mut cluster.nodes[2]);
        put(&cluster.nodes[0], "without").await;
        let node = &mut cluster.nodes[2];
        node.start();
        logs(node, "must join it with --join").await;
        logs(node, "coracle cluster replace n3").await;
        node.kill9();
        // What `cluster replace` does before it waits for the new member.
        let removed = coracle(["-u", &url, "cluster", "remove", "n3"]);
        assert!(removed.status.success(), "{removed:?}");
        node.clear_arguments();
        node.add_args(&["--join", &url]);
        node.restart().await;
        node.http().get("/v1/kv/kept").expect(200).await;
    }
}
