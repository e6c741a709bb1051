//! The public interface of one cluster node. The server reaches replication only through [`Node`].

mod heartbeat;
pub(crate) mod housekeeping;
pub(crate) mod peer_service;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Command, Program, Reply, Revision, Selection, SessionId, Settings, Store};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

pub use crate::errors::{MemberError, RenewError, SettingsError, StartError, Unavailable};
pub use crate::leader::settings::{PartialSettings, SettingsChange};
use crate::messages::{PeerQuery, PeerResponse};
use crate::state::inner::NodeInner;
pub use crate::state::wake::Watch;
pub use crate::telemetry::metrics::{MemberMetrics, NodeMetrics};
pub use crate::telemetry::read_cost::LongestRead;
use crate::telemetry::request_trace::{self, TraceStage};
use crate::timing::Timing;
use crate::transport::tls::Keyring;
use crate::types::{Member, NodeId};

/// The configuration with which a node starts.
#[derive(Debug, Clone)]
pub struct Options {
    /// The data directory, which holds the log, the checkpoints and the identity. Created if it does not exist.
    pub data: PathBuf,
    /// This node's name and addresses, as other members will see them. `member.peer` may have port 0 only in tests.
    pub member: Member,
    /// Whether the operator set `member.peer` explicitly. Otherwise it is only derived from the listen address.
    pub is_advertised: bool,
    /// The address on which this node listens for peers.
    pub peer_listen: SocketAddr,
    /// How peers authenticate to each other. The default is plain TCP without authentication.
    pub keyring: Keyring,
    /// Whether to bootstrap or join a cluster if the data directory is empty.
    pub start: StartMode,
    /// The cluster settings given by this node's flags. A setting takes effect when all voters have the same value.
    pub settings_flags: PartialSettings,
    /// The quota, in bytes, that this node sets as the leader of a new cluster if the members' flags do not set one.
    pub bootstrap_quota: u64,
    /// A checkpoint is written after about this many bytes of log. Voters stagger their checkpoints.
    pub checkpoint_bytes: u64,
    /// A checkpoint is also written after this much time, if anything has changed.
    pub checkpoint_interval: Duration,
    /// The size of a log segment file in bytes. `None` derives it from the size of the disk.
    pub segment_bytes: Option<u64>,
    /// How much log is retained behind the checkpoint for lagging members, in entries and in bytes. The smaller limit
    /// applies. A member that is further behind receives a snapshot.
    pub keep_entries: u64,
    pub keep_bytes: u64,
    /// The indexes of log entries to reject instead of applying them. Must be the same on all nodes (ADR 0016).
    pub refuse_entries: Vec<u64>,
    /// Keeps the feature level from rising while this node is a member, so that a downgrade stays possible (ADR 0015).
    pub holds_feature_level: bool,
    /// Heartbeat interval and election timeout.
    pub timing: Timing,
}

impl Options {
    /// Creates options with default values for everything but the arguments.
    #[must_use]
    pub fn new(data: PathBuf, member: Member, peer_listen: SocketAddr, start: StartMode) -> Self {
        Self {
            data,
            member,
            is_advertised: false,
            peer_listen,
            keyring: Keyring::default(),
            start,
            settings_flags: PartialSettings::default(),
            bootstrap_quota: Settings::default().quota_bytes,
            checkpoint_bytes: 64 << 20,
            checkpoint_interval: Duration::from_secs(30),
            segment_bytes: None,
            keep_entries: 100_000,
            keep_bytes: 128 << 20,
            refuse_entries: Vec::new(),
            holds_feature_level: false,
            timing: Timing::DEFAULT,
        }
    }
}

/// How a node with an empty data directory becomes a cluster member.
#[derive(Debug, Clone)]
pub enum StartMode {
    /// Bootstraps a new cluster as one of its initial members. All initial members are given the same list and token,
    /// from which the cluster ID is derived. A single-node cluster lists only itself and generates a random ID.
    Bootstrap { members: Vec<Member>, token: String },
    /// Joins a running cluster, with the values that `POST /v1/members` returned.
    Join {
        id: NodeId,
        cluster: u128,
        members: Vec<(NodeId, Member)>,
        /// Whether to request promotion to a voter as soon as this node has caught up.
        votes: bool,
    },
}

/// A node's view of itself and its cluster. It is cheap to obtain.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each flag is an independent alarm")]
pub struct NodeStatus {
    pub id: NodeId,
    pub cluster: u128,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// Log index up to which the checkpoint is durable.
    pub checkpointed: u64,
    /// Log index up to which the log has been purged.
    pub purged: u64,
    pub revision: Revision,
    pub compact_revision: Revision,
    pub epoch: u64,
    pub incarnation: Option<coracle_store::Incarnation>,
    /// State hash at `revision`.
    pub hash: u128,
    pub live_bytes: u64,
    pub settings: Settings,
    /// A replica has reported a different state hash for the same revision.
    pub diverged: bool,
    /// Replicas have diverged, and no majority of the voters is known to have this node's state.
    pub lacks_hash_majority: bool,
    /// The disk has no space for the log.
    pub full: bool,
    /// The disk has no space for checkpoints, or for a snapshot that is being installed.
    pub state_full: bool,
    /// The reason, if the node has stopped itself.
    pub stopped: Option<Arc<str>>,
}

/// One member, as seen by this node. Replication progress is known only on the leader.
#[derive(Debug, Clone)]
pub struct MemberStatus {
    pub id: NodeId,
    pub member: Member,
    pub voter: bool,
    pub leader: bool,
    /// The last log index that the member is known to have stored.
    pub matched: Option<u64>,
    /// Whether a connection to the member works. `None` if none has been tried.
    pub reachable: Option<bool>,
    /// The membership change that is in progress for this member, if any.
    pub change: Option<PendingMemberChange>,
}

/// A membership change that is in progress. The leader completes it even if the requester disconnects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PendingMemberChange {
    /// The member is becoming a voter.
    Promotion,
    /// The member is being removed.
    Removal,
}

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
        self.0.propose(request_trace::encode_with_trace(command), deadline).await
    }

    /// Waits until this node's state reflects every write that any node acknowledged before the call. Concurrent
    /// reads share one read-index round.
    ///
    /// # Errors
    /// If that cannot be confirmed before the deadline.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), Unavailable> {
        self.0.read_barrier(deadline).await
    }

    /// Reads this node's local state. The closure blocks the applying of entries, so it must be short.
    pub fn read<T>(&self, look: impl FnOnce(&Store) -> T) -> T {
        let applied = self.0.shared.read();
        let _counted = self.0.shared.read_costs.begin();
        look(&applied.store)
    }

    /// Returns the cost of the longest read since the last call. Measured only with the feature `steps`.
    #[must_use]
    pub fn longest_read(&self) -> LongestRead {
        self.0.shared.read_costs.take()
    }

    /// Waits until this node has applied `revision`, which must come from a reply.
    ///
    /// # Errors
    /// [`Unavailable::Behind`] if the deadline passes first.
    pub async fn wait_revision(&self, revision: Revision, deadline: Instant) -> Result<(), Unavailable> {
        let _timer = (self.0.shared.revision.reached() < revision.0)
            .then(|| request_trace::time_stage(TraceStage::CatchUp));
        self.0.shared.revision.wait(revision.0, deadline).await.map_err(|_| Unavailable::Behind)
    }

    /// Returns the revision up to which every [`Watch`] has been notified.
    #[must_use]
    pub fn published_revision(&self) -> Revision {
        Revision(self.0.shared.revision.reached())
    }

    /// Returns the cluster ID and the current term, without building a whole [`NodeStatus`].
    #[must_use]
    pub fn cluster_and_term(&self) -> (u128, u64) {
        (self.0.cluster, self.0.raft.metrics().borrow_watched().current_term)
    }

    /// Returns the time since this node last knew that it was up to date. Used for `max_stale`.
    #[must_use]
    pub fn staleness(&self) -> Duration {
        self.0.connectivity.staleness()
    }

    /// Records that a read barrier requested at `at` has completed. Staleness is measured from that moment.
    pub fn mark_fresh(&self, at: Instant) {
        self.0.connectivity.mark_fresh(at);
    }

    /// Returns whether this node has been without a leader for longer than an election can explain.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.0.connectivity.is_cut_off()
    }

    /// Resolves the next time that this node detects that it is cut off, which happens about once a second while it is.
    pub fn cut_off(&self) -> impl Future<Output = ()> {
        self.0.connectivity.cut_off.notified()
    }

    /// Runs one step of a session renewal, but gives up when this node is cut off, so that the client can use the
    /// rest of the session's TTL to try another node. Do not use it for a write, whose effect would be unknown.
    ///
    /// # Errors
    /// [`Unavailable::NoLeader`], or the error of the step.
    pub async fn unless_cut_off<T, E: From<Unavailable>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            done = step => done,
            () = self.cut_off() => Err(Unavailable::NoLeader.into()),
        }
    }

    /// Renews a session and returns its TTL, which counts from the arrival of the renewal at this node.
    ///
    /// # Errors
    /// [`RenewError::Expired`], which is final, or [`RenewError::Unavailable`] if no leader confirmed the renewal.
    pub async fn renew(&self, session: SessionId, deadline: Instant) -> Result<Duration, RenewError> {
        let _timer = request_trace::time_stage(TraceStage::Confirm);
        match self.unless_cut_off(self.0.query_leader(PeerQuery::Renew(session), deadline)).await {
            Ok(PeerResponse::Renewed(ttl)) => Ok(Duration::from_millis(ttl.0)),
            Ok(PeerResponse::SessionExpired) => Err(RenewError::Expired),
            Ok(_) => Err(RenewError::Unavailable(Unavailable::NoLeader)),
            Err(cause) => Err(RenewError::Unavailable(cause)),
        }
    }

    /// Returns the remaining TTL of each session, as measured by the leader. An element is `None` if the leader does
    /// not know the session or cannot be reached. The values are for display only.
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

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Returns the current leader, or `None` if it has been silent for a while. Only reads atomics.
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

    /// Adds a member as a learner and returns its new ID. Can be called on any node.
    ///
    /// # Errors
    /// See [`MemberError`].
    pub async fn add_learner(&self, member: Member, deadline: Instant) -> Result<NodeId, MemberError> {
        self.0.change_members(PeerQuery::AddLearner(member), deadline).await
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
