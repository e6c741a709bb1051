//! Implements openraft's state machine: applies committed entries to the store, and installs snapshots.

use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coracle_store::{
    Change, Epoch, FeatureLevel, Incarnation, InjectedBug, Reply, Revision, SessionId, Store,
};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use crate::codec;
use crate::options::Options;
use crate::runtime::{self, priority};
use crate::state::shared::{AppliedState, NodeShared};
use crate::storage::checkpoint::CheckpointPosition;
use crate::storage::identity;
use crate::storage::state_storage::{RaftSnapshotData, StateStorage};
use crate::types::{
    CommittedLeaderId, Entry, LogId, Membership, NodeId, RaftTypes, SnapshotMeta, StoredMembership,
};

/// Entries are applied in batches of about this size. A node that catches up is given any number of them at once.
const BATCH_BYTES: usize = 1 << 20;

/// The snapshot type that openraft passes around.
pub type Snapshot = openraft::Snapshot<CommittedLeaderId, Membership, RaftSnapshotData>;

/// The state machine of one node. Applying an entry touches only memory, and the checkpoint is written later.
pub struct StateMachine {
    id: NodeId,
    shared: Arc<NodeShared>,
    disk: Arc<StateStorage>,
    /// See [`Options::max_state_beside_snapshot`].
    max_state_beside_snapshot: u64,
    /// The indexes of log entries that are rejected instead of applied (`docs/internals/design/state-machine.md`).
    skipped_entries: Vec<u64>,
    /// The data directory. `marked` is what its identity file is known to record.
    data: PathBuf,
    marked: (FeatureLevel, Option<Epoch>, Option<Incarnation>),
}

impl StateMachine {
    #[must_use]
    pub fn new(shared: Arc<NodeShared>, disk: Arc<StateStorage>, id: NodeId, options: &Options) -> Self {
        Self {
            id,
            shared,
            disk,
            max_state_beside_snapshot: options.max_state_beside_snapshot,
            skipped_entries: options.refuse_entries.clone(),
            data: options.data.clone(),
            marked: (FeatureLevel::FIRST, None, None),
        }
    }

    /// Replaces the state with the checkpoint that a snapshot has become. A restart would load the same one.
    async fn load_checkpoint(&self, position: CheckpointPosition) -> io::Result<()> {
        let fits_beside = self.shared.read().bytes() <= self.max_state_beside_snapshot;
        let loaded = if fits_beside {
            let disk = self.disk.clone();
            let load = move || priority::in_background("install", || disk.load())?;
            Some(runtime::spawn_blocking(load).await.map_err(io::Error::other)??)
        } else {
            None
        };

        let mut state = self.shared.write();
        match loaded {
            Some(store) => state.store = store,
            // Under the lock, so that no reader takes the missing state for an empty one.
            None => self.disk.reload(&mut state.store).map_err(|error| self.fail(error.to_string()))?,
        }

        self.shared.archive.advance(Vec::new(), state.store.archive_start(), state.store.tail_start());
        state.position = position.applied;
        state.membership = position.membership;
        state.unsaved = 0;
        Ok(())
    }

    /// Applies the whole batch under one lock, then wakes the watchers, then sends the replies. A task that is woken or
    /// gets a reply therefore sees the state that caused it.
    fn apply_batch(&mut self, batch: Vec<EntryResponder<RaftTypes>>) -> io::Result<()> {
        let (replies, changes) = {
            let mut applied = self.shared.write();
            let before = applied.store.revision();
            let locked = tokio::time::Instant::now();
            let leases_before = applied.store.lease_events_after(u64::MAX).0;

            let mut replies = Vec::with_capacity(batch.len());
            for (entry, responder) in batch {
                let reply = self.apply_or_fail(&mut applied, &entry)?;
                if let Some(responder) = responder {
                    replies.push((responder, reply));
                }
            }

            let evicted = applied.store.take_evicted();
            let changes = match self.shared.hub.watchers() {
                0 => Some(AppliedChanges::default()),
                _ => AppliedChanges::since(&applied.store, &evicted, before, leases_before),
            };
            // Under the lock, so that a reader who sees the new tail start finds the evicted changes.
            self.shared.archive.advance(evicted, applied.store.archive_start(), applied.store.tail_start());
            self.shared.apply_micros.time(locked.elapsed());
            (replies, changes)
        };

        self.update_identity_file();
        self.wake_waiters(changes.as_ref());
        for (responder, reply) in replies {
            responder.send(reply);
        }
        Ok(())
    }

    /// Records a new feature level, epoch or incarnation in the identity file. This happens before any response that
    /// depends on it, so that older builds can no longer open the directory by then.
    fn update_identity_file(&mut self) {
        let (level, epoch, incarnation) = {
            let store = &self.shared.read().store;
            self.shared.mirror(store);
            (store.level(), store.restored_epoch(), store.incarnation())
        };
        if (level, epoch, incarnation) != self.marked {
            match identity::record_applied(&self.data, level, epoch, incarnation) {
                Ok(()) => self.marked = (level, epoch, incarnation),
                // Retried with the next entry.
                Err(error) => {
                    tracing::warn!(%error, "cannot record the feature level, epoch and incarnation in the data directory; retrying with the next entry");
                }
            }
        }
        self.shared.archive.use_format_of(self.marked.0);
    }
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotData = RaftSnapshotData;
    type SnapshotBuilder = CheckpointAsSnapshot;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.shared.read();
        Ok((applied.position, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        loop {
            // On a leader, every renewal in the cluster would wait too.
            self.shared.archive.wait_for_writer(|| self.shared.leader() != Some(self.id)).await;
            self.shared.begin_applying();

            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && let Some(item) = entries.next().await
            {
                let (entry, responder) = item?;
                bytes += codec::entry_length(&entry);
                batch.push((entry, responder));
            }

            self.apply_batch(batch)?;
            if bytes < BATCH_BYTES {
                return Ok(());
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointAsSnapshot {
        CheckpointAsSnapshot { disk: self.disk.clone(), applied: self.shared.read().position }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: RaftSnapshotData) -> io::Result<()> {
        self.disk.set_installing(true);
        let position = self.disk.install(snapshot, || self.shared.stopping()).await?;
        if position.snapshot_meta() != *meta {
            return Err(io::Error::other("the snapshot's log position differs from the announced one"));
        }

        self.load_checkpoint(position).await?;
        self.disk.set_installing(false);
        self.disk.metrics.installed.fetch_add(1, Ordering::Relaxed);

        self.update_identity_file();
        tracing::info!(index = meta.last_log_id.map(|id| id.index), "snapshot installed");
        self.wake_waiters(None);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.disk.snapshot().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// The changes and lease updates that a batch of entries has produced.
#[derive(Default)]
struct AppliedChanges {
    changes: Vec<Arc<Change>>,
    leases: Vec<SessionId>,
}

impl AppliedChanges {
    /// Returns `None` if the batch has also compacted some of its changes.
    fn since(store: &Store, evicted: &[Arc<Change>], revision: Revision, leases: u64) -> Option<Self> {
        let evicted = &evicted[evicted.partition_point(|change| change.revision <= revision)..];
        let in_tail = store.changes_after(Revision(revision.0 + evicted.len() as u64)).ok()?;
        let changes = evicted.iter().chain(in_tail).cloned().collect();
        Some(Self { changes, leases: store.lease_events_after(leases).1?.map(|(id, _)| id).collect() })
    }
}

impl StateMachine {
    /// Applies one entry. Stops the node if that panics, or raises the feature level above what this version supports.
    fn apply_or_fail(&self, applied: &mut AppliedState, entry: &Entry) -> io::Result<Reply> {
        // A panic is a broken invariant: nothing more may be applied to, or served from, this state.
        let index = entry.log_id.index;
        let is_refused = self.skipped_entries.contains(&index);
        let apply = AssertUnwindSafe(|| apply_entry(&self.shared, applied, entry, is_refused));
        let reply = std::panic::catch_unwind(apply).map_err(|_| {
            self.fail(format!(
                "applying log entry {index} panicked: see the log above, and report it. If no node gets past it, start all of them with --refuse-entry {index}"
            ))
        })?;

        let level = applied.store.level();
        if level > runtime::newest_level() {
            return Err(self.fail(format!(
                "the cluster is at feature level {}, but this version supports only up to {}: start the newer version",
                level.0,
                runtime::newest_level().0
            )));
        }

        if let Some(process) = runtime::simulated() {
            process.applied(entry, &reply, &applied.store);
        }
        Ok(reply)
    }

    /// Stops the node, and returns the error for openraft.
    fn fail(&self, reason: String) -> io::Error {
        self.shared.fail(&reason);
        io::Error::other(reason)
    }

    /// Wakes the watchers that the changes affect, or all watchers if the individual changes are not available.
    fn wake_waiters(&self, changes: Option<&AppliedChanges>) {
        let (index, revision) = {
            let applied = self.shared.read();
            let calendar = applied.store.view().calendar();
            if *self.shared.calendar.borrow() != *calendar {
                self.shared.calendar.send_replace(calendar.clone());
            }
            (applied.position.map_or(0, |id| id.index), applied.store.revision())
        };
        match changes {
            Some(AppliedChanges { changes, leases }) => {
                self.shared.hub.publish(changes.iter());
                self.shared.hub.publish_leases(leases, revision);
            }
            None => self.shared.hub.publish_all(revision),
        }
        self.shared.revision.advance(revision.0);
        self.shared.index.advance(index);
    }
}

pub fn apply_entry(
    shared: &NodeShared,
    applied: &mut AppliedState,
    entry: &Entry,
    is_refused: bool,
) -> Reply {
    if let Some(previous) = applied.position.replace(entry.log_id)
        && previous.leader_id != entry.log_id.leader_id
    {
        shared.end_term(previous.leader_id.term);
    }

    match &entry.payload {
        EntryPayload::Blank => Reply { revision: applied.store.revision(), ..Reply::default() },
        EntryPayload::Membership(membership) => {
            applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            // Counted, so that a checkpoint follows and carries the new membership.
            applied.unsaved += 1;
            Reply { revision: applied.store.revision(), ..Reply::default() }
        }
        EntryPayload::Normal(payload) => {
            let before = applied.store.revision();
            shared.clock.observe(payload.time);

            // An empty command is invalid, so it only advances log time.
            let command = if is_refused { &[][..] } else { &payload.command };
            let reply = applied.store.apply(payload.time, command);
            if is_refused {
                tracing::warn!(
                    index = entry.log_id.index,
                    "log entry skipped, as requested by --refuse-entry"
                );
            }

            applied.unsaved += payload.command.len() as u64;
            shared.sample_hash(&applied.store, before);
            reply
        }
    }
}

/// Reports the position of the durable checkpoint to openraft. It builds nothing: the checkpoint *is* the snapshot,
/// and is written to a snapshot file only when a peer needs one.
pub struct CheckpointAsSnapshot {
    disk: Arc<StateStorage>,
    applied: Option<LogId>,
}

impl RaftSnapshotBuilder<RaftTypes> for CheckpointAsSnapshot {
    type SnapshotData = RaftSnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (mut meta, snapshot) =
            self.disk.snapshot().ok_or_else(|| io::Error::other("no checkpoint has been written yet"))?;
        if InjectedBug::PurgePastCheckpoint.is_on() {
            meta.last_log_id = self.applied;
        }
        Ok(Snapshot { meta, snapshot })
    }
}
