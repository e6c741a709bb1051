//! Implements openraft's state machine: applies committed entries to the store, and installs snapshots.

use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use coracle_store::{Change, Epoch, Flaw, Level, Reply, Revision, SessionId, Store};
use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use crate::checkpoint::Position;
use crate::disk::{Disk, SnapshotData};
use crate::identity;
use crate::shared::{Applied, Shared};
use crate::types::{CommittedLeaderId, Entry, LogId, Member, NodeId, SnapshotMeta, StoredMembership, Types};
use crate::world;

/// The snapshot type that openraft passes around.
pub type Snapshot = openraft::Snapshot<CommittedLeaderId, NodeId, Member, SnapshotData>;

/// The state machine of one node. Applying an entry touches only memory, and the checkpoint is written later.
pub struct Machine {
    shared: Arc<Shared>,
    disk: Arc<Disk>,
    /// The indexes of log entries that are rejected instead of applied (ADR 0016).
    refused: Vec<u64>,
    /// The data directory. `marked` is the feature level and the epoch that its identity file is known to record.
    data: PathBuf,
    marked: (Level, Option<Epoch>),
}

impl Machine {
    #[must_use]
    pub fn new(shared: Arc<Shared>, disk: Arc<Disk>, refused: Vec<u64>, data: PathBuf) -> Self {
        Self { shared, disk, refused, data, marked: (Level::FIRST, None) }
    }

    /// Records a new feature level or epoch in the identity file. This happens before any response that depends on
    /// it, so that older builds can no longer open the directory by then.
    fn mark(&mut self) {
        let (level, epoch) = {
            let store = &self.shared.read().store;
            self.shared.set_epoch_pending(store.pending_epoch().is_some());
            (store.level(), store.restored_epoch())
        };
        if (level, epoch) > self.marked {
            match identity::mark(&self.data, level, epoch) {
                Ok(()) => self.marked = (level, epoch),
                // Retried with the next entry.
                Err(error) => {
                    tracing::warn!(%error, "cannot record the feature level and epoch in the data directory; retrying with the next entry");
                }
            }
        }
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.shared.read();
        Ok((applied.position, applied.membership.clone()))
    }

    /// Applies the whole batch under one lock, then wakes the watchers, then sends the replies. A task that is woken or
    /// gets a reply therefore sees the state that caused it.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        self.shared.begin_applying();
        let mut batch = Vec::new();
        while let Some(item) = entries.next().await {
            batch.push(item?);
        }
        let (replies, changes) = {
            let mut applied = self.shared.write();
            let (before, locked) = (applied.store.revision(), tokio::time::Instant::now());
            let leases_before = applied.store.leases_after(u64::MAX).0;
            let mut replies = Vec::with_capacity(batch.len());
            for (entry, responder) in batch {
                // A panic is a broken invariant: nothing more may be applied to, or served from, this state.
                let index = entry.log_id.index;
                let is_refused = self.refused.contains(&index);
                let apply = AssertUnwindSafe(|| apply_entry(&self.shared, &mut applied, &entry, is_refused));
                let reply = std::panic::catch_unwind(apply).map_err(|_| {
                    let reason = format!(
                        "applying log entry {index} panicked: see the log above, and report it. If no node gets past it, start all of them with --refuse-entry {index}"
                    );
                    self.shared.fail(&reason);
                    io::Error::other(reason)
                })?;
                let level = applied.store.level();
                if level > world::newest_level() {
                    let reason = format!(
                        "the cluster is at feature level {}, but this version supports only up to {}: start the newer version",
                        level.0,
                        world::newest_level().0
                    );
                    self.shared.fail(&reason);
                    return Err(io::Error::other(reason));
                }
                if let Some(process) = world::simulated() {
                    process.applied(&entry, &reply, &applied.store);
                }
                if let Some(responder) = responder {
                    replies.push((responder, reply));
                }
            }
            let changes = match self.shared.hub.watchers() {
                0 => Some(News::default()),
                _ => News::since(&applied.store, before, leases_before),
            };
            self.shared.apply_micros.time(locked.elapsed());
            (replies, changes)
        };
        self.mark();
        self.announce(changes.as_ref());
        for (responder, reply) in replies {
            responder.send(reply);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { disk: self.disk.clone(), applied: self.shared.read().position }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let (store, position) = self.disk.install(snapshot, || self.shared.stopping()).await?;
        if position.snapshot_meta() != *meta {
            return Err(io::Error::other("the snapshot's log position differs from the announced one"));
        }
        let Position { applied, membership, .. } = position;
        *self.shared.write() = Applied { store, position: applied, membership, unsaved: 0 };
        self.mark();
        tracing::info!(index = meta.last_log_id.map(|id| id.index), "snapshot installed");
        self.announce(None);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.disk.snapshot().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// The changes and lease updates that a batch of entries has produced.
#[derive(Default)]
struct News {
    changes: Vec<Arc<Change>>,
    leases: Vec<SessionId>,
}

impl News {
    fn since(store: &Store, revision: Revision, leases: u64) -> Option<Self> {
        let changes = store.changes_after(revision).ok()?.cloned().collect();
        Some(Self { changes, leases: store.leases_after(leases).1?.map(|(id, _)| id).collect() })
    }
}

impl Machine {
    /// Wakes the watchers that the changes affect, or all watchers if the individual changes are not available.
    fn announce(&self, changes: Option<&News>) {
        let (index, revision) = {
            let applied = self.shared.read();
            (applied.position.map_or(0, |id| id.index), applied.store.revision())
        };
        match changes {
            Some(News { changes, leases }) => {
                self.shared.hub.publish(changes.iter());
                self.shared.hub.publish_leases(leases, revision);
            }
            None => self.shared.hub.publish_all(revision),
        }
        self.shared.revision.advance(revision.0);
        self.shared.index.advance(index);
    }
}

pub fn apply_entry(shared: &Shared, applied: &mut Applied, entry: &Entry, is_refused: bool) -> Reply {
    applied.position = Some(entry.log_id);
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
            shared.clock.saw(payload.time);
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
pub struct Builder {
    disk: Arc<Disk>,
    applied: Option<LogId>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (mut meta, snapshot) =
            self.disk.snapshot().ok_or_else(|| io::Error::other("no checkpoint has been written yet"))?;
        if Flaw::PurgePastCheckpoint.is_on() {
            meta.last_log_id = self.applied;
        }
        Ok(Snapshot { meta, snapshot })
    }
}
