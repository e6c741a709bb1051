use std::collections::{BTreeMap, BTreeSet};

use coracle_test_support::wait;

use super::*;
use crate::fixture::Cluster;
use crate::types::{CommittedLeaderId, EntryPayload, LogId, Membership, Vote};

#[tokio::test]
async fn the_leader_completes_an_interrupted_membership_change() {
    let cluster = Cluster::start(3).await;
    let leader = &cluster.nodes[0];
    let membership = || leader.raft.metrics().borrow_watched().membership_config.membership().clone();
    let nodes: BTreeMap<_, _> = membership().nodes().map(|(id, member)| (*id, member.clone())).collect();
    let remaining = BTreeSet::from([leader.id, cluster.nodes[1].id]);
    let joint = Membership::new(vec![BTreeSet::from([1, 2, 3]), remaining.clone()], nodes).unwrap();

    // Only the first step of a removal, as a leader that has crashed leaves it behind.
    let turn = leader.membership_lock.lock().await;
    leader.raft.append_membership(joint, EntryPayload::Blank, []).await.unwrap();
    wait::until("the membership is joint", async || membership().get_joint_config().len() == 2).await;
    drop(turn);
    wait::until("the second step is written", async || {
        *membership().get_joint_config() == [remaining.clone()]
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_stops_for_a_leader_that_contradicts_its_committed_entries() {
    for is_same_term in [false, true] {
        let cluster = Cluster::start(1).await;
        let node = &cluster.nodes[0];
        let log = node.committed_log();
        let committed = log.last().unwrap();
        let next_term = committed.leader_id.term + 1;
        let entry = |index| [LogId::new(CommittedLeaderId::new(next_term), index)];
        let successor = Vote::new_committed(next_term, 2);
        assert_eq!(log.check_leader(&successor, entry(committed.index + 1)), Ok(()));

        let verdict = if is_same_term {
            log.check_leader(&Vote::new_committed(committed.leader_id.term, 2), [])
        } else {
            log.check_leader(&successor, entry(committed.index))
        };
        assert!(verdict.is_err(), "is_same_term={is_same_term}");
        assert_eq!(node.shared.rejection(), Some(RejectionKind::Conflicting));
        cluster.stop().await;
    }
}
