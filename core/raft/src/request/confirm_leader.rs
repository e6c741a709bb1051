//! Confirms that this node is still the leader, and determines the log index that a linearizable read must wait for.
//!
//! The leader reads its own state, then queries the other voters for the highest term in which they have voted. If a
//! quorum reports no term above the leader's, the index is valid for all reads that began before the round:
//!
//! - A successor needs the votes of a quorum, and any two quorums share a voter. That voter had not voted for the
//!   successor when it responded, so no successor had served a client when the round began. (During a membership
//!   change, a quorum of both voter sets is required. Sets that do not overlap with these take effect only later.)
//! - Writes that earlier leaders acknowledged precede the first entry of this term, and are committed with it. Writes
//!   that this leader acknowledged are committed.
//!
//! A voter responds with the vote in its log, and grants no vote before its log has it.
//!
//! A follower sends its own term with its request for the read index. It reads that term after its reads began, so the
//! term counts as its response in a round. If the two nodes are a quorum, as with three voters, no round is needed.
//!
//! A voter whose committed entries contradict the leader's log does not count, and serves no reads (see
//! `state::committed_log`).
//!
//! openraft's own round proves nothing here. It counts every successful response in an append stream, including
//! responses to much older requests and those that `transport::raft` synthesizes for one-way commit notifications.
//! openraft's quorum timestamp has the same weakness, so it is only an estimate.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use coracle_store::InjectedBug;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::vote::RaftLeaderId;
use openraft::{RaftState, ServerState};
use tokio::time::{Instant, timeout_at};

use crate::errors::Unavailable;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse, VoterLog};
use crate::state::committed_log::contradicts;
use crate::state::inner::NodeInner;
use crate::state::raft_state;
use crate::types::{CommittedLeaderId, LogId, NodeId, RaftTypes, StoredMembership, Vote};

/// This node's leadership state at the start of a round.
struct Leadership {
    vote: Vote,
    /// The log index that must be applied before a read is served.
    index: u64,
    membership: Arc<StoredMembership>,
}

impl Leadership {
    /// Returns `None` if this node is not the leader.
    fn from_state(state: &RaftState<RaftTypes>) -> Option<Self> {
        let vote = *state.vote_ref();
        let index = read_index(vote.leader_id.term, state.cluster_committed(), state.log_ids.last())?;
        let leads = state.server_state == ServerState::Leader && vote.committed;
        leads.then(|| Self { vote, index, membership: state.membership_state.effective().clone() })
    }
}

/// Returns the log index that reads must wait for, on the leader of `term` whose log ends with `last`.
fn read_index(term: u64, committed: Option<&LogId>, last: Option<&LogId>) -> Option<u64> {
    let of_this_term = |id: &&LogId| id.leader_id.term == term;
    // A new leader keeps its predecessor's commit index, which may be behind, until its first entry is synced or a
    // follower acknowledges an append. With stalled disks, that takes longer than `settings::on_elected` delays reads.
    match committed.filter(|id| of_this_term(id) || InjectedBug::ReadAtOldTermCommit.is_on()) {
        Some(committed) => Some(committed.index),
        // It is not yet known which entries of earlier terms are committed, so assume that all are.
        None => Some(last.filter(of_this_term)?.index),
    }
}

impl NodeInner {
    /// Runs one read-index round on behalf of all waiting reads.
    pub async fn fetch_read_index(&self) -> Result<u64, Unavailable> {
        let leader = self.known_leader().ok_or(Unavailable::NoLeader)?;
        if leader == self.id {
            return self.confirm_leadership().await;
        }

        // The leader may have to finish one quorum round and then run another.
        let timeout = self.timing.read_round_timeout();
        let rounds = 2 * self.peers.round_trip(leader).unwrap_or_default();
        let deadline = Instant::now() + timeout + rounds.min(timeout);

        let term = self.voted_term();
        let earlier = self.committed_log().last().filter(|id| id.leader_id.term != term);
        let query = if earlier.is_none() { PeerQuery::ReadIndexWithTerm(term) } else { PeerQuery::ReadIndex };

        match self.call_peer(leader, &PeerRequest::Query(query), deadline).await {
            Ok(PeerResponse::ReadIndex(index)) => {
                // The entry at a read index is of the leader's own term.
                let entry = LogId::new(CommittedLeaderId::new(term), index);
                if earlier.is_some_and(|own| contradicts(own, entry)) {
                    Err(Unavailable::NoLeader)
                } else {
                    Ok(index)
                }
            }
            Ok(PeerResponse::Failed(failure)) => Err(match failure.into() {
                Unavailable::Overloaded => Unavailable::Overloaded,
                _ => Unavailable::NoLeader,
            }),
            // A read has no effect that could be unknown.
            _ => Err(Unavailable::NoLeader),
        }
    }

    /// Runs one quorum round on the leader for all waiting reads. Returns the log index that they must wait for.
    pub async fn confirm_leadership(&self) -> Result<u64, Unavailable> {
        let deadline = Instant::now() + self.timing.read_round_timeout();
        timeout_at(deadline, pin!(self.run_quorum_round(deadline)))
            .await
            .ok()
            .flatten()
            .ok_or(Unavailable::NoLeader)
    }

    /// Returns the read index for a follower whose latest vote is in `term`, if that proves that this node leads.
    pub async fn read_index_confirmed_by(&self, follower: NodeId, term: u64) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        let Leadership { vote, index, membership } =
            raft_state::read(&self.raft, Leadership::from_state).await.ok()??;
        let agree = BTreeSet::from([self.id, follower]);
        (term == vote.leader_id.term && is_quorum(membership.get_joint_config(), &agree)).then_some(index)
    }

    async fn run_quorum_round(&self, deadline: Instant) -> Option<u64> {
        let Leadership { vote, index, membership } =
            raft_state::read(&self.raft, Leadership::from_state).await.ok()??;

        let voters = membership.get_joint_config();
        let mut agree = BTreeSet::new();
        agree.insert(self.id);
        if is_quorum(voters, &agree) {
            return Some(index);
        }

        let others: BTreeSet<NodeId> = voters.iter().flatten().copied().filter(|it| *it != self.id).collect();
        let mut responses: FuturesUnordered<_> = others
            .into_iter()
            .map(|voter| async move { (voter, self.newest_term(voter, vote, deadline).await) })
            .collect();

        while !is_quorum(voters, &agree) {
            match responses.next().await? {
                (_, Some(term)) if term > vote.leader_id.term => return None,
                (voter, Some(_)) => drop(agree.insert(voter)),
                (_, None) => {}
            }
        }
        Some(index)
    }

    /// Returns the highest term in which another voter has voted, read after this call began. Returns `None` if
    /// the voter does not respond or does not count.
    async fn newest_term(&self, voter: NodeId, vote: Vote, deadline: Instant) -> Option<u64> {
        match self.call_peer(voter, &PeerRequest::Query(PeerQuery::VotedTerm), deadline).await {
            Ok(PeerResponse::VotedTerm(term, Some(log))) if term <= vote.leader_id.term => {
                self.agrees_with(log, vote).await.then_some(term)
            }
            Ok(PeerResponse::VotedTerm(term, _)) => Some(term),
            _ => None,
        }
    }

    /// Returns whether the log of this leader can contain the entries that a voter has committed.
    async fn agrees_with(&self, VoterLog { committed: (term, index), leader }: VoterLog, vote: Vote) -> bool {
        if term == vote.leader_id.term {
            return leader.is_none_or(|leader| leader == self.id) || InjectedBug::ForkedLogIgnored.is_on();
        }
        let theirs = LogId::new(CommittedLeaderId::new(term), index);
        let nearest = raft_state::read(&self.raft, move |state| {
            let ids = &state.log_ids;
            [ids.get(theirs.index), ids.purged().copied(), ids.last().copied()]
        });
        nearest.await.is_ok_and(|ids| !ids.into_iter().flatten().any(|own| contradicts(own, theirs)))
    }

    /// Builds this node's response in a quorum round.
    pub fn report_voted_term(&self) -> PeerResponse {
        let committed = self.committed_log().last();
        let vote = self.wal.stamp().vote;
        let leader = vote.filter(|vote| vote.committed).map(|vote| *vote.leader_id.node_id());
        let log = committed.map(|id| VoterLog { committed: (id.leader_id.term, id.index), leader });
        PeerResponse::VotedTerm(vote.map_or(0, |vote| vote.leader_id.term), log)
    }

    /// Returns the highest term in which this node has voted.
    fn voted_term(&self) -> u64 {
        self.wal.stamp().vote.map_or(0, |vote| vote.leader_id.term)
    }
}

/// Returns whether `these` contains a majority of each voter set.
pub fn is_quorum(voters: &[BTreeSet<NodeId>], these: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|set| 2 * set.intersection(these).count() > set.len())
}

#[cfg(test)]
mod tests;
