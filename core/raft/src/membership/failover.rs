//! Starts an election as soon as a quorum sees that the leader's process has exited
//! (`docs/internals/design/replication.md`).
//!
//! Of those voters, the one with the longest log acts as if the leader had transferred leadership to it. The others then vote
//! without waiting for the leader's lease. It is an ordinary Raft election, so wrong evidence cannot affect safety.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coracle_store::InjectedBug;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::RaftLeaderId;
use tokio::time::{Instant, sleep, timeout};

use crate::availability::campaign::RESIGNATION_MEMORY;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::request::confirm_leader::is_quorum;
use crate::state::inner::NodeInner;
use crate::state::raft_state;
use crate::types::NodeId;

/// The pause after each attempt. A process closes its sockets one at a time, and each follower notices at another moment.
const PAUSES_MILLIS: [u64; 7] = [2, 5, 10, 20, 50, 100, 200];
/// How long a voter may take to respond, apart from the network. A voter that hangs delays the election by this much.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Watches each leader's connections until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let mut changes = node.shared.leader_changes();
    loop {
        changes.mark_unchanged();
        let leader = node.shared.leader().filter(|leader| *leader != node.id);
        tokio::select! {
            biased;
            result = changes.changed() => if result.is_err() { return },
            () = watch(&node, leader) => {}
        }
    }
}

async fn watch(node: &NodeInner, leader: Option<NodeId>) {
    let Some(leader) = leader else { return std::future::pending().await };
    // The response shows whether a proxy is in between.
    node.peers.ping(leader, true);
    node.peers.disconnected(leader).await;
    for pause in PAUSES_MILLIS {
        node.campaign_if_leader_exited().await;
        sleep(Duration::from_millis(pause)).await;
    }
}

impl NodeInner {
    async fn campaign_if_leader_exited(&self) {
        let server = self.raft.server_metrics().borrow_watched().clone();
        let vote = server.vote;
        let term = server.vote.leader_id.term;
        let membership = &server.membership_config;
        let has_resigned = self.availability.resigned_within(self.timing.scale(RESIGNATION_MEMORY)).is_some();
        if has_resigned || !membership.voter_ids().any(|id| id == self.id) {
            return;
        }

        let Some(own) = self.log_end_if_leader_exited(term).await else { return };
        let ask = |voter| async move {
            let network = 2 * self.peers.round_trip(voter).unwrap_or_default();
            let deadline = Instant::now() + self.timing.with_round_trips(RESPONSE_TIMEOUT + network, 1);
            match self.call_peer(voter, &PeerRequest::Query(PeerQuery::LeaderExited(term)), deadline).await {
                Ok(PeerResponse::LogEnd(log_end)) => Some((voter, log_end?)),
                _ => None,
            }
        };

        let others = membership.voter_ids().filter(|id| *id != self.id && id != vote.leader_id.node_id());
        let witnesses: BTreeMap<_, _> =
            join_all(others.map(ask)).await.into_iter().flatten().chain([(self.id, own)]).collect();

        if choose_candidate(membership.get_joint_config(), &witnesses) == Some(self.id) {
            tracing::info!(
                leader = vote.leader_id.node_id(),
                "the leader's process has exited; starting an election"
            );
            // openraft ignores this if the vote has changed. If the election fails, the election timeout applies.
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, self.id, None)).await;
        }
    }

    /// Returns the term and the index of the last log entry, if this node follows the leader of `term`, and sees that its
    /// process has exited.
    pub async fn log_end_if_leader_exited(&self, term: u64) -> Option<(u64, u64)> {
        let leader = self.known_leader()?;
        if !timeout(self.timing.election_timeout, self.peers.has_exited(leader)).await.ok()? {
            return None;
        }
        let state = raft_state::read(&self.raft, |state| (*state.vote_ref(), state.log_ids.last().copied()));
        let (vote, last) = state.await.ok()?;
        let follows = vote.committed && vote.leader_id.term == term && *vote.leader_id.node_id() == leader;
        last.filter(|_| follows).map(|last| (last.leader_id.term, last.index))
    }
}

/// Returns the witness with the longest log, if the witnesses are a quorum. Each has the term and index of its last entry.
fn choose_candidate(voters: &[BTreeSet<NodeId>], witnesses: &BTreeMap<NodeId, (u64, u64)>) -> Option<NodeId> {
    let is_certain =
        is_quorum(voters, &witnesses.keys().copied().collect()) || InjectedBug::OneWitnessElects.is_on();
    let (id, _) = witnesses.iter().max_by_key(|(id, log_end)| (**log_end, **id))?;
    is_certain.then_some(*id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_log_campaigns_once_a_quorum_has_seen_the_exit() {
        let three = [BTreeSet::from([1, 2, 3])];
        let five = [BTreeSet::from([1, 2, 3, 4, 5])];
        assert_eq!(choose_candidate(&three, &[(2, (1, 9))].into()), None);
        assert_eq!(choose_candidate(&five, &[(2, (1, 9)), (3, (1, 9))].into()), None);
        assert_eq!(choose_candidate(&three, &[(2, (1, 9)), (3, (1, 9))].into()), Some(3));
        assert_eq!(choose_candidate(&three, &[(2, (2, 5)), (3, (1, 9))].into()), Some(2));
    }
}
