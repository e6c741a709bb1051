//! Tests when a node with an empty data directory may bootstrap or replace a member, and that a rejected one stays out.

use std::time::Duration;

use coracle_raft::storage::member_key::MemberKey;
use coracle_raft::types::{Fingerprint, Member};
use coracle_raft::{EmptyNode, MemberError, Node, Options};
use futures::future::select_all;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::members::{stopped, told, write};
use crate::node::{Cluster, program, put, soon};

/// Twice the time for which empty members must see each other before they bootstrap.
const LONG_ENOUGH: Duration = Duration::from_secs(3);

fn empty(cluster: &Cluster, n: usize) -> EmptyNode {
    EmptyNode::new(cluster.options(n), false).unwrap()
}

fn directory(cluster: &Cluster, n: usize) -> Fingerprint {
    (&MemberKey::read_or_generate(cluster.data[n].path()).unwrap().public()).into()
}

/// Returns the result of the first of these nodes that may bootstrap.
async fn first_to_bootstrap(nodes: &[EmptyNode]) -> Vec<Fingerprint> {
    select_all(nodes.iter().map(|node| Box::pin(node.wait_to_bootstrap()))).await.0.unwrap()
}

#[tokio::test]
async fn empty_nodes_bootstrap_only_when_every_initial_member_responds() {
    let cluster = Cluster::start_some(3, 0).await;
    let nodes = [0, 1, 2].map(|n| empty(&cluster, n));
    let majority = timeout(LONG_ENOUGH, first_to_bootstrap(&nodes[..2])).await;
    assert!(majority.is_err(), "the silent member may have data");
    let directories = timeout(Duration::from_mins(1), first_to_bootstrap(&nodes)).await.unwrap();
    assert_eq!(directories.len(), 3);
}

#[tokio::test]
async fn only_the_original_directory_of_an_initial_member_bootstraps_late() {
    let mut cluster = Cluster::start_some(3, 0).await;
    let original = empty(&cluster, 2);
    let initial_directories: Vec<_> = (0..3).map(|n| directory(&cluster, n)).collect();
    for n in 0..2 {
        let options = Options { initial_directories: initial_directories.clone(), ..cluster.options(n) };
        cluster.nodes[n] = Some(Node::start(options, program).await.unwrap());
    }
    cluster.node(0).propose(&put("a", "1"), soon()).await.unwrap();
    let listed = timeout(Duration::from_mins(1), original.wait_to_bootstrap()).await.unwrap();
    assert_eq!(listed.unwrap(), initial_directories);

    cluster.data[2] = TempDir::new().unwrap();
    let wiped = empty(&cluster, 2);
    assert!(timeout(LONG_ENOUGH, wiped.wait_to_bootstrap()).await.is_err());
    cluster.stop_all().await;
}

#[tokio::test]
async fn an_empty_node_replaces_a_member_only_if_it_asks_to() {
    let mut cluster = Cluster::start(3).await;
    told(cluster.node(0), &[1, 2, 3]).await;
    cluster.stop(2).await;
    write(cluster.node(0), "a").await;
    cluster.data[2] = TempDir::new().unwrap();
    for replaces in [false, true] {
        let node = EmptyNode::new(cluster.options(2), replaces).unwrap();
        let key = MemberKey::read_or_generate(cluster.data[2].path()).unwrap().public();
        let member = Member { key: Some(key), ..cluster.members[2].clone() };
        let mut removed = None;
        let added = tokio::select! {
            biased;
            result = node.wait_to_bootstrap() => panic!("the cluster exists: {result:?}"),
            added = cluster.node(0).add_or_replace(member, |id| removed = Some(id), soon()) => added,
        };
        assert_eq!(added.err(), (!replaces).then_some(MemberError::Replaced(3)));
        assert_eq!(removed, replaces.then_some(3));
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_rejected_directory_stays_rejected_while_no_peer_runs() {
    let mut cluster = Cluster::start(3).await;
    told(cluster.node(0), &[1, 2, 3]).await;
    cluster.stop(2).await;
    cluster.data[2] = TempDir::new().unwrap();
    cluster.restart(2).await;
    stopped(cluster.node(2)).await;
    let rejection = cluster.node(2).rejection();
    assert!(rejection.is_some());
    cluster.stop_all().await;

    cluster.restart(2).await;
    assert_eq!(cluster.node(2).rejection(), rejection);
    cluster.stop_all().await;
}
