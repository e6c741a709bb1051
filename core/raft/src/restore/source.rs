//! Reads the source of a restore into the new directory's checkpoint and into memory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use coracle_store::{Incarnation, Program, Store};
use openraft::storage::RaftLogReader;

use crate::bootstrap::data_dir::{data_error, open_log, unfinished_restore_error};
use crate::errors::StartError;
use crate::runtime::files::{self, OpenMode};
use crate::state::shared::{AppliedState, NodeShared};
use crate::state::state_machine::apply_entry;
use crate::storage::archive::Archive;
use crate::storage::checkpoint::CheckpointPosition;
use crate::storage::identity::NodeIdentity;
use crate::storage::snapshot;
use crate::storage::state_storage::{RaftSnapshotData, StateStorage};
use crate::types::Member;

/// The data from which a new cluster is created.
#[derive(Debug, Clone, Copy)]
pub enum RestoreSource<'a> {
    /// A snapshot file that was saved from a node.
    Snapshot(&'a Path),
    /// A data directory that is not in use. All entries in its log are applied, even those not known to be committed.
    Directory(&'a Path),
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
    let (store, position) = disk.install_blocking(&RaftSnapshotData::Received(file)).map_err(|error| {
        disk.close();
        StartError::Data(error.to_string())
    })?;
    let term = position.applied.map_or(0, |id| id.leader_id.term);
    let incarnation = store.incarnation();
    Ok((disk, SourceState { store, position, incarnation, term, own: Member::default() }))
}

async fn read_directory(
    from: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<StateStorage>, SourceState), StartError> {
    let old = NodeIdentity::read(from).map_err(StartError::Data)?;
    let foreign = || data_error(from, &"there is no IDENTITY file, so this is not a Coracle data directory");
    let old = old.ok_or_else(|| unfinished_restore_error(from).unwrap_or_else(foreign))?;
    let mut log = open_log(from, &old)?;
    copy(&from.join("state"), &data.join("state")).map_err(|error| data_error(data, &error))?;

    let (disk, store, CheckpointPosition { applied, membership, .. }) =
        StateStorage::open(data, program).map_err(StartError::Data)?;
    // Not from the log: its entry may be uncommitted, and the other members may have committed another incarnation.
    let incarnation = store.incarnation().or(old.incarnation);
    let shared =
        NodeShared::new(AppliedState { store, position: applied, membership, unsaved: 0 }, Archive::unused());
    // A crash during the installation of a snapshot can leave the entries that it replaces.
    let is_replaced = match applied {
        Some(id) => {
            log.id_at(id.index).await.map_err(|error| data_error(from, &error))?.is_some_and(|it| it != id)
        }
        None => false,
    };
    let end = log.stamp().last.filter(|_| !is_replaced).map_or(0, |last| last.index + 1);
    let mut next = applied.map_or(0, |id| id.index + 1);
    while next < end {
        let entries =
            log.limited_get_log_entries(next, end).await.map_err(|error| data_error(from, &error))?;
        let mut applied = shared.write();
        for entry in &entries {
            apply_entry(&shared, &mut applied, entry, false);
            // The new cluster begins with an empty history.
            drop(applied.store.take_evicted());
            if applied.store.level() > crate::runtime::newest_level() {
                return Err(data_error(
                    from,
                    &"written by a newer version: run `coracle recover` with that version",
                ));
            }
        }
        next += entries.len().max(1) as u64;
    }

    let AppliedState { store, position: applied, membership, .. } = shared.into_applied();
    let known = membership.membership().get_node(&old.node).cloned();
    let listed = || old.members.iter().find(|(id, _)| *id == old.node).map(|(_, member)| member.clone());
    let own = Member { key: None, since: None, ..known.or_else(listed).unwrap_or_default() };
    let terms = [log.stamp().vote.map(|vote| vote.leader_id.term), applied.map(|id| id.leader_id.term)];
    let term = terms.into_iter().flatten().max().unwrap_or(0);
    Ok((
        disk,
        SourceState {
            store,
            position: CheckpointPosition { cluster: old.cluster, applied, membership },
            incarnation,
            term,
            own,
        },
    ))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let files = files::current();
    files.create_dir(to)?;
    for name in files.list(from)? {
        files.copy_file(&from.join(&name), &to.join(&name))?;
        files.open_as(&to.join(name), OpenMode::Read)?.sync_all()?;
    }
    files.sync_dir(to)
}
