//! The parts of a running node. The request path and the background tasks add their own methods to [`NodeInner`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use crate::errors::Unavailable;
use crate::options::PartialSettings;
use crate::runtime;
use crate::runtime::batch::BatchQueue;
use crate::state::addresses::{AddressNotices, RejoinState};
use crate::state::availability::Availability;
use crate::state::committed_log::CommittedLog;
use crate::state::history_budget::SharedHistoryBudget;
use crate::state::history_source::HistorySource;
use crate::state::host::HostHealth;
use crate::state::peer_tracker::PeerTracker;
use crate::state::pending_writes::PendingWrites;
use crate::state::queues::{Proposal, RenewalQueue};
use crate::state::read_barrier::ReadBarrier;
use crate::state::session_deadlines::SessionDeadlines;
use crate::state::shared::NodeShared;
use crate::state::state_machine::StateMachine;
use crate::status::{NodeStatus, Outage};
use crate::storage::member_key::MemberKey;
use crate::storage::state_storage::StateStorage;
use crate::storage::wal::Wal;
use crate::telemetry::metrics::CheckpointMetrics;
use crate::timing::Timing;
use crate::transport::inquiry::DirectoryReport;
use crate::transport::{PeerClient, PeerServer};
use crate::types::{NodeId, RaftTypes};

pub type Raft = openraft::Raft<RaftTypes, StateMachine>;

/// The parts of a running node.
pub struct NodeInner {
    pub id: NodeId,
    pub cluster: u128,
    pub raft: Raft,
    pub timing: Timing,
    pub shared: Arc<NodeShared>,
    pub wal: Wal,
    pub disk: Arc<StateStorage>,
    pub peers: PeerClient,
    pub peer_tracker: Arc<PeerTracker>,
    pub key: MemberKey,
    /// What the data directory held when it was created.
    pub directory: DirectoryReport,
    /// The addresses that members have announced.
    pub notices: AddressNotices,
    pub rejoin: RejoinState,
    pub host: HostHealth,
    pub history_budget: SharedHistoryBudget,
    pub history_source: HistorySource,
    /// The store's live bytes when the disk was found full; 0 while it is not.
    pub live_when_full: AtomicU64,
    /// Held on the leader for the duration of a membership change.
    pub membership_lock: tokio::sync::Mutex<()>,
    /// Limits the warnings about membership changes that cannot commit.
    pub blocked_changes: crate::transport::KeyedLogThrottle<&'static str>,
    pub barrier: Arc<ReadBarrier<Unavailable>>,
    pub availability: Availability,
    pub renewals: RenewalQueue,
    pub proposals: BatchQueue<Proposal>,
    /// The expiry deadlines of all sessions, while this node is the leader.
    pub deadlines: Mutex<Option<SessionDeadlines>>,
    /// Notified when a renewal must be logged before it is acknowledged.
    pub renewal_to_log: Notify,
    /// How far the wall clocks of the voters are ahead of log time, in milliseconds, while this node leads.
    pub clocks: Mutex<BTreeMap<NodeId, i64>>,
    pub settings_flags: PartialSettings,
    pub bootstrap_settings: PartialSettings,
    pub holds_feature_level: bool,
    /// Held on the leader for the duration of a change to the cluster settings.
    pub settings_lock: Arc<tokio::sync::Mutex<()>>,
    pub checkpoint_bytes: u64,
    pub checkpoint_interval: Duration,
    pub keep_entries: u64,
    pub keep_bytes: u64,
    pub pending: Arc<PendingWrites>,
    pub max_pending_bytes: u64,
    pub failed: AtomicU64,
    pub leader_changes: AtomicU64,
    pub leaders_seen: AtomicU64,
    pub sessions_expired: AtomicU64,
    pub checkpoint_metrics: Arc<CheckpointMetrics>,
    pub server: Mutex<Option<PeerServer>>,
    pub tasks: Mutex<Vec<runtime::Task<()>>>,
}

impl NodeInner {
    /// Returns the address on which this node listens for peers.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(PeerServer::address)
    }

    /// Closes the peer port and all connections to peers, for good.
    pub fn disconnect(&self) {
        if let Some(server) = self.server.lock().unwrap_or_else(PoisonError::into_inner).take() {
            server.close();
        }
        self.peers.close();
    }

    pub fn deadlines(&self) -> MutexGuard<'_, Option<SessionDeadlines>> {
        self.deadlines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn clocks(&self) -> MutexGuard<'_, BTreeMap<NodeId, i64>> {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn committed_log(&self) -> CommittedLog {
        CommittedLog { wal: self.wal.clone(), shared: self.shared.clone() }
    }

    /// Returns the leader to send requests to. A node that is cut off has none, although Raft may keep one indefinitely.
    /// Nor has a node below the oldest served level, because its requests may need rules that the leader lacks.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let is_cut_off = self.availability.outage().is_some_and(Outage::is_cut_off);
        self.known_leader().filter(|_| !is_cut_off && self.shared.is_level_served())
    }

    /// Returns the leader that this node is or hears from, whether or not it works.
    pub fn known_leader(&self) -> Option<NodeId> {
        self.shared.leader().filter(|leader| {
            if *leader == self.id { self.is_leader() } else { self.peer_tracker.heard_leader_recently() }
        })
    }

    /// Whether this node is Raft's leader, and is not resigning.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.shared.leader() == Some(self.id) && !self.peers.is_muted()
    }

    /// Returns whether the disk has no space for the log, the checkpoint or the history archive to grow.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.wal.is_full() || self.disk.is_full() || self.shared.archive.is_full()
    }

    pub fn status(&self) -> NodeStatus {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let applied = self.shared.read();
        let store = &applied.store;

        NodeStatus {
            id: self.id,
            cluster: self.cluster,
            term: metrics.current_term,
            // The mirrored leader may be outdated. Do not report the leader of another term with this term.
            leader: self.leader().filter(|leader| metrics.current_leader == Some(*leader)),
            outage: self.availability.outage(),
            cannot_commit: self.availability.cannot_commit(),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            applied: applied.position.map_or(0, |id| id.index),
            checkpointed: self.shared.checkpointed.load(Ordering::Acquire),
            purged: self.wal.stamp().purged.map_or(0, |id| id.index),
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            epoch: store.epoch().0,
            incarnation: store.incarnation(),
            hash: store.hash(),
            live_bytes: store.live_bytes(),
            settings: store.settings().clone(),
            diverged: self.shared.diverged.load(Ordering::Acquire),
            lacks_hash_majority: self.shared.lacks_hash_majority.load(Ordering::Acquire),
            full: self.wal.is_full(),
            state_full: self.disk.is_full() || self.shared.archive.is_full(),
            stopped: self.shared.failure(),
        }
    }
}
