//! The public interface of one cluster node. The server reaches replication only through [`Node`].

mod health;
mod history;
mod housekeeping;
mod lifecycle;
mod metrics;
mod past;
mod peer_service;
mod retention;
mod snapshot_transfer;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{Calendar, Command, Program, Reply, Revision, Selection, SessionId, Store, Timestamp};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

pub use crate::errors::{MemberError, RenewError, SettingsError, StartError, Unavailable};
pub use crate::membership::MAX_LAG_ENTRIES;
pub use crate::messages::health::{HealthReport, RejectionStreak};
use crate::messages::{PeerQuery, PeerResponse};
pub use crate::node::health::MemberHealth;
pub use crate::node::past::PinnedReader;
pub use crate::options::{Options, PartialSettings, SettingsChange, StartMode};
use crate::state::inner::NodeInner;
pub use crate::state::wake::Watch;
pub use crate::status::{HistoryStatus, MemberStatus, NodeStatus, Outage, PendingMemberChange};
pub use crate::storage::archive::{ChangeRun, KeyCount, KeySpan, PriorRecords, ReadBudget};
pub use crate::storage::rejection::RejectionKind;
pub use crate::telemetry::metrics::{MemberMetrics, NodeMetrics};
#[cfg(debug_assertions)]
pub use crate::telemetry::read_cost::LongestRead;
use crate::telemetry::request_trace::{self, TraceStage};
use crate::timing::Timing;
use crate::types::{Member, NodeId};

/// A handle to a running node. Clones are cheap and refer to the same node.
#[derive(Clone)]
pub struct Node(pub(crate) Arc<NodeInner>);

impl Node {
    /// Opens the data directory, replays the log, listens for peers and starts taking part in consensus.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running after an error.
    // Boxed and not inlined, because otherwise every crate that starts a node would compile all of Raft again.
    #[inline(never)]
    pub fn start(
        options: Options,
        program: fn() -> Box<dyn Program>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move { NodeInner::start(options, program).await.map(Self) })
    }

    /// Appends a command to the log and returns the result of applying it. A follower forwards the command to the
    /// leader. Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// If the node cannot serve the request. [`Unavailable::effect_unknown`] tells whether it may have been applied.
    pub async fn propose(&self, command: &Command, deadline: Instant) -> Result<Reply, Unavailable> {
        Ok(self.0.propose(request_trace::encode_with_trace(command), None, deadline).await?.0)
    }

    /// Like [`Self::propose`], and renews the session `renews` if the command succeeds. That takes no further round trip.
    /// If a TTL is returned, it counts from this call. Otherwise only [`Self::renew`] can tell whether the session lives.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_and_renew(
        &self,
        command: &Command,
        renews: Option<SessionId>,
        deadline: Instant,
    ) -> Result<(Reply, Option<Duration>), Unavailable> {
        let (reply, ttl) =
            self.0.propose(request_trace::encode_with_trace(command), renews, deadline).await?;
        Ok((reply, ttl.map(|ttl| Duration::from_millis(ttl.0))))
    }

    /// Waits until this node's state reflects every write that any node acknowledged before the call. Concurrent
    /// reads share one read-index round.
    ///
    /// # Errors
    /// If that cannot be confirmed before the deadline.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), Unavailable> {
        let barrier = self.0.availability.unless_outage(pin!(self.0.read_barrier(deadline))).await;
        barrier.unwrap_or_else(|| {
            Err(if self.outage() == Some(Outage::Behind) {
                Unavailable::Behind
            } else {
                Unavailable::NoLeader
            })
        })
    }

    /// Reads this node's local state. The closure blocks the applying of entries, so it must be short.
    pub fn read<T>(&self, read_fn: impl FnOnce(&Store) -> T) -> T {
        let applied = self.0.shared.read();
        #[cfg(debug_assertions)]
        let _counted = self.0.shared.read_costs.begin();
        read_fn(&applied.store)
    }

    /// Returns the cost of the longest read since the last call.
    #[cfg(debug_assertions)]
    #[must_use]
    pub fn longest_read(&self) -> LongestRead {
        self.0.shared.read_costs.take()
    }

    /// Waits until this node has applied `revision`, which must come from a reply.
    ///
    /// # Errors
    /// [`Unavailable::Behind`] if the deadline passes first, or during an outage.
    pub async fn wait_revision(&self, revision: Revision, deadline: Instant) -> Result<(), Unavailable> {
        let _timer = (self.0.shared.revision.reached() < revision.0)
            .then(|| request_trace::time_stage(TraceStage::CatchUp));
        let wait = pin!(self.0.shared.revision.wait(revision.0, deadline));
        let reached = self.0.availability.unless_outage(wait);
        reached.await.and_then(Result::ok).ok_or(Unavailable::Behind)
    }

    /// Returns the revision up to which every [`Watch`] has been notified.
    #[must_use]
    pub fn published_revision(&self) -> Revision {
        Revision(self.0.shared.revision.reached())
    }

    /// Returns the current log time. A follower's estimate trails the leader's by the time to commit an entry.
    #[must_use]
    pub fn log_time(&self) -> Timestamp {
        self.0.shared.clock.stamp()
    }

    /// Returns [`Self::log_time`] as the clocks of a majority show it.
    #[must_use]
    pub fn calendar_time(&self) -> Timestamp {
        self.0.shared.calendar.borrow().time_at(self.log_time())
    }

    /// Returns a reader of [`Self::log_time`] that does not keep the node alive. It has no time before the node has had a leader.
    pub fn log_clock(&self) -> impl Fn() -> Option<Timestamp> + Send + Sync + use<> {
        let clock = self.0.shared.clock.clone();
        move || clock.is_set().then(|| clock.stamp())
    }

    /// Follows the corrections of the clocks.
    #[must_use]
    pub fn calendar(&self) -> tokio::sync::watch::Receiver<Calendar> {
        self.0.shared.calendar.subscribe()
    }

    /// Returns the cluster ID and the current term, without building a whole [`NodeStatus`].
    #[must_use]
    pub fn cluster_and_term(&self) -> (u128, u64) {
        (self.0.cluster, self.0.raft.metrics().borrow_watched().current_term)
    }

    /// Returns the time since this node last knew that it was up to date. Used for `max_stale`.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.0.availability.staleness()
    }

    /// Whether this node has completed a read barrier since it started. Before that, it may lack writes that it
    /// acknowledged itself before a crash.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.0.availability.has_caught_up() && self.is_level_served()
    }

    /// Whether this node's state has reached [`coracle_store::FeatureLevel::OLDEST_SERVED`]. Until then, it must not be
    /// shown to clients. A successful [`Self::read_barrier`] implies this.
    #[must_use]
    pub fn is_level_served(&self) -> bool {
        self.0.shared.is_level_served()
    }

    /// Whether another member has just reported that it leads and serves. This node may not follow it yet, because that
    /// takes a write to its disk.
    #[must_use]
    pub fn has_serving_leader(&self) -> bool {
        let reports = self.0.availability.reports(3 * self.0.timing.election_timeout);
        reports.values().any(|report| report.leads && report.can_serve)
    }

    /// Records that a read barrier requested at `at` has completed. Staleness is measured from that moment.
    pub fn mark_fresh(&self, at: Instant) {
        self.0.availability.mark_fresh(at);
    }

    /// Returns why this node cannot serve, or `None` if it can. During an outage, every call that would have to wait for
    /// the cluster fails at once, so that the client tries another node.
    #[must_use]
    pub fn outage(&self) -> Option<Outage> {
        self.0.availability.outage()
    }

    /// Resolves when an outage begins, and twice a second while it lasts.
    pub fn outage_lasts(&self) -> impl Future<Output = ()> {
        self.0.availability.outage_lasts.notified()
    }

    /// Returns whether this node knows that it is behind other members. If that lasts, it becomes [`Outage::Behind`].
    #[must_use]
    pub fn is_lagging(&self) -> bool {
        self.0.availability.is_lagging()
    }

    /// Renews a session and returns its TTL, which counts from the arrival of the renewal at this node.
    ///
    /// # Errors
    /// [`RenewError::Expired`], which is final, or [`RenewError::Unavailable`] if no leader confirmed the renewal.
    pub async fn renew(&self, session: SessionId, deadline: Instant) -> Result<Duration, RenewError> {
        let _timer = request_trace::time_stage(TraceStage::Confirm);
        let renewal = self.0.query_leader(PeerQuery::Renew(session), deadline);
        match self.0.availability.unless_outage(pin!(renewal)).await.unwrap_or(Err(Unavailable::NoLeader)) {
            Ok(PeerResponse::Renewed(ttl)) => Ok(Duration::from_millis(ttl.0)),
            Ok(PeerResponse::SessionExpired) => Err(RenewError::Expired),
            Ok(_) => Err(RenewError::Unavailable(Unavailable::NoLeader)),
            Err(cause) => Err(RenewError::Unavailable(cause)),
        }
    }

    /// Returns the remaining TTL of each session, without renewing it. An element is `None` if the leader does not know
    /// the session or cannot be reached. A deposed leader may respond, so the values hold only if they are counted from
    /// before a read barrier or a committed write.
    pub async fn remaining_ttls(&self, sessions: &[SessionId], deadline: Instant) -> Vec<Option<Duration>> {
        match self.0.query_leader(PeerQuery::RemainingTtls(sessions.to_vec()), deadline).await {
            Ok(PeerResponse::RemainingTtls(left)) if left.len() == sessions.len() => {
                left.into_iter().map(|left| left.map(|left| Duration::from_millis(left.0))).collect()
            }
            _ => vec![None; sessions.len()],
        }
    }

    /// Registers a watch on the selected keys. To miss no change, register first, then read, then wait.
    #[must_use]
    pub fn watch(&self, selection: Selection) -> Watch {
        self.0.shared.hub.watch(selection)
    }

    /// Like [`Self::watch`], for the keys that match a pattern.
    #[must_use]
    pub fn watch_pattern(&self, pattern: coracle_store::KeyPattern) -> Watch {
        self.0.shared.hub.watch_pattern(pattern)
    }

    /// Ready at the next change of roles, users or tokens after this call.
    pub fn access_changed(&self) -> OwnedNotified {
        self.0.shared.hub.access_changed()
    }

    /// The timing that this node runs with.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.0.timing
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Returns the current leader, or `None` if it has been silent for a while or this node is cut off.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.0.leader()
    }

    /// Returns a message that explains why there is no leader, such as which voters are down. `None` if there is one.
    #[must_use]
    pub fn why_no_leader(&self) -> Option<String> {
        self.0.why_no_leader()
    }

    /// What this node must still complete after its start before another member may be restarted.
    #[must_use]
    pub fn why_not_rejoined(&self) -> Option<String> {
        self.0.why_not_rejoined()
    }

    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.0.status()
    }

    #[must_use]
    pub fn members(&self) -> Vec<MemberStatus> {
        self.0.members()
    }

    /// Returns each other member with the time of its last ping, which is `None` unless it is still connected.
    #[must_use]
    pub fn last_pings(&self) -> Vec<(NodeId, Option<Instant>)> {
        let others = self.0.peers.ids().into_iter().filter(|id| *id != self.0.id);
        others.map(|id| (id, self.0.peers.last_ping(id))).collect()
    }

    /// Returns whether a member has exchanged gossip with this node since this node started.
    #[must_use]
    pub fn has_verified_peer(&self, member: NodeId) -> bool {
        self.0.peer_tracker.is_verified(member)
    }

    /// Returns the counters and gauges from which the server builds its metrics.
    #[must_use]
    pub fn metrics(&self) -> NodeMetrics {
        self.0.metrics()
    }

    /// Queries all members, including this node, for their health. It takes about 1.5 seconds if one does not respond.
    pub async fn gather_health(&self) -> Vec<(NodeId, MemberHealth)> {
        self.0.gather_health().await
    }

    /// Makes this node report from now on that it is shutting down.
    pub fn mark_shutting_down(&self) {
        self.0.host.is_shutting_down.store(true, Ordering::Relaxed);
    }

    /// Records when the certificate that is loaded for `setting` expires, for this node's health reports.
    pub fn set_certificate_expiry(&self, setting: &'static str, expires: Timestamp) {
        self.0.host.certificates().insert(setting, expires);
    }

    /// Records how much memory this node has, for its health reports. Only the first call counts.
    pub fn set_memory_bytes(&self, bytes: u64) {
        let _ = self.0.host.memory_bytes.set(bytes);
    }

    /// Records that a request was rejected with this error code, for this node's health reports.
    pub fn record_rejection(&self, code: &'static str) {
        self.0.host.record_rejection(code, crate::runtime::wall_clock());
    }

    /// Returns why this node's data directory never votes again, if the node has stopped for that reason.
    #[must_use]
    pub fn rejection(&self) -> Option<RejectionKind> {
        self.0.shared.rejection()
    }

    /// Checks that the data of a removed or outdated member is no longer needed.
    ///
    /// # Errors
    /// A message for operators, if no member confirms that, or the cluster was bootstrapped again without that data.
    pub async fn confirm_replaceable(&self) -> Result<(), &'static str> {
        self.0.confirm_replaceable().await
    }

    /// Whether a leader has contacted this process.
    #[must_use]
    pub fn has_had_leader(&self) -> bool {
        self.0.peer_tracker.leader_silence() < std::time::Duration::MAX
    }

    /// Adds a member as a learner and returns its new ID. Can be called on any node.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn add_learner(&self, member: Member, deadline: Instant) -> Result<NodeId, MemberError> {
        self.0.change_members(PeerQuery::AddLearner(member), deadline).await
    }

    /// Like [`Self::add_learner`]. If the new node [asks for it](crate::EmptyNode::new), the member with its name and peer
    /// address is removed first, and `on_removal` gets that member's ID.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn add_or_replace(
        &self,
        member: Member,
        on_removal: impl FnOnce(NodeId),
        deadline: Instant,
    ) -> Result<NodeId, MemberError> {
        self.0.add_or_replace(member, on_removal, deadline).await
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn promote(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(PeerQuery::Promote(id), deadline).await.map(drop)
    }

    /// Removes a member permanently. Its ID and its data are never accepted again.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn remove(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(PeerQuery::Remove(id), deadline).await.map(drop)
    }

    /// Transfers leadership to a voter.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn transfer_leadership(&self, id: NodeId, deadline: Instant) -> Result<(), MemberError> {
        self.0.change_members(PeerQuery::Transfer(id), deadline).await.map(drop)
    }

    /// Announces a peer address, a client URL, or both, that differ from those this node was started with.
    pub fn set_addresses(&self, peer: Option<String>, client: Option<String>) {
        self.0.set_addresses(peer, client);
    }

    /// Transfers leadership to the responsive voter with the longest log. Returns `false` if there is no such voter,
    /// or if this node is not the leader.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn hand_over_leadership(&self, deadline: Instant) -> Result<bool, MemberError> {
        self.0.hand_over_leadership(deadline).await
    }

    /// Changes cluster settings.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub async fn configure(&self, change: SettingsChange, deadline: Instant) -> Result<Reply, SettingsError> {
        self.0.configure(change, deadline).await
    }

    /// Resolves with the reason when the node stops itself, as after a disk failure, a broken invariant or its removal.
    pub async fn stopped(&self) -> Arc<str> {
        self.0.shared.failed().await
    }

    /// Hands over leadership, leaves consensus, writes a final checkpoint and closes the storage. The data directory
    /// can be opened again once the last handle is dropped.
    pub async fn shutdown(&self) {
        self.0.shutdown().await;
    }
}

#[cfg(test)]
mod tests;
