//! Runs membership changes on the leader, one at a time. A change runs to completion even if its requester disconnects.
//!
//! A node is promoted only if it responds and has caught up, and a voter is removed only if the rest keep a quorum.
//! Both are checked at the time of the change. Voters change in two steps (joint consensus, then the new set), and any
//! leader completes an interrupted change: see `finish_joint_consensus`.
//!
//! openraft would add or remove one voter in a single step. A member would then leave the list before its removal is
//! committed, and a retried removal could report a success that a new leader undoes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, InjectedBug, Principal};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant as _};
use tokio::time::{Instant, sleep, timeout_at};

use super::is_loopback;
use crate::errors::{MemberError, Unavailable};
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::state::raft_state;
use crate::status::MemberStatus;
use crate::types::{EntryPayload, MAX_INITIAL_MEMBERS, Member, Membership, NodeId, Payload, RaftTypes};

/// A member that lags by at most this many entries counts as caught up.
pub const MAX_LAG_ENTRIES: u64 = 1000;
/// How long a member may take to respond to a probe. Longer than the dial backoff for a member that was down.
const PROBE_TIMEOUT: Duration = Duration::from_millis(800);
/// How long a change waits for a responsive member to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The longest pause between two attempts to write a change.
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// How long one attempt to finish an interrupted change waits for its first step to commit.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the leader checks for an interrupted membership change.
const TICK: Duration = Duration::from_millis(200);

type MembershipEdit = ChangeMembers<NodeId, Member>;
type RaftWriteError = RaftError<RaftTypes, ClientWriteError<RaftTypes>>;

impl NodeInner {
    /// Changes the membership on the leader. It runs in its own task, so dropping the future does not cancel it.
    pub async fn change_members_on_leader(
        self: &Arc<Self>,
        query: PeerQuery,
        deadline: Instant,
    ) -> PeerResponse {
        let node = self.clone();
        let change = runtime::spawn(async move {
            let turn = timeout_at(deadline, node.membership_lock.lock()).await;
            let _turn = turn.map_err(|_| MemberError::Busy)?;
            match query {
                PeerQuery::AddLearner(member) => node.add_learner_on_leader(member, deadline).await,
                PeerQuery::Promote(id) => node.promote_on_leader(id, deadline).await,
                PeerQuery::Remove(id) => node.remove_on_leader(id, deadline).await,
                PeerQuery::Transfer(id) => node.transfer_on_leader(id, deadline).await,
                _ => Err(MemberError::Busy),
            }
        });

        let lost = |cause| Err(MemberError::Unavailable(cause));
        let result = match timeout_at(deadline, change).await {
            Ok(ended) => ended.unwrap_or_else(|_| lost(Unavailable::Lost)),
            Err(_) => lost(Unavailable::CommitTimeout),
        };
        result.map_or_else(PeerResponse::from, PeerResponse::Member)
    }

    /// Writes one membership change to the log. Until the deadline, it waits for an earlier one to commit.
    pub async fn write_members(&self, change: &MembershipEdit, deadline: Instant) -> Result<(), MemberError> {
        let mut pause = RETRY_INTERVAL;
        loop {
            match self.try_write_members(change).await {
                Err(MemberError::Busy) if Instant::now() + pause < deadline => sleep(pause).await,
                Err(MemberError::Busy) => {
                    self.warn_blocked("the previous change is not committed yet");
                    return Err(MemberError::Busy);
                }
                // Without a quorum, or during a leadership transfer. Callers retry at once, so pace them here.
                Err(error @ MemberError::Unavailable(Unavailable::NoLeader)) if self.is_leader() => {
                    if self.leader().is_none() {
                        self.warn_blocked("the leader has no quorum");
                    }
                    let mut leader = self.shared.leader_changes();
                    let _ = timeout_at(deadline.min(Instant::now() + BACKOFF_MAX), leader.changed()).await;
                    return Err(error);
                }
                ended => return ended,
            }

            pause = BACKOFF_MAX.min(2 * pause);
        }
    }

    /// openraft logs an error for each change that it rejects, so the two rejections that can last are checked here
    /// first.
    async fn try_write_members(&self, change: &MembershipEdit) -> Result<(), MemberError> {
        let state = raft_state::read(&self.raft, |state| {
            let effective = state.membership_state.effective();
            let committed = state.membership_state.committed();
            (effective.clone(), effective.log_id() != committed.log_id())
        });
        let (current, is_pending) = state.await.map_err(|_| MemberError::Unavailable(Unavailable::Lost))?;

        if !self.holds_lease() {
            return Err(MemberError::Unavailable(Unavailable::NoLeader));
        }
        if is_pending {
            return Err(MemberError::Busy);
        }

        if let Some(joint) = joint_step(current.membership(), change) {
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
            self.raft
                .append_membership(joint, EntryPayload::Blank, [unchanged])
                .await
                .map_err(to_member_error)?;
        }

        // A voter that is removed leaves the cluster. It is never demoted to a learner.
        self.raft.change_membership(change.clone(), false).await.map(drop).map_err(to_member_error)
    }

    /// Whether this node leads and a quorum has responded recently enough for openraft to accept a write.
    fn holds_lease(&self) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let lease = self.timing.election_timeout_max();
        metrics.state.is_leader()
            && (metrics.membership_config.voter_ids().all(|id| id == self.id)
                || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < lease))
    }

    fn warn_blocked(&self, reason: &'static str) {
        if let Some(repeated) = self.blocked_changes.due(reason) {
            tracing::warn!(
                reason,
                repeated,
                "a membership change cannot be committed: check that a majority of the voters is running and can write"
            );
        }
    }

    async fn add_learner_on_leader(&self, member: Member, deadline: Instant) -> Result<NodeId, MemberError> {
        let members = self.members();
        let same = |known: &&MemberStatus| {
            let known = &known.member;
            known.name == member.name
                || known.peer == member.peer
                || (known.key.is_some() && known.key == member.key)
        };
        if let Some(known) = members.iter().find(same) {
            return self.readmit(known, member, deadline).await;
        }

        if member.key.is_some()
            && !is_loopback(&member.peer)
            && let Some(hidden) = members.iter().find(|known| is_loopback(&known.member.peer))
        {
            return Err(MemberError::Loopback(hidden.id));
        }

        // Append a no-op to reserve a log index, from which a node ID is derived that is never reused.
        let ticket = Command {
            principal: Principal("cluster".into()),
            idempotency: None,
            guards: Vec::new(),
            action: Action::Noop,
        };
        let payload = Payload { time: self.shared.clock.stamp(), command: ticket.encode().into() };
        let written = self.raft.client_write(payload).await.map_err(to_member_error)?;

        let id = MAX_INITIAL_MEMBERS + written.log_id.index;
        self.write_members(&ChangeMembers::AddNodes(BTreeMap::from([(id, member)])), deadline).await?;
        Ok(id)
    }

    /// Handles a request to add a member that matches an existing one. It gets the existing ID if that member was
    /// added in advance and has never connected, or if it has the same key. Two nodes with different keys never share
    /// an ID.
    async fn readmit(
        &self,
        known: &MemberStatus,
        member: Member,
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let old = &known.member;
        let id = known.id;
        let is_same = old.key.is_some() && old.key == member.key;
        let is_unused = old.key.is_none()
            && !known.voter
            && known.matched.is_none()
            && !self.peer_tracker.has_acknowledged(id);
        let is_meant = old.name == member.name || (old.is_reserved() && old.peer == member.peer);
        if !is_same && (member.key.is_none() || !is_unused || !is_meant) {
            let was_here = member.key.is_some() && old.name == member.name;
            return Err(if was_here { MemberError::Replaced(id) } else { MemberError::Exists(id) });
        }

        // A node that repeats its request must still learn how it was meant to join.
        let member = Member { joins_as_learner: old.joins_as_learner, ..member };
        if *old != member {
            self.write_members(&ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), deadline).await?;
        }
        Ok(id)
    }

    async fn promote_on_leader(&self, id: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if self.member(id)?.voter {
            return Ok(id);
        }
        self.await_caught_up(id, deadline).await?;
        self.check_majority(&(&self.next_voters() | &BTreeSet::from([id]))).await?;
        self.write_members(&ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await?;
        Ok(id)
    }

    async fn remove_on_leader(&self, id: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if !self.member(id)?.voter {
            self.write_members(&ChangeMembers::RemoveNodes(BTreeSet::from([id])), deadline).await?;
            return Ok(id);
        }
        self.check_majority(&(&self.next_voters() - &BTreeSet::from([id]))).await?;
        if id == self.id {
            let next_leader = self.best_next_leader(|_| true).await.ok_or(MemberError::WouldLoseQuorum)?;
            self.transfer_and_wait(next_leader, deadline).await?;
            // The caller retries the removal on the new leader.
            return Err(MemberError::Unavailable(Unavailable::NoLeader));
        }
        self.write_members(&ChangeMembers::RemoveVoters(BTreeSet::from([id])), deadline).await?;
        Ok(id)
    }

    async fn transfer_on_leader(&self, to: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if !self.member(to)?.voter {
            return Err(MemberError::NoVoter(to));
        }
        if to != self.id {
            self.await_caught_up(to, deadline).await?;
            let timeout = self.timing.with_round_trips(CATCH_UP_TIMEOUT, 4);
            self.transfer_and_wait(to, deadline.min(Instant::now() + timeout)).await?;
        }
        Ok(to)
    }

    /// Transfers leadership to `to`, and waits until it is the leader.
    async fn transfer_and_wait(&self, to: NodeId, deadline: Instant) -> Result<(), MemberError> {
        let gone = |_| MemberError::Unavailable(Unavailable::NoLeader);
        self.raft.trigger().transfer_leader(to).await.map_err(gone)?;
        let mut changes = self.shared.leader_changes();
        loop {
            match self.shared.leader() {
                Some(leader) if leader == to => return Ok(()),
                // The target has failed in the meantime, and another voter won the election.
                Some(leader) if leader != self.id => return Err(MemberError::Silent(to)),
                _ => {}
            }
            let late = |_| MemberError::Unavailable(Unavailable::CommitTimeout);
            drop(timeout_at(deadline, changes.changed()).await.map_err(late)?);
        }
    }

    /// Transfers leadership to the responsive voter with the longest log. Returns `false` if there is no such voter,
    /// or if this node is not the leader.
    pub async fn hand_over_leadership(&self, deadline: Instant) -> Result<bool, MemberError> {
        self.hand_over_to(|_| true, deadline).await
    }

    /// Like [`Self::hand_over_leadership`], but only to a voter that is eligible.
    pub async fn hand_over_to(
        &self,
        is_eligible: impl Fn(NodeId) -> bool,
        deadline: Instant,
    ) -> Result<bool, MemberError> {
        if !self.is_leader() {
            return Ok(false);
        }
        match self.best_next_leader(is_eligible).await {
            Some(next_leader) => self.transfer_and_wait(next_leader, deadline).await.map(|()| true),
            None => Ok(false),
        }
    }

    async fn best_next_leader(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let others = self.members().into_iter().filter(|member| member.voter && member.id != self.id);
        let able = self.healthy_members(&others.map(|member| member.id).collect()).await;
        let heirs =
            self.members().into_iter().filter(|member| able.contains(&member.id) && is_eligible(member.id));
        heirs.max_by_key(|member| member.matched).map(|member| member.id)
    }

    fn member(&self, id: NodeId) -> Result<MemberStatus, MemberError> {
        self.members().into_iter().find(|member| member.id == id).ok_or(MemberError::Unknown(id))
    }

    /// Returns the voters that remain when a pending change is complete.
    fn next_voters(&self) -> BTreeSet<NodeId> {
        let current = self.raft.metrics().borrow_watched().membership_config.clone();
        current.membership().get_joint_config().last().cloned().unwrap_or_default()
    }

    async fn check_majority(&self, voters: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        let able = self.healthy_members(voters).await.len();
        if 2 * able > voters.len() { Ok(()) } else { Err(MemberError::WouldLoseQuorum) }
    }

    /// Returns those of the given members that respond now and have caught up.
    async fn healthy_members(&self, of: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let responses =
            join_all(of.iter().map(|id| async move { (*id, self.is_responsive(*id).await) })).await;
        let caught_up = |id: &NodeId| self.lag(*id).is_none();
        responses
            .into_iter()
            .filter(|(_, responses)| *responses)
            .map(|(id, _)| id)
            .filter(caught_up)
            .collect()
    }

    /// Probes a member. Any response counts.
    async fn is_responsive(&self, id: NodeId) -> bool {
        let deadline = Instant::now() + self.timing.with_round_trips(PROBE_TIMEOUT, 3);
        let mut answered = id == self.id;
        while !answered && Instant::now() < deadline {
            answered = match self.call_peer(id, &PeerRequest::Query(PeerQuery::FeatureLevel), deadline).await
            {
                // Not connected. The dial backoff may end in a moment.
                Ok(PeerResponse::Failed(PeerFailure::NotLeader)) | Err(Unavailable::Overloaded) => {
                    sleep(RETRY_INTERVAL).await;
                    false
                }
                Ok(_) => true,
                Err(_) => return false,
            };
        }
        answered
    }

    /// Returns the member's last log index and the leader's, if the member has not caught up.
    fn lag(&self, id: NodeId) -> Option<(u64, u64)> {
        let last = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let matched = self.member(id).ok().and_then(|member| member.matched);
        match matched {
            Some(matched) if matched + MAX_LAG_ENTRIES >= last => None,
            matched => Some((matched.unwrap_or(0), last)),
        }
    }

    async fn await_caught_up(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        if !self.is_responsive(id).await {
            return Err(MemberError::Silent(id));
        }
        let end = deadline.min(Instant::now() + self.timing.with_round_trips(CATCH_UP_TIMEOUT, 4));
        while let Some((matched, last)) = self.lag(id) {
            if Instant::now() + RETRY_INTERVAL > end {
                return Err(MemberError::NotCaughtUp { matched, last });
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }
}

/// A leader task that completes a membership change that was interrupted between its two steps.
pub async fn finish_joint_consensus(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    while !node.shared.stopping() {
        tick.tick().await;

        let is_joint = || {
            node.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().len() > 1
        };
        if !node.is_leader() || !is_joint() || InjectedBug::ChangeLeftHalfWay.is_on() {
            continue;
        }

        // If the lock is held, its holder completes the change.
        if let Ok(_turn) = node.membership_lock.try_lock() {
            let deadline = Instant::now() + node.timing.with_round_trips(FINISH_TIMEOUT, 2);
            match node.write_members(&ChangeMembers::AddVoterIds(BTreeSet::new()), deadline).await {
                Ok(()) => tracing::info!("completed an interrupted membership change"),
                Err(error) => tracing::debug!(?error, "cannot complete an interrupted membership change yet"),
            }
        }
    }
}

/// Returns the joint membership that begins a change of the voters. It also completes an interrupted change.
fn joint_step(current: &Membership, change: &MembershipEdit) -> Option<Membership> {
    let old = current.get_joint_config().last()?;
    let new = match change {
        ChangeMembers::AddVoterIds(ids) => old | ids,
        ChangeMembers::RemoveVoters(ids) => old - ids,
        _ => return None,
    };
    let removed = &current.voter_ids().collect::<BTreeSet<_>>() - &(old | &new);
    let staying = current.nodes().filter(|(id, _)| !removed.contains(id));
    let nodes: BTreeMap<_, _> = staying.map(|(id, member)| (*id, member.clone())).collect();
    // openraft rejects an invalid change with the right error.
    (new != *old).then(|| Membership::new(vec![old.clone(), new], nodes).ok()).flatten()
}

fn to_member_error(error: RaftWriteError) -> MemberError {
    let cause = match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Unavailable::NoLeader,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            return match error {
                ChangeMembershipError::EmptyMembership(_) => MemberError::WouldLoseQuorum,
                ChangeMembershipError::LearnerNotFound(missing) => MemberError::Unknown(missing.node_id),
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UnsupportedMembershipTransition(_)
                | ChangeMembershipError::UncommittedLeaderLog(_)
                | ChangeMembershipError::NodeMetadataChanged(_)
                // These three need a custom membership type.
                | ChangeMembershipError::UnprovenReadWriteIntersection(_)
                | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
                | ChangeMembershipError::UserDefined(_) => MemberError::Busy,
            };
        }
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => return MemberError::Busy,
        _ => Unavailable::Lost,
    };
    MemberError::Unavailable(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(configs: &[&[NodeId]], nodes: &[NodeId]) -> Membership {
        let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<_, _> = nodes.iter().map(|id| (*id, Member::default())).collect();
        Membership::new(configs, nodes).expect("valid")
    }

    #[test]
    fn a_removal_after_an_interrupted_change_also_begins_with_a_joint_step() {
        let remove = ChangeMembers::RemoveVoters(BTreeSet::from([3]));
        let adding = membership(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2, 3, 4]);
        assert_eq!(
            joint_step(&adding, &remove),
            Some(membership(&[&[1, 2, 3, 4], &[1, 2, 4]], &[1, 2, 3, 4]))
        );

        // Member 4 leaves, and the learner 5 stays.
        let removing = membership(&[&[1, 2, 3, 4], &[1, 2, 3]], &[1, 2, 3, 4, 5]);
        assert_eq!(joint_step(&removing, &remove), Some(membership(&[&[1, 2, 3], &[1, 2]], &[1, 2, 3, 5])));
    }

    #[test]
    fn a_retried_removal_needs_only_its_second_step() {
        let removing = membership(&[&[1, 2, 3], &[1, 2]], &[1, 2, 3]);
        assert_eq!(joint_step(&removing, &ChangeMembers::RemoveVoters(BTreeSet::from([3]))), None);
    }
}
