use super::*;
use crate::fixture::Cluster;

#[test]
fn joint_config_needs_a_majority_of_each_set() {
    let old = BTreeSet::from([1, 2, 3]);
    let new = BTreeSet::from([3, 4, 5, 6]);
    let is_quorum = |voters: &[&BTreeSet<NodeId>], these: &[NodeId]| {
        let voters: Vec<_> = voters.iter().map(|set| (*set).clone()).collect();
        super::is_quorum(&voters, &these.iter().copied().collect())
    };
    assert!(is_quorum(&[&old], &[1, 3]));
    assert!(!is_quorum(&[&old], &[1, 4, 5]), "non-voters do not count");
    assert!(!is_quorum(&[&new], &[3, 4]), "half is not a majority");
    assert!(!is_quorum(&[&old, &new], &[1, 2, 3]));
    assert!(!is_quorum(&[&old, &new], &[3, 4, 5]));
    assert!(is_quorum(&[&old, &new], &[1, 3, 4, 5]));
    assert!(is_quorum(&[&BTreeSet::from([1])], &[1]));
}

#[test]
fn a_new_leader_reads_at_the_end_of_its_log_until_it_has_committed_an_entry() {
    let id = |term, index| LogId::new(CommittedLeaderId::new(term), index);
    assert_eq!(read_index(3, Some(&id(3, 8)), Some(&id(3, 9))), Some(8));
    assert_eq!(read_index(3, Some(&id(2, 5)), Some(&id(3, 9))), Some(9));
    assert_eq!(read_index(3, Some(&id(2, 5)), Some(&id(2, 8))), None);
}

#[tokio::test]
async fn only_a_follower_in_the_leaders_term_confirms_a_read_by_its_request() {
    let cluster = Cluster::start(3).await;
    let leader = &cluster.nodes[0];
    let follower = cluster.nodes[1].id;
    let term = leader.voted_term();
    assert!(leader.read_index_confirmed_by(follower, term).await.is_some());
    assert_eq!(leader.read_index_confirmed_by(follower, term + 1).await, None);
    assert_eq!(leader.read_index_confirmed_by(99, term).await, None, "not a voter");
    cluster.stop().await;
}

#[tokio::test]
async fn a_voter_with_a_conflicting_log_does_not_confirm_the_leader() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let vote = node.wal.stamp().vote.unwrap();
    let term = vote.leader_id.term;
    let agrees = |committed, leader| node.agrees_with(VoterLog { committed, leader: Some(leader) }, vote);
    assert!(agrees((term, 1), node.id).await);
    assert!(!agrees((term, 1), node.id + 1).await, "another leader in the same term");
    assert!(!agrees((term - 1, 1000), node.id).await, "a committed entry that this leader lacks");
    cluster.stop().await;
}
