//! Tests `kill -9` under mixed load. No acknowledged write is lost, none is applied twice, and all nodes agree.

use std::time::Duration;

use coracle_tests::check;
use coracle_tests::cluster::Cluster;
use coracle_tests::failover::until_a_write;
use coracle_tests::load::{Load, Shape};
use coracle_tests::rounds::Rounds;

/// Writes between two faults, so that each fault meets a busy cluster.
const BETWEEN: u64 = 150;

#[tokio::test(flavor = "multi_thread")]
async fn of_the_leader() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.https(), Shape::default());
    let mut pauses = Vec::new();
    let mut rounds = Rounds::of(4);
    while rounds.another() {
        load.goes_on(BETWEEN).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        pauses.push(until_a_write(&cluster.https(), leader).await);
        load.goes_on(BETWEEN).await;
        cluster.nodes[leader].restart().await;
    }
    end(cluster, load).await;
    pauses.sort_unstable();
    println!("kill -9 of the leader to the next write: median {:?} of {pauses:?}", pauses[pauses.len() / 2]);
    assert!(pauses[pauses.len() / 2] < Duration::from_secs(10), "{pauses:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_follower() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.https(), Shape::default());
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.goes_on(BETWEEN).await;
        let follower = cluster.follower().await;
        cluster.nodes[follower].kill9();
        load.goes_on(BETWEEN).await;
        cluster.nodes[follower].restart().await;
    }
    end(cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_all_at_once() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.https(), Shape::default());
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        load.goes_on(BETWEEN).await;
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
async fn of_the_only_node() {
    let mut cluster = Cluster::start(1).await;
    let load = Load::start(cluster.https(), Shape::default());
    let mut rounds = Rounds::of(5);
    while rounds.another() {
        load.goes_on(BETWEEN).await;
        cluster.nodes[0].kill9();
        cluster.nodes[0].restart().await;
    }
    end(cluster, load).await;
}

/// Reads return the same data after a crash, and the earlier event log is a prefix of the later one.
#[tokio::test(flavor = "multi_thread")]
async fn leaves_the_log_as_it_was() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(cluster.https(), Shape::default());
    load.goes_on(300).await;
    load.stop().await;
    let before = cluster.one_log().await;
    let state = cluster.converged().await;
    for node in &mut cluster.nodes {
        node.kill9();
        node.start();
    }
    cluster.ready().await;
    assert_eq!(cluster.converged().await, state);
    let after = cluster.one_log().await;
    assert_eq!(before, after);
    cluster.nodes[0].http().put("/v1/kv/after", "x").expect(201).await;
    let later = cluster.one_log().await;
    assert_eq!(later.changes[..before.changes.len()], before.changes[..]);
    assert_eq!(later.revision(), before.revision() + 1);
}

/// Stops the workload and checks its history.
async fn end(mut cluster: Cluster, load: Load) {
    load.goes_on(BETWEEN).await;
    let history = load.stop().await;
    let log = cluster.one_log().await;
    println!("longest pause between writes: {:?}", history.longest_pause());
    check::holds(&history, &log);
    check::did_enough(&history, 10);
}
