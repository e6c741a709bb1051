//! Tests nodes that impersonate a member by accident: cloned machines, and nodes of other clusters.

use std::fs;
use std::time::Duration;

use coracle_tests::cluster::Cluster;
use coracle_tests::files;
use coracle_tests::node::{Node, START};
use coracle_tests::wait;

async fn writes(node: &Node) {
    wait::until("a write", START, || async {
        let reply = node.http().put("/v1/kv/a", "1").patience(Duration::from_secs(3)).send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}

/// A cloned node would vote twice, and could become a leader that its peers cannot reach.
#[tokio::test(flavor = "multi_thread")]
async fn a_copied_machine_is_named_and_stops() {
    let mut cluster = Cluster::start(3).await;
    let (leader, copied) = (cluster.leader().await, cluster.follower().await);
    cluster.nodes[copied].terminate().await;
    let mut copy = Node::new("copy", cluster.folder());
    copy.name.clone_from(&cluster.nodes[copied].name);
    files::copy(cluster.nodes[copied].data(), copy.data());
    cluster.nodes[copied].restart().await;

    copy.start();
    // The election for which it has its chance.
    cluster.nodes[leader].kill9();
    assert!(!copy.ended(START).await.success());
    let at = cluster.nodes[copied].peer_address();
    let said = copy.log();
    assert!(said.contains(&format!("another process runs as this member at {at}")), "{said}");
    assert!(said.contains("--join"), "{said}");
    cluster.nodes[leader].restart().await;
    for node in &cluster.nodes {
        writes(node).await;
    }
    let noticed = |node: &Node| node.log().contains("two processes run as one member");
    assert!(cluster.nodes.iter().any(noticed));
    assert!(cluster.nodes[copied].runs());
}

/// One machine loses its volume and bootstraps its own cluster. Then the others restart one at a time.
#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_at_one_address_stops_nobody_who_has_data() {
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
    wait::until("the stranger is noticed", START, || async {
        let log = cluster.nodes[0].log();
        anyhow::ensure!(log.contains(warned) && log.contains("without --initial-cluster"), "{log}");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[1].start();
    cluster.ready().await;
    writes(&cluster.nodes[0]).await;
    assert!(cluster.nodes.iter_mut().all(Node::runs));
}

/// One of three initial members has different settings. It stops and reports the difference, and the others continue.
#[tokio::test(flavor = "multi_thread")]
async fn a_slip_at_founding_stops_only_who_made_it() {
    let mut cluster = Cluster::prepare(3);
    cluster.nodes[2].add(&["--cluster-token", "slip"]);
    // In the order in which the right ones meet the wrong one first.
    cluster.nodes[2].start();
    cluster.nodes[0].start();
    wait::until("they have met", START, || async {
        let log = cluster.nodes[0].log();
        anyhow::ensure!(log.contains("--cluster-token differs"), "{log}");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[1].start();
    assert!(!cluster.nodes[2].ended(START).await.success());
    let said = cluster.nodes[2].log();
    assert!(said.contains("--cluster-token differs") && !said.contains("slip"), "{said}");
    cluster.ready().await;
    writes(&cluster.nodes[1]).await;
    assert!(cluster.nodes[0].runs() && cluster.nodes[1].runs());
}
