//! ⑤ Apply: openraft's state machine over the store.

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

/// A snapshot as openraft hands it around.
pub type Snapshot = openraft::Snapshot<CommittedLeaderId, NodeId, Member, SnapshotData>;

/// The state machine of one node. Applying touches memory only; the checkpoint follows behind.
pub struct Machine {
    shared: Arc<Shared>,
    disk: Arc<Disk>,
    /// Log entries that are refused instead of applied (ADR 0016).
    refused: Vec<u64>,
    /// The data directory, and the level of the log and the epoch for which it is marked.
    data: PathBuf,
    marked: (Level, Option<Epoch>),
}

impl Machine {
    #[must_use]
    pub fn new(shared: Arc<Shared>, disk: Arc<Disk>, refused: Vec<u64>, data: PathBuf) -> Self {
        Self { shared, disk, refused, data, marked: (Level::FIRST, None) }
    }

    /// Nothing of a new level is answered before older builds are kept away from this directory, and nothing of a new
    /// epoch before the directory names it.
    fn mark(&mut self) {
        let (level, epoch) = {
            let store = &self.shared.read().store;
            self.shared.set_epoch_pending(store.pending_epoch().is_some());
            (store.level(), store.restored_epoch())
        };
        if (level, epoch) > self.marked {
            match identity::mark(&self.data, level, epoch) {
                Ok(()) => self.marked = (level, epoch),
                // Once more with the next entry.
                Err(error) => {
                    tracing::warn!(%error, "the data directory is not marked for its level of the log");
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

    /// The whole batch under one lock, then the wakers, then the answers: whoever is answered or woken sees the state
    /// that answered or woke him.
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
                        "the cluster has gone on to level {} of the log and this version knows {}: start the newer version",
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
            return Err(io::Error::other("the snapshot stands elsewhere than announced"));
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

/// What a batch of entries has done.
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
    /// Wake those whom the changes concern; `None` if they cannot be told apart any more: everybody.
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
            // Nothing is no command: time passes, and that is all.
            let command = if is_refused { &[][..] } else { &payload.command };
            let reply = applied.store.apply(payload.time, command);
            if is_refused {
                tracing::warn!(index = entry.log_id.index, "log entry refused, as asked for");
            }
            applied.unsaved += payload.command.len() as u64;
            shared.sample_hash(&applied.store, before);
            reply
        }
    }
}

/// Tells openraft how far the durable checkpoint reaches. It builds nothing: the checkpoint *is* the snapshot, and is
/// spooled to a file only when a peer needs one.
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
