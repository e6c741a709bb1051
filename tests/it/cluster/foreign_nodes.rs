//! Tests nodes that impersonate a member by accident: cloned machines, and nodes of other clusters.

use std::fs;
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::files;
use coracle_tests::node::{Node, START_TIMEOUT};

use super::one_configuration::assert_waits;

async fn writes(node: &Node) {
    wait::within("a write", START_TIMEOUT, || async {
        let reply = node.http().put("/v1/kv/a", "1").timeout(Duration::from_secs(3)).send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}

/// A cloned node would vote twice, and could become a leader that its peers cannot reach.
#[tokio::test(flavor = "multi_thread")]
async fn cloned_node_is_reported_and_stops() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let copied = cluster.follower().await;
    cluster.nodes[copied].terminate().await;
    let mut copy = Node::new("copy", cluster.folder());
    copy.name.clone_from(&cluster.nodes[copied].name);
    files::copy(cluster.nodes[copied].data(), copy.data());
    cluster.nodes[copied].restart().await;

    copy.start();
    // Force an election, in which the clone could vote.
    cluster.nodes[leader].kill9();
    assert!(!copy.wait_for_exit(START_TIMEOUT).await.success());
    let at = cluster.nodes[copied].peer_address();
    let output = copy.log();
    assert!(output.contains(&format!("another process runs as this member at {at}")), "{output}");
    assert!(output.contains("--join"), "{output}");
    cluster.nodes[leader].restart().await;
    for node in &cluster.nodes {
        writes(node).await;
    }
    let noticed = |node: &Node| node.log().contains("two processes run as one member");
    assert!(cluster.nodes.iter().any(noticed));
    assert!(cluster.nodes[copied].is_running());
}

/// One machine loses its volume and bootstraps its own cluster. Then the others restart one at a time.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_node_does_not_stop_members_with_data() {
    let mut cluster = Cluster::start(3).await;
    writes(&cluster.nodes[0]).await;
    for node in &mut cluster.nodes {
        node.kill9();
    }
    let lost = &mut cluster.nodes[2];
    fs::remove_dir_all(lost.data()).expect("wiped");
    lost.clear_arguments();
    lost.restart().await;
    cluster.nodes[0].start();
    let warned = "n3 at 127.0.0.1";
    wait::within("the foreign node is detected", START_TIMEOUT, || async {
        let log = cluster.nodes[0].log();
        anyhow::ensure!(log.contains(warned) && log.contains("without --initial-cluster"), "{log}");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[1].start();
    cluster.ready().await;
    writes(&cluster.nodes[0]).await;
    assert!(cluster.nodes.iter_mut().all(Node::is_running));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_waits_until_a_member_with_other_settings_is_corrected() {
    let mut cluster = Cluster::prepare(3);
    cluster.nodes[2].add_args(&["--cluster-token=slip"]);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_waits(&mut cluster.nodes[0], "n3 has another --initial-cluster or --cluster-token").await;

    cluster.nodes[2].kill9();
    cluster.nodes[2].remove_flag("--cluster-token=slip");
    cluster.nodes[2].start();
    cluster.ready().await;
    writes(&cluster.nodes[1]).await;
}
