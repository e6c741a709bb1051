//! Reads the source of a restore into the new directory's checkpoint and into memory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use coracle_store::{Incarnation, Program, Store};
use openraft::storage::RaftLogReader;

use crate::bootstrap::data_dir::{OpenStorage, data_error, open_storage, unfinished_restore_error};
use crate::errors::StartError;
use crate::runtime::files::{self, OpenMode};
use crate::state::shared::{AppliedState, NodeShared};
use crate::state::state_machine::apply_entry;
use crate::storage::archive::Archive;
use crate::storage::checkpoint::CheckpointPosition;
use crate::storage::data_dir::{HIGH_WATER, LOG, STATE};
use crate::storage::identity::NodeIdentity;
use crate::storage::snapshot;
use crate::storage::state_storage::{RaftSnapshotData, StateStorage};
use crate::storage::wal::{self, Wal};
use crate::types::Member;

/// The data from which a new cluster is created.
#[derive(Debug, Clone, Copy)]
pub enum RestoreSource<'a> {
    /// A snapshot file that was saved from a node.
    Snapshot(&'a Path),
    /// A data directory that is not in use. All entries in its log are applied, even those not known to be committed.
    Directory(&'a Path),
    /// Only the checkpoint of such a directory. Writes after the checkpoint are lost.
    Checkpoint(&'a Path),
}

/// The state of the old cluster. The checkpoint of the new directory lacks only the store's next delta.
pub(crate) struct SourceState {
    pub store: Store,
    pub position: CheckpointPosition,
    /// The incarnation, if it is known to be committed.
    pub incarnation: Option<Incarnation>,
    /// The highest known term.
    pub term: u64,
    /// The member that owned the source, if the source records it.
    pub own: Member,
    /// Whether that member required peer authentication, if the source records it.
    pub requires_peer_auth: Option<bool>,
}

impl SourceState {
    fn new(store: Store, position: CheckpointPosition, identity: Option<&NodeIdentity>) -> Self {
        let own = identity.and_then(|old| {
            let listed = || old.members.iter().find(|(id, _)| *id == old.node).map(|(_, member)| member);
            position.membership.membership().get_node(&old.node).or_else(listed).cloned()
        });
        Self {
            incarnation: store.incarnation(),
            term: position.applied.map_or(0, |id| id.leader_id.term),
            own: Member { key: None, since: None, ..own.unwrap_or_default() },
            requires_peer_auth: identity.and_then(|old| old.requires_peer_auth),
            store,
            position,
        }
    }
}

impl RestoreSource<'_> {
    pub(crate) async fn read(
        self,
        data: &Path,
        program: fn() -> Box<dyn Program>,
    ) -> Result<(Arc<StateStorage>, SourceState), StartError> {
        match self {
            Self::Snapshot(file) => read_snapshot(file, data, program),
            Self::Directory(from) => read_directory(from, data, program).await,
            Self::Checkpoint(from) => read_checkpoint(from, data, program),
        }
    }
}

fn read_snapshot(
    file: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<StateStorage>, SourceState), StartError> {
    let file =
        snapshot::SharedSnapshot::open_backup(file).map_err(|error| StartError::Data(error.to_string()))?;
    let (disk, ..) = StateStorage::open(data, program).map_err(StartError::Data)?;
    let installed = disk.install_blocking(&RaftSnapshotData::Received(file));
    let (store, position) = installed.and_then(|position| Ok((disk.load()?, position))).map_err(|error| {
        disk.close();
        StartError::Data(error.to_string())
    })?;
    Ok((disk, SourceState::new(store, position, None)))
}

async fn read_directory(
    from: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<StateStorage>, SourceState), StartError> {
    // Opening repairs files and creates others, so it is done on a copy.
    let old = copy_directory(from, data, true)?;
    let OpenStorage { wal: mut log, disk, applied: checkpointed, log_end } =
        open_storage(data, &old, None, program).await.map_err(|error| unusable(&error, from, data))?;
    // A node can start like this, because its peers notice if it has lost entries. A recovery has no peers to ask.
    if log_end.zip(checkpointed.position).is_some_and(|(last, applied)| last.index < applied.index) {
        disk.close();
        let reason = "the log ends before the checkpoint: it is outdated, or the member stopped while it was catching up. To use the checkpoint alone, pass --without-log";
        return Err(data_error(&from.join(LOG), &reason));
    }
    // Not from the log: its entry may be uncommitted, and the other members may have committed another incarnation.
    let incarnation = checkpointed.store.incarnation().or(old.incarnation);
    let replayed = replay(&mut log, checkpointed, &old).await.inspect_err(|_| disk.close());
    let AppliedState { store, position: applied, membership, .. } =
        replayed.map_err(|error| unusable(&data_error(&data.join(LOG), &error), from, data))?;
    let voted_term = log.stamp().vote.map_or(0, |vote| vote.leader_id.term);
    drop(log);
    let files = files::current();
    let removed = files.remove_dir(&data.join(LOG)).and_then(|()| files.remove(&data.join(HIGH_WATER)));
    removed.map_err(|error| data_error(data, &error))?;

    let state =
        SourceState::new(store, CheckpointPosition { cluster: old.cluster, applied, membership }, Some(&old));
    Ok((disk, SourceState { incarnation, term: state.term.max(voted_term), ..state }))
}

fn read_checkpoint(
    from: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<StateStorage>, SourceState), StartError> {
    let old = copy_directory(from, data, false)?;
    let (disk, store, position) =
        StateStorage::open(data, program).map_err(|error| unusable(&StartError::Data(error), from, data))?;
    // The checkpoint that a restore writes has no incarnation yet.
    if position.cluster != old.cluster
        || store.incarnation().zip(old.incarnation).is_some_and(|(found, ours)| found != ours)
    {
        disk.close();
        return Err(data_error(&from.join(STATE), &"there is no checkpoint of this member's cluster"));
    }
    Ok((disk, SourceState::new(store, position, Some(&old))))
}

/// Applies all entries after the checkpoint.
async fn replay(
    log: &mut Wal,
    checkpointed: AppliedState,
    identity: &NodeIdentity,
) -> io::Result<AppliedState> {
    let mut next = checkpointed.position.map_or(0, |id| id.index + 1);
    let end = log.stamp().last.map_or(0, |last| last.index + 1);
    let shared = NodeShared::new(checkpointed, Archive::unused());

    while next < end {
        // A read silently starts after the purged entries.
        let entries = log.limited_get_log_entries(next, end).await?;
        if entries.first().is_none_or(|first| first.log_id.index != next) {
            return Err(io::Error::other(format!(
                "the log lacks entry {next}, which follows the checkpoint"
            )));
        }

        let mut applied = shared.write();
        for entry in &entries {
            apply_entry(&shared, &mut applied, entry, false);
            // The new cluster begins with an empty history.
            drop(applied.store.take_evicted());
            if applied.store.level() > crate::runtime::newest_level() {
                return Err(io::Error::other(
                    "written by a newer version: run `coracle recover` with that version",
                ));
            }
        }
        next += entries.len() as u64;
    }

    let applied = shared.into_applied();
    let incarnation = applied.store.incarnation();
    // The first entry is the one that each initial member writes for itself.
    if next <= 1 || (incarnation.is_none() && identity.incarnation.is_some()) {
        Err(io::Error::other(
            "this member lacks its cluster's data: it was catching up, or its files are outdated",
        ))
    } else if identity.incarnation.is_some_and(|ours| incarnation != Some(ours)) {
        Err(io::Error::other("the log belongs to another cluster with the same cluster ID"))
    } else {
        Ok(applied)
    }
}

/// Copies the checkpoint and possibly the log, unless a node is using them, and returns their owner. Missing files are
/// reported when the copy is opened.
fn copy_directory(from: &Path, to: &Path, with_log: bool) -> Result<NodeIdentity, StartError> {
    let old = NodeIdentity::read(from).map_err(StartError::Data)?;
    let foreign = || data_error(from, &"there is no IDENTITY file, so this is not a Coracle data directory");
    let old = old.ok_or_else(|| unfinished_restore_error(from).unwrap_or_else(foreign))?;

    let files = files::current();
    let list = |folder: &str| match files.list(&from.join(folder)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(|error| data_error(&from.join(folder), &error)),
    };

    let has_lock_file = list(LOG)?.iter().any(|name| name == wal::LOCK_FILE);
    let lock = has_lock_file.then(|| wal::lock(&*files, &from.join(LOG))).transpose();
    let _lock = lock.map_err(|error| data_error(from, &error))?;

    let copy = |folder: &str, is_needed: fn(&str) -> bool| {
        let names = list(folder)?;
        let source = from.join(folder);
        let target = to.join(folder);
        let copy_all = || {
            files.create_dir(&target)?;
            for name in names.iter().filter(|name| is_needed(name)) {
                files.copy_file(&source.join(name), &target.join(name))?;
                files.open_as(&target.join(name), OpenMode::Read)?.sync_all()?;
            }
            files.sync_dir(&target)
        };
        copy_all().map_err(|error| data_error(to, &format_args!("cannot copy {}: {error}", source.display())))
    };

    if with_log {
        copy("", |name| name == HIGH_WATER)?;
        copy(LOG, wal::is_segment)?;
    }
    copy(STATE, |_| true).map(|()| old)
}

/// Rewrites an error about the copy in `data`, so that it names the files in `from`.
fn unusable(error: &StartError, from: &Path, data: &Path) -> StartError {
    let reason = [LOG, STATE, HIGH_WATER].iter().fold(error.to_string(), |text, part| {
        text.replace(&*data.join(part).to_string_lossy(), &from.join(part).to_string_lossy())
    });
    StartError::Data(format!(
        "this directory cannot be recovered completely. Keep it, and recover another member or restore a backup; see /docs/operations/disaster-recovery. Cause: {reason}"
    ))
}
