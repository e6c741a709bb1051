//! Tests `kill -9` under mixed load. No acknowledged write is lost, none is applied twice, and all nodes agree.

use coracle_tests::check;
use coracle_tests::cluster::Cluster;
use coracle_tests::load::{Workload, WorkloadConfig};
use coracle_tests::rounds::Rounds;

/// Writes between two faults, so that each fault meets a busy cluster.
const BETWEEN: u64 = 150;

#[tokio::test(flavor = "multi_thread")]
async fn leader_crash_loses_nothing() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    let mut rounds = Rounds::of(4);
    while rounds.another() {
        load.wait_for_writes(BETWEEN).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        cluster.leader_replaced(leader).await;
        load.wait_for_writes(BETWEEN).await;
        cluster.nodes[leader].restart().await;
    }
    end(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_crash_loses_nothing() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.wait_for_writes(BETWEEN).await;
        let follower = cluster.follower().await;
        cluster.nodes[follower].kill9();
        load.wait_for_writes(BETWEEN).await;
        cluster.nodes[follower].restart().await;
    }
    end(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_of_all_nodes_loses_nothing() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.wait_for_writes(BETWEEN).await;
        for node in &mut cluster.nodes {
            node.kill9();
        }
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster.ready().await;
    }
    end(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_crash_loses_nothing() {
    let mut cluster = Cluster::start(1).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    let mut rounds = Rounds::of(5);
    while rounds.another() {
        load.wait_for_writes(BETWEEN).await;
        cluster.nodes[0].kill9();
        cluster.nodes[0].restart().await;
    }
    end(cluster, load).await;
}

/// Reads return the same data after a crash, and the earlier event log is a prefix of the later one.
#[tokio::test(flavor = "multi_thread")]
async fn crash_leaves_the_event_log_unchanged() {
    let mut cluster = Cluster::start(3).await;
    let load = Workload::start(cluster.clients(), WorkloadConfig::default());
    load.wait_for_writes(300).await;
    load.stop().await;
    let before = cluster.agreed_event_log().await;
    let state = cluster.converged().await;
    for node in &mut cluster.nodes {
        node.kill9();
        node.start();
    }
    cluster.ready().await;
    assert_eq!(cluster.converged().await, state);
    let after = cluster.agreed_event_log().await;
    assert_eq!(before, after);
    cluster.nodes[0].http().put("/v1/kv/after", "x").expect(201).await;
    let later = cluster.agreed_event_log().await;
    assert_eq!(later.changes[..before.changes.len()], before.changes[..]);
    assert_eq!(later.revision(), before.revision() + 1);
}

/// Stops the workload and checks its history.
async fn end(mut cluster: Cluster, load: Workload) {
    load.wait_for_writes(BETWEEN).await;
    let history = load.stop().await;
    let log = cluster.agreed_event_log().await;
    println!("longest pause between writes: {:?}", history.longest_pause());
    check::assert_valid(&history, &log);
    check::assert_enough_work(&history, 10);
}
