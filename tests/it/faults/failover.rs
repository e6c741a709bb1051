//! Tests when followers elect without waiting for the election timeout.

use std::time::Duration;

use coracle_tests::cluster::Cluster;
use coracle_tests::forwarder::Forwarder;

/// Kills the leader together with its proxy, if it has one. Returns whether the election began early.
async fn elects_early(mut cluster: Cluster, mut proxies: Vec<Forwarder>) -> bool {
    cluster.ready().await;
    // Members ping each other every second.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader().await;
    if !proxies.is_empty() {
        drop(proxies.remove(leader));
    }
    cluster.nodes.remove(leader).kill9();
    cluster.leader().await;
    cluster.nodes[0].http().put("/v1/kv/color", "blue").expect(201).await;
    cluster.nodes.iter().any(|node| node.log().contains("the leader's process has exited"))
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_is_replaced_early() {
    for members in [3, 5] {
        assert!(elects_early(Cluster::start_stable(members).await, Vec::new()).await);
    }
}

/// The followers see the same as when a sidecar proxy of a healthy leader restarts.
#[tokio::test(flavor = "multi_thread")]
async fn closed_proxy_is_no_evidence_against_the_leader() {
    let mut cluster = Cluster::prepare(3);
    let mut proxies = Vec::new();
    let mut members = Vec::new();
    for node in &cluster.nodes {
        let proxy = Forwarder::to(node.peer_address()).await;
        members.push(format!("{}={}", node.name, proxy.address));
        proxies.push(proxy);
    }
    for node in &mut cluster.nodes {
        node.clear_arguments();
        node.add_args(&["--initial-cluster", &members.join(",")]);
        node.start();
    }
    assert!(!elects_early(cluster, proxies).await);
}
