//! Changes of membership on the leader: one after the other, each to its end, whoever asked for it and goes away.
//!
//! A voter is made only of a node that answers and has caught up, and none is taken out unless the rest can go on without
//! it; both are asked at that moment. What openraft does in two steps (both sets of voters, then the new one) is finished
//! by whoever leads: see `finish`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{Action, Command, Flaw, Principal};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant as _};
use tokio::time::{Instant, sleep, timeout_at};

use super::{FOUNDERS, is_loopback};
use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::node::{Circumstance, MemberError, MemberStatus};
use crate::types::{Member, NodeId, Payload, Types};
use crate::world;

/// A member that lags by no more entries than this counts as one that can go on.
const CAUGHT_UP: u64 = 1000;
/// How long a member may take to answer that it is there. Above the pause after which one is dialled again that was away.
const ANSWER: Duration = Duration::from_millis(800);
/// How long a change waits for a member that answers and still has to catch up.
const CATCHING_UP: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_millis(20);
/// The longest pause between two attempts to write a change.
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// How long one attempt to finish an interrupted change waits for its first step to commit.
const FINISH: Duration = Duration::from_secs(1);
/// How often a leader looks for a change that somebody has left half-way.
const TICK: Duration = Duration::from_millis(200);

type Membership = ChangeMembers<NodeId, Member>;
type Refusal = RaftError<Types, ClientWriteError<Types>>;

impl Inner {
    /// Change the membership here, on the leader. Nobody who waits for it can stop it by going away.
    pub async fn change_members_here(self: &Arc<Self>, ask: Ask, deadline: Instant) -> Answer {
        let node = self.clone();
        let change = world::spawn(async move {
            let turn = timeout_at(deadline, node.changing.lock()).await;
            let _turn = turn.map_err(|_| MemberError::Busy)?;
            match ask {
                Ask::Admit(member) => node.admit_here(member, deadline).await,
                Ask::Promote(id) => node.promote_here(id, deadline).await,
                Ask::Remove(id) => node.remove_here(id, deadline).await,
                Ask::Transfer(id) => node.transfer_here(id, deadline).await,
                Ask::Introduce(id, client) => node.introduce_here(id, client, deadline).await,
                _ => Err(MemberError::Busy),
            }
        });
        let lost = |circumstance| Err(MemberError::Circumstance(circumstance));
        let result = match timeout_at(deadline, change).await {
            Ok(ended) => ended.unwrap_or_else(|_| lost(Circumstance::Lost)),
            Err(_) => lost(Circumstance::CommitTimeout),
        };
        result.map_or_else(Answer::from, Answer::Member)
    }

    /// Writes one membership change to the log. Until the deadline, it waits for an earlier one to commit.
    pub async fn write_members(&self, change: &Membership, deadline: Instant) -> Result<(), MemberError> {
        let mut pause = AGAIN;
        loop {
            match self.try_write_members(change).await {
                Err(MemberError::Busy) if Instant::now() + pause < deadline => sleep(pause).await,
                Err(MemberError::Busy) => {
                    self.warn_blocked("the previous change is not committed yet");
                    return Err(MemberError::Busy);
                }
                // Without a quorum, or during a leadership transfer. Callers retry at once, so pace them here.
                Err(error @ MemberError::Circumstance(Circumstance::NoLeader)) if self.leads() => {
                    if self.majority_lost.load(Ordering::Acquire) {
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

    /// openraft logs an error for each change that it rejects, so the two rejections that can last are checked here first.
    async fn try_write_members(&self, change: &Membership) -> Result<(), MemberError> {
        let is_pending = self.raft.with_raft_state(|state| {
            state.membership_state.effective().log_id() != state.membership_state.committed().log_id()
        });
        let is_pending = is_pending.await.map_err(|_| MemberError::Circumstance(Circumstance::Lost))?;
        if !self.holds_lease() {
            return Err(MemberError::Circumstance(Circumstance::NoLeader));
        }
        if is_pending {
            return Err(MemberError::Busy);
        }
        // Whoever no longer votes after this is no member any more: nobody becomes a learner again.
        self.raft.change_membership(change.clone(), false).await.map(drop).map_err(refused)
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

    async fn admit_here(&self, member: Member, deadline: Instant) -> Result<NodeId, MemberError> {
        let members = self.members();
        let same = |known: &&MemberStatus| {
            let known = &known.member;
            known.name == member.name
                || known.peer == member.peer
                || (known.key.is_some() && known.key == member.key)
        };
        if let Some(known) = members.iter().find(same) {
            return self.admit_again(known, member, deadline).await;
        }
        if member.key.is_some()
            && !is_loopback(&member.peer)
            && let Some(hidden) = members.iter().find(|known| is_loopback(&known.member.peer))
        {
            return Err(MemberError::Loopback(hidden.id));
        }
        // A ticket in the log: its index is nobody else's, for ever.
        let ticket = Command {
            principal: Principal("cluster".into()),
            idempotency: None,
            guards: Vec::new(),
            action: Action::Noop,
        };
        let payload = Payload { time: self.shared.clock.stamp(), command: ticket.encode().into() };
        let written = self.raft.client_write(payload).await.map_err(refused)?;
        let id = FOUNDERS + written.log_id.index;
        self.write_members(&ChangeMembers::AddNodes(BTreeMap::from([(id, member)])), deadline).await?;
        Ok(id)
    }

    /// Who was announced and has never been here gets the id that it was given then, and so does who proves to be the same
    /// by its key. Two that ask at once for one name are two.
    async fn admit_again(
        &self,
        known: &MemberStatus,
        member: Member,
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        let (old, id) = (&known.member, known.id);
        let is_same = old.key.is_some() && old.key == member.key;
        let is_unused = old.key.is_none()
            && !known.voter
            && known.matched.is_none()
            && !self.peers_seen.has_acknowledged(id);
        // etcd's tools announce an address, which stands for the name until the member comes.
        let is_meant = old.name == member.name || (old.name == old.peer && old.peer == member.peer);
        if !is_same && (member.key.is_none() || !is_unused || !is_meant) {
            let was_here = member.key.is_some() && old.name == member.name;
            return Err(if was_here { MemberError::Replaced(id) } else { MemberError::Exists(id) });
        }
        if *old != member {
            self.write_members(&ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), deadline).await?;
        }
        Ok(id)
    }

    async fn promote_here(&self, id: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if self.member(id)?.voter {
            return Ok(id);
        }
        self.await_caught_up(id, deadline).await?;
        let voters = self.members().into_iter().filter(|member| member.voter || member.id == id);
        self.check_majority(&voters.map(|member| member.id).collect()).await?;
        self.write_members(&ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await?;
        Ok(id)
    }

    async fn remove_here(&self, id: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if !self.member(id)?.voter {
            self.write_members(&ChangeMembers::RemoveNodes(BTreeSet::from([id])), deadline).await?;
            return Ok(id);
        }
        let rest: BTreeSet<NodeId> = self
            .members()
            .iter()
            .filter(|member| member.voter && member.id != id)
            .map(|member| member.id)
            .collect();
        self.check_majority(&rest).await?;
        if id == self.id {
            let heir = self.heir().await.ok_or(MemberError::WouldLoseQuorum)?;
            self.give_way(heir, deadline).await?;
            // The new leader is asked to go on.
            return Err(MemberError::Circumstance(Circumstance::NoLeader));
        }
        self.write_members(&ChangeMembers::RemoveVoters(BTreeSet::from([id])), deadline).await?;
        Ok(id)
    }

    async fn transfer_here(&self, to: NodeId, deadline: Instant) -> Result<NodeId, MemberError> {
        if !self.member(to)?.voter {
            return Err(MemberError::NoVoter(to));
        }
        if to != self.id {
            self.await_caught_up(to, deadline).await?;
            let timeout = self.timing.with_round_trips(CATCHING_UP, 4);
            self.give_way(to, deadline.min(Instant::now() + timeout)).await?;
        }
        Ok(to)
    }

    /// Let another lead, who can.
    async fn give_way(&self, to: NodeId, deadline: Instant) -> Result<(), MemberError> {
        let gone = |_| MemberError::Circumstance(Circumstance::NoLeader);
        self.raft.trigger().transfer_leader(to).await.map_err(gone)?;
        let mut changes = self.shared.leader_changes();
        loop {
            match self.shared.leader() {
                Some(leader) if leader == to => return Ok(()),
                // It has died meanwhile, and others were faster.
                Some(leader) if leader != self.id => return Err(MemberError::Silent(to)),
                _ => {}
            }
            let late = |_| MemberError::Circumstance(Circumstance::CommitTimeout);
            drop(timeout_at(deadline, changes.changed()).await.map_err(late)?);
        }
    }

    /// Let the voter lead that answers and has most of the log; false if there is none, or this node does not lead.
    pub async fn let_another_lead(&self, deadline: Instant) -> Result<bool, MemberError> {
        if !self.leads() {
            return Ok(false);
        }
        match self.heir().await {
            Some(heir) => self.give_way(heir, deadline).await.map(|()| true),
            None => Ok(false),
        }
    }

    async fn heir(&self) -> Option<NodeId> {
        let others = self.members().into_iter().filter(|member| member.voter && member.id != self.id);
        let able = self.able(&others.map(|member| member.id).collect()).await;
        let heirs = self.members().into_iter().filter(|member| able.contains(&member.id));
        heirs.max_by_key(|member| member.matched).map(|member| member.id)
    }

    fn member(&self, id: NodeId) -> Result<MemberStatus, MemberError> {
        self.members().into_iter().find(|member| member.id == id).ok_or(MemberError::Unknown(id))
    }

    async fn check_majority(&self, voters: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        let able = self.able(voters).await.len();
        if 2 * able > voters.len() { Ok(()) } else { Err(MemberError::WouldLoseQuorum) }
    }

    /// Those of these members that answer at this moment and have caught up.
    async fn able(&self, of: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let answers = join_all(of.iter().map(|id| async move { (*id, self.answers(*id).await) })).await;
        let caught_up = |id: &NodeId| self.lag(*id).is_none();
        answers.into_iter().filter(|(_, answers)| *answers).map(|(id, _)| id).filter(caught_up).collect()
    }

    /// An older build does not know each question, but it answers.
    async fn answers(&self, id: NodeId) -> bool {
        let deadline = Instant::now() + self.timing.with_round_trips(ANSWER, 3);
        let mut answered = id == self.id;
        while !answered && Instant::now() < deadline {
            answered = match self.ask(id, &Request::Ask(Ask::Level), deadline).await {
                // Not reached: it may be dialled again in a moment.
                Ok(Answer::Failed(Failure::NotLeader)) | Err(Circumstance::Overloaded) => {
                    sleep(AGAIN).await;
                    false
                }
                Ok(_) => true,
                Err(_) => return false,
            };
        }
        answered
    }

    /// What a member has of the log, and what there is, if that is too little.
    fn lag(&self, id: NodeId) -> Option<(u64, u64)> {
        let last = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let matched = self.member(id).ok().and_then(|member| member.matched);
        match matched {
            Some(matched) if matched + CAUGHT_UP >= last => None,
            matched => Some((matched.unwrap_or(0), last)),
        }
    }

    async fn await_caught_up(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        if !self.answers(id).await {
            return Err(MemberError::Silent(id));
        }
        let end = deadline.min(Instant::now() + self.timing.with_round_trips(CATCHING_UP, 4));
        while let Some((matched, last)) = self.lag(id) {
            if Instant::now() + AGAIN > end {
                return Err(MemberError::NotCaughtUp { matched, last });
            }
            sleep(AGAIN).await;
        }
        Ok(())
    }
}

/// A duty of the leader: a change that was left between its two steps goes on to its end.
pub async fn finish(node: Arc<Inner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !node.shared.stopping() {
        tick.tick().await;
        let is_joint = || {
            node.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().len() > 1
        };
        if !node.leads() || !is_joint() || Flaw::ChangeLeftHalfWay.is_on() {
            continue;
        }
        // Whoever has the turn ends it.
        if let Ok(_turn) = node.changing.try_lock() {
            let deadline = Instant::now() + node.timing.with_round_trips(FINISH, 2);
            match node.write_members(&ChangeMembers::AddVoterIds(BTreeSet::new()), deadline).await {
                Ok(()) => tracing::info!("finished a membership change that was left half-way"),
                Err(error) => tracing::debug!(?error, "a membership change is still half-way"),
            }
        }
    }
}

fn refused(error: Refusal) -> MemberError {
    let circumstance = match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Circumstance::NoLeader,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            return match error {
                ChangeMembershipError::EmptyMembership(_) => MemberError::WouldLoseQuorum,
                ChangeMembershipError::LearnerNotFound(missing) => MemberError::Unknown(missing.node_id),
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UnsupportedMembershipTransition(_)
                | ChangeMembershipError::UncommittedLeaderLog(_)
                | ChangeMembershipError::NodeMetadataChanged(_) => MemberError::Busy,
            };
        }
        _ => Circumstance::Lost,
    };
    MemberError::Circumstance(circumstance)
}
