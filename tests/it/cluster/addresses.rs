//! Tests that members find each other after restarts at other IP addresses.

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;

/// A name that keeps resolving to the node's first IP address, as it does in a DNS cache.
fn host_name(node: &Node) -> String {
    format!("localhost:{}", node.peer_address().rsplit_once(':').unwrap().1)
}

async fn restart_at(node: &mut Node, host: &str) {
    node.kill9();
    node.set_host(host);
    node.restart().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_at_new_ip_addresses_does_not_wait_for_dns() {
    let mut cluster = Cluster::prepare(3);
    let list: Vec<_> =
        cluster.nodes.iter().map(|node| format!("{}={}", node.name, host_name(node))).collect();
    for node in &mut cluster.nodes {
        node.clear_arguments();
        node.add_args(&["--initial-cluster", &list.join(","), "--advertise-peer", &host_name(node)]);
        node.start();
    }
    cluster.ready().await;
    for moved in 0..3 {
        let host = format!("127.0.0.{}", moved + 2);
        restart_at(&mut cluster.nodes[moved], &host).await;
        // A node that restarts before it has saved any current address cannot find the others.
        for (_, other) in cluster.nodes.iter().enumerate().filter(|(index, _)| *index != moved) {
            wait::until("the new address is saved", || async {
                ensure!(std::fs::read_to_string(other.data().join("ADDRESSES"))?.contains(&host), "not yet");
                Ok(())
            })
            .await;
        }
    }
    // The first two miss each other's moves, so only the third can tell them.
    cluster.nodes[0].kill9();
    restart_at(&mut cluster.nodes[1], "127.0.0.5").await;
    restart_at(&mut cluster.nodes[0], "127.0.0.6").await;
    cluster.nodes[2].kill9();
    cluster.nodes[0].ready().await;
    let members = cluster.nodes[0].http().get("/v1/members").expect(200).await.text();
    assert!(cluster.nodes.iter().all(|node| members.contains(&host_name(node))), "{members}");
}

/// Regression test: an address in `--initial-cluster` was ignored if the cluster had been bootstrapped with it.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_all_move_to_the_listed_addresses_find_each_other() {
    let mut cluster = Cluster::start(3).await;
    let advertise = |node: &Node| format!("--advertise-peer={}", node.peer_address());
    for node in &mut cluster.nodes {
        node.kill9();
        node.set_host("127.0.0.2");
        node.add_args(&[advertise(node)]);
        node.restart().await;
    }
    cluster.ready().await;
    cluster.nodes.iter_mut().for_each(Node::kill9);
    for node in &mut cluster.nodes {
        node.remove_flag(&advertise(node));
        node.set_host("127.0.0.1");
        node.start();
    }
    cluster.ready().await;
}
