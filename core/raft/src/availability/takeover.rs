//! Elects the successor of a leader that has resigned. The followers agree on a candidate among themselves, because the
//! leader's links may be slow.
//!
//! On such links, log entries keep arriving long after the resignation. They would outdate the candidate's log and renew
//! the leader's lease, so the followers ignore them for a while. To Raft, that is the same as lost messages.

use futures::future::{join, join_all};
use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use super::rehearsal::TRANSFER_TIME;
use crate::messages::progress::Resignation;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::inner::NodeInner;
use crate::state::raft_state;
use crate::types::{NodeId, Vote};

impl NodeInner {
    /// Stops following the leader, and makes the successor with the longest log campaign. Returns the term and the index
    /// of this node's last log entry, if it may lead.
    pub async fn on_resignation(&self, resignation: Resignation) -> Option<(u64, u64)> {
        let Resignation { term, successors } = resignation;
        let Some(vote) = self.vote_for_leader_of(term) else { return self.log_end_as_candidate().await };
        self.peer_tracker.record_resignation(vote);
        let others =
            successors.iter().filter(|id| **id != self.id).map(|id| self.pass_on_resignation(*id, term));
        let (own, others) = join(self.log_end_as_candidate(), join_all(others)).await;
        if successors.contains(&self.id) {
            let (_, candidate) = others.into_iter().flatten().chain(own.map(|it| (it, self.id))).max()?;
            // openraft ignores the request if the vote has changed.
            let request = TransferLeaderRequest::new(vote, candidate, None);
            if candidate == self.id {
                let _ = self.raft.handle_transfer_leader(request).await;
            } else {
                self.peers.request_campaign(&request);
            }
        }
        own
    }

    /// Returns the end of the peer's log, and the peer.
    async fn pass_on_resignation(&self, peer: NodeId, term: u64) -> Option<((u64, u64), NodeId)> {
        let notice = PeerRequest::Query(PeerQuery::Resigned(Resignation { term, successors: Vec::new() }));
        let deadline = Instant::now() + self.timing.with_round_trips(TRANSFER_TIME, 1);
        match self.call_peer(peer, &notice, deadline).await {
            Ok(PeerResponse::LogEnd(log_end)) => Some((log_end?, peer)),
            _ => None,
        }
    }

    /// Asks Raft's task, so that the entries in its queue are included.
    async fn log_end_as_candidate(&self) -> Option<(u64, u64)> {
        let last = raft_state::read(&self.raft, |state| state.log_ids.last().copied()).await.ok()??;
        self.may_lead().then_some((last.leader_id.term, last.index))
    }

    /// Returns this node's vote if it follows the leader of `term`.
    pub(super) fn vote_for_leader_of(&self, term: u64) -> Option<Vote> {
        self.wal.stamp().vote.filter(|vote| vote.committed && vote.leader_id.term == term)
    }
}
