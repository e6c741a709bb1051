//! The state of a node that is shared by the state machine, the request path and the background tasks.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use coracle_store::{Calendar, Revision, Store};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::messages::RevisionHash;
use crate::runtime;
use crate::state::log_clock::LogClock;
use crate::state::progress::Progress;
use crate::state::queues::CheckpointRequests;
use crate::state::wake::WatchHub;
use crate::storage::archive::Archive;
use crate::storage::rejection::{DirectoryRejection, RejectionKind};
use crate::storage::wal::Histogram;
use crate::telemetry::metrics::MetricsBaseline;
#[cfg(debug_assertions)]
use crate::telemetry::read_cost::ReadCosts;
use crate::types::{LogId, NodeId, StoredMembership};

/// How many past state hashes a node keeps. One is sampled every `HASH_EVERY` revisions.
const MAX_HASH_SAMPLES: usize = 64;
const HASH_EVERY: u64 = 1024;

/// The replicated state with its position in the log.
pub struct AppliedState {
    pub store: Store,
    pub position: Option<LogId>,
    pub membership: StoredMembership,
    /// Bytes of log applied since the last checkpoint was taken.
    pub unsaved: u64,
}

impl AppliedState {
    /// Returns the size in bytes of the state and its history, which is what a full checkpoint would hold.
    pub fn bytes(&self) -> u64 {
        self.store.live_bytes() + self.store.history().bytes as u64
    }
}

/// The last term in the log before that of the applied entry.
#[derive(Debug, Clone, Copy)]
pub struct PreviousTerm {
    pub term: u64,
    /// When this node began to apply it, or started if that is later.
    pub began: Instant,
}

/// The applied state, and the progress, leadership and failure information that the parts of a node share.
pub struct NodeShared {
    applied: RwLock<AppliedState>,
    /// The history before the store's tail.
    pub archive: Archive,
    #[cfg(debug_assertions)]
    pub read_costs: ReadCosts,
    pub baseline: MetricsBaseline,
    /// How long each batch of entries held the lock on the state.
    pub apply_micros: Arc<Histogram>,
    /// The log index that this node has applied.
    pub index: Progress,
    /// The revision that this node has reached.
    pub revision: Progress,
    pub hub: Arc<WatchHub>,
    /// The source of the timestamps of new log entries.
    pub clock: Arc<LogClock>,
    /// A copy of the applied calendar, which can be read while the state is locked.
    pub calendar: watch::Sender<Calendar>,
    hashes: Mutex<VecDeque<RevisionHash>>,
    /// When the newest batch of entries began to be applied.
    applying: Mutex<Instant>,
    /// The current leader, or 0 for none. Mirrored from openraft, whose metrics must not be read for each request.
    leader: AtomicU64,
    leader_changed: watch::Sender<Option<NodeId>>,
    /// Log index up to which the checkpoint is durable.
    pub checkpointed: AtomicU64,
    pub checkpoint_requests: CheckpointRequests,
    /// Held while a checkpoint is written. It is `true` if a delta was taken from the store and never submitted. No
    /// checkpoint may be written after that, because it would lack the delta's rows.
    pub has_lost_delta: tokio::sync::Mutex<bool>,
    /// A replica has reported a different state hash for the same revision.
    pub diverged: AtomicBool,
    /// Replicas have diverged, and no majority of the voters is known to have this node's state.
    pub lacks_hash_majority: AtomicBool,
    /// Mirrors [`Store::pending_epoch`], for proposals, which do not lock the state.
    is_epoch_pending: AtomicBool,
    /// Mirrors whether the store's feature level is one at which this build serves.
    is_level_served: AtomicBool,
    /// When this node began to apply the current term, and the term before it in the log.
    terms: Mutex<(Instant, Option<PreviousTerm>)>,
    rejection: watch::Sender<Option<DirectoryRejection>>,
    stopping: AtomicBool,
    stopped: watch::Sender<Option<Arc<str>>>,
}

impl NodeShared {
    pub fn into_applied(self) -> AppliedState {
        self.applied.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    #[must_use]
    pub fn new(applied: AppliedState, archive: Archive) -> Self {
        let index = applied.position.map_or(0, |id| id.index);
        let revision = applied.store.revision().0;
        let now = applied.store.now();

        Self {
            is_epoch_pending: AtomicBool::new(applied.store.pending_epoch().is_some()),
            is_level_served: AtomicBool::new(applied.store.level() >= runtime::oldest_served_level()),
            calendar: watch::Sender::new(applied.store.view().calendar().clone()),
            applied: RwLock::new(applied),
            archive,
            #[cfg(debug_assertions)]
            read_costs: ReadCosts::default(),
            baseline: MetricsBaseline::new(index),
            apply_micros: Arc::default(),
            index: Progress::starting_at(index),
            revision: Progress::starting_at(revision),
            hub: Arc::default(),
            clock: Arc::new(LogClock::new(now)),
            hashes: Mutex::default(),
            applying: Mutex::new(Instant::now()),
            leader: AtomicU64::new(0),
            leader_changed: watch::Sender::new(None),
            checkpointed: AtomicU64::new(index),
            checkpoint_requests: CheckpointRequests::default(),
            has_lost_delta: tokio::sync::Mutex::new(false),
            diverged: AtomicBool::new(false),
            lacks_hash_majority: AtomicBool::new(false),
            terms: Mutex::new((Instant::now(), None)),
            rejection: watch::Sender::new(None),
            stopping: AtomicBool::new(false),
            stopped: watch::Sender::new(None),
        }
    }

    /// Locks the state for reading. Poisoning is ignored, because a panic during a write has already stopped the node.
    pub fn read(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.applied.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, AppliedState> {
        self.applied.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this node has a restored state whose epoch has not begun.
    pub fn is_epoch_pending(&self) -> bool {
        self.is_epoch_pending.load(Ordering::Acquire)
    }

    /// Whether the state has reached [`coracle_store::FeatureLevel::OLDEST_SERVED`]. Until then, this node replicates and
    /// applies entries, but proposes none for clients and confirms no read.
    pub fn is_level_served(&self) -> bool {
        self.is_level_served.load(Ordering::Acquire)
    }

    /// Updates what requests learn about the store without locking it.
    pub fn mirror(&self, store: &Store) {
        self.is_epoch_pending.store(store.pending_epoch().is_some(), Ordering::Release);
        self.is_level_served.store(store.level() >= runtime::oldest_served_level(), Ordering::Release);
    }

    pub fn begin_applying(&self) {
        *self.applying.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    pub fn applying(&self) -> Instant {
        *self.applying.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns for how long the current batch of entries has locked the state, or zero.
    pub fn applying_for(&self) -> Duration {
        if self.applied.try_read().is_ok() { Duration::ZERO } else { self.applying().elapsed() }
    }

    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match self.leader.load(Ordering::Acquire) {
            0 => None,
            id => Some(id),
        }
    }

    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.leader.store(leader.unwrap_or(0), Ordering::Release);
        self.leader_changed.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }

    /// Subscribes to leader changes.
    #[must_use]
    pub fn leader_changes(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader_changed.subscribe()
    }

    /// Saves the state hash if the current revision is one at which nodes compare hashes.
    pub fn sample_hash(&self, store: &Store, before: Revision) {
        let now = store.revision();
        if now != before && now.0.is_multiple_of(HASH_EVERY) {
            let mut hashes = self.hashes.lock().unwrap_or_else(PoisonError::into_inner);
            if hashes.len() == MAX_HASH_SAMPLES {
                hashes.pop_front();
            }
            hashes.push_back(hash_at(store));
        }
    }

    /// Returns the sampled hashes and the current one.
    #[must_use]
    pub fn hashes(&self) -> Vec<RevisionHash> {
        let current = hash_at(&self.read().store);
        let hashes = self.hashes.lock().unwrap_or_else(PoisonError::into_inner);
        hashes.iter().copied().chain([current]).collect()
    }

    /// Records that the first entry after this term is being applied.
    pub fn end_term(&self, term: u64) {
        let mut terms = self.terms.lock().unwrap_or_else(PoisonError::into_inner);
        *terms = (Instant::now(), Some(PreviousTerm { term, began: terms.0 }));
    }

    /// After a snapshot, it is out of date until the next term begins. So it is always correct on a leader.
    pub fn previous_term(&self) -> Option<PreviousTerm> {
        self.terms.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    /// Stops the node for good, because its data directory must never vote again. Only the first cause is kept.
    pub fn reject(&self, kind: RejectionKind, cause: String) {
        self.stop();
        self.rejection.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert(DirectoryRejection { kind, cause });
            is_first
        });
    }

    /// Stops the node for a rejection that its data directory records.
    pub fn fail_as_rejected(&self, rejection: DirectoryRejection, data: &Path) {
        let message = rejection.message(data);
        self.reject(rejection.kind, rejection.cause);
        self.fail(&message);
    }

    pub fn rejection(&self) -> Option<RejectionKind> {
        self.rejection.borrow().as_ref().map(|rejection| rejection.kind)
    }

    /// Resolves after [`Self::reject`].
    pub async fn rejected(&self) -> DirectoryRejection {
        let rejection =
            self.rejection.subscribe().wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        rejection.expect("the sender is part of this state")
    }

    /// Marks the node as shutting down. It accepts no new requests.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    #[must_use]
    pub fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Stops the node because of an error. Only the first reason is kept.
    pub fn fail(&self, reason: &str) {
        let first = self.stopped.send_if_modified(|known| {
            let first = known.is_none();
            if first {
                *known = Some(reason.into());
            }
            first
        });
        if first {
            tracing::error!(reason, "node stopped");
        }
    }

    #[must_use]
    pub fn failure(&self) -> Option<Arc<str>> {
        self.stopped.borrow().clone()
    }

    /// Resolves with the reason when the node has stopped because of an error.
    pub async fn failed(&self) -> Arc<str> {
        let mut stopped = self.stopped.subscribe();
        loop {
            if let Some(reason) = stopped.borrow_and_update().clone() {
                return reason;
            }
            if stopped.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn hash_at(store: &Store) -> RevisionHash {
    let hash = store.hash();
    #[allow(clippy::cast_possible_truncation, reason = "the two halves")]
    RevisionHash { revision: store.revision(), high: (hash >> 64) as u64, low: hash as u64 }
}
