//! Tests the leader's tasks: the time that counts against sessions, raising the feature level, and purging the log.

use std::time::Duration;

use coracle_raft::{Node, Options, Outage};
use coracle_store::{FeatureLevel, Millis, SessionId, Store};
use coracle_test_support::wait;
use tokio::time::sleep;

use crate::node::{Cluster, open, program, put, soon};

#[tokio::test]
async fn no_session_expires_while_the_leader_has_no_majority() {
    let mut cluster = Cluster::start(2).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader).clone();
    node.propose(&open(7, 3000), soon()).await.unwrap();
    node.renew(SessionId(7), soon()).await.unwrap();
    cluster.stop(1 - leader).await;
    // The outage must last longer than the TTL.
    sleep(Duration::from_secs(4)).await;
    wait::until("the node reports the outage", async || node.outage() == Some(Outage::NoMajority)).await;

    cluster.restart(1 - leader).await;
    wait::until("the node serves again", async || node.outage().is_none()).await;
    // Time for an expiry that the outage has made due.
    sleep(Duration::from_millis(500)).await;
    node.propose(&put("a", "1"), soon()).await.unwrap();
    assert_eq!(node.renew(SessionId(7), soon()).await, Ok(Duration::from_secs(3)));
    cluster.stop_all().await;
}

#[tokio::test]
async fn changing_leaders_do_not_restart_the_ttl_of_a_session() {
    let mut cluster = Cluster::start(2).await;
    let first = cluster.leader().await;
    let second = cluster.node(1 - first).id();
    let node = cluster.node(first).clone();
    node.propose(&open(7, 600_000), soon()).await.unwrap();
    node.transfer_leadership(second, soon()).await.unwrap();
    wait::until("the log counts the TTL down", async || {
        let term = node.status().term;
        let left = node.read(|store| store.remaining_ttl_after(term, store.session(SessionId(7))?));
        left.is_some_and(|left| left <= Millis(598_500))
    })
    .await;

    node.transfer_leadership(node.id(), soon()).await.unwrap();
    node.propose(&put("a", "1"), soon()).await.unwrap();
    let left = node.remaining_ttls(&[SessionId(7)], soon()).await[0].unwrap();
    assert!(left <= Duration::from_secs(599), "{left:?}");
    cluster.stop_all().await;
}

#[tokio::test]
async fn the_feature_level_does_not_rise_while_a_member_is_unreachable() {
    let mut cluster = Cluster::start_some(3, 0).await;
    for n in 0..2 {
        let options = Options { holds_feature_level: true, ..cluster.options(n) };
        cluster.nodes[n] = Some(Node::start(options, program).await.unwrap());
    }
    cluster.node(0).propose(&put("a", "1"), soon()).await.unwrap();
    let held = cluster.node(0).read(Store::level);
    assert_eq!(held, FeatureLevel::OLDEST_SERVED);
    cluster.stop_all().await;

    cluster.restart(0).await;
    cluster.restart(1).await;
    // A new leader tries to raise the level before its first write.
    cluster.node(0).propose(&put("a", "2"), soon()).await.unwrap();
    assert_eq!(cluster.node(0).read(Store::level), held);
    cluster.restart(2).await;
    wait::until("the level rises", async || cluster.node(0).read(Store::level) == FeatureLevel::NEWEST).await;
    cluster.stop_all().await;
}

/// A restart replays the entries after the checkpoint, including those that were applied while it was written.
#[tokio::test]
async fn the_log_is_never_purged_past_the_checkpoint() {
    let mut cluster = Cluster::start_some(1, 0).await;
    let options = Options { keep_entries: 0, checkpoint_bytes: 1, ..cluster.options(0) };
    let node = Node::start(options, program).await.unwrap();
    cluster.nodes[0] = Some(node.clone());
    let deadline = soon();
    let mut purges = 0;
    let mut purged_index = 0;
    while purges < 5 {
        node.propose(&put("a", "1"), deadline).await.unwrap();
        let status = node.status();
        assert!(status.purged <= status.checkpointed, "{} > {}", status.purged, status.checkpointed);
        purges += u32::from(std::mem::replace(&mut purged_index, status.purged) < status.purged);
    }
    cluster.stop_all().await;
}
