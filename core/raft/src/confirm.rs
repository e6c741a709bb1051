//! Proof that this node still leads, and the log index that a read has to see.
//!
//! The leader looks at its own state, then asks the other voters for the newest term that they have voted in. A quorum
//! that knows of none above its own is proof for everything that began before the round:
//!
//! - A successor needs the votes of a quorum, and two quorums share a voter. That one had not voted for the successor when
//!   it answered here, so nobody had been answered by a successor when the round began. (While the voters change, a
//!   quorum of both sets is asked; sets that have none of these in common come into force later.)
//! - What former leaders have acknowledged lies below the first entry of this term, and is committed with it; what this
//!   one has acknowledged is committed.
//!
//! A voter answers from the vote that its log holds, and votes for nobody before the log has the vote.
//!
//! openraft's own round is no proof: it counts each good answer in a stream of appends, also one to what was sent long
//! before and one that nobody gave (`network::raft` only tells what is committed). So does its clock of the quorum, which
//! says how things probably are.

use std::collections::BTreeSet;
use std::sync::Arc;

use coracle_store::Flaw;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftState, ServerState};
use tokio::time::{Instant, timeout};

use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::node::Circumstance;
use crate::types::{LogId, NodeId, StoredMembership, Types, Vote};

/// The lead as this node knew it when a round began.
struct Lead {
    vote: Vote,
    /// What a read has to see applied.
    index: u64,
    membership: Arc<StoredMembership>,
}

impl Lead {
    /// `None` if this node does not lead.
    fn of(state: &RaftState<Types>) -> Option<Self> {
        let vote = *state.vote_ref();
        let of_this_term = |id: &&LogId| id.leader_id.term == vote.leader_id.term;
        // A new leader keeps its predecessor's commit index, which may be behind, until its first entry is synced or a
        // follower acknowledges an append. With stalled disks, that takes longer than `settings::first` holds reads back.
        let committed =
            state.cluster_committed().filter(|id| of_this_term(id) || Flaw::ReadAtOldTermCommit.is_on());
        let index = match committed {
            Some(committed) => committed.index,
            // Nobody knows yet which entries of former terms are committed: they all may be.
            None => state.log_ids.last().filter(of_this_term)?.index,
        };
        let leads = state.server_state == ServerState::Leader && vote.committed;
        leads.then(|| Self { vote, index, membership: state.membership_state.effective().clone() })
    }
}

impl Inner {
    /// One round, of the leader, for everybody who waits: the log index that they have to see applied.
    pub async fn confirm(&self) -> Result<u64, Circumstance> {
        timeout(self.timing.read_round_timeout(), self.prove())
            .await
            .ok()
            .flatten()
            .ok_or(Circumstance::NoLeader)
    }

    async fn prove(&self) -> Option<u64> {
        let Lead { vote, index, membership } = self.raft.with_raft_state(Lead::of).await.ok()??;
        let deadline = Instant::now() + self.timing.read_round_timeout();
        let mut agree = BTreeSet::from([self.id]);
        let others = membership.voter_ids().filter(|voter| *voter != self.id);
        let mut answers: FuturesUnordered<_> = others
            .map(|voter| async move { (voter, self.newest_term(voter, vote, deadline).await) })
            .collect();
        while !is_quorum(membership.get_joint_config(), &agree) {
            match answers.next().await? {
                (_, Some(term)) if term > vote.leader_id.term => return None,
                (voter, Some(_)) => drop(agree.insert(voter)),
                (_, None) => {}
            }
        }
        Some(index)
    }

    /// Whether enough voters answer to elect a leader.
    pub async fn reaches_majority(&self) -> bool {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let question = &Request::Ask(Ask::Voted);
        let deadline = Instant::now() + self.timing.read_round_timeout();
        let mut reached = BTreeSet::from([self.id]);
        let others = membership.voter_ids().filter(|voter| *voter != self.id);
        let mut answers: FuturesUnordered<_> =
            others.map(|voter| async move { (voter, self.ask(voter, question, deadline).await) }).collect();
        while !is_quorum(membership.get_joint_config(), &reached) {
            let Some((voter, answer)) = answers.next().await else { return false };
            // An older build does not know the question, and says so.
            if matches!(answer, Ok(Answer::Voted(_) | Answer::Failed(Failure::Unknown))) {
                reached.insert(voter);
            }
        }
        true
    }

    /// The newest term that another voter has voted in, as of after this call.
    async fn newest_term(&self, voter: NodeId, vote: Vote, deadline: Instant) -> Option<u64> {
        match self.ask(voter, &Request::Ask(Ask::Voted), deadline).await {
            Ok(Answer::Voted(term)) => Some(term),
            // An older build does not know the question, but what an append is.
            Ok(Answer::Failed(Failure::Unknown)) => self.peers.newest_term(voter, vote, deadline).await,
            _ => None,
        }
    }

    /// The newest term that this node has voted in.
    pub fn voted(&self) -> u64 {
        self.wal.stamp().vote.map_or(0, |vote| vote.leader_id.term)
    }
}

/// Are these a majority of each set of voters?
fn is_quorum(voters: &[BTreeSet<NodeId>], these: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|set| 2 * set.intersection(these).count() > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_sets_of_voters_need_a_majority_of_each() {
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5, 6]));
        let is_quorum = |voters: &[&BTreeSet<NodeId>], these: &[NodeId]| {
            let voters: Vec<_> = voters.iter().map(|set| (*set).clone()).collect();
            super::is_quorum(&voters, &these.iter().copied().collect())
        };
        assert!(is_quorum(&[&old], &[1, 3]));
        assert!(!is_quorum(&[&old], &[1, 4, 5]), "strangers do not count");
        assert!(!is_quorum(&[&new], &[3, 4]), "half is no majority");
        assert!(!is_quorum(&[&old, &new], &[1, 2, 3]));
        assert!(!is_quorum(&[&old, &new], &[3, 4, 5]));
        assert!(is_quorum(&[&old, &new], &[1, 3, 4, 5]));
        assert!(is_quorum(&[&BTreeSet::from([1])], &[1]));
    }
}
