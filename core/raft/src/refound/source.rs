//! Reads the source of a restore into the new directory's checkpoint and into memory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use coracle_store::{Program, Store};
use openraft::storage::RaftLogReader;

use super::{failed, open_log, unfinished};
use crate::checkpoint::Position;
use crate::disk::{Disk, SnapshotData};
use crate::files::{self, Open};
use crate::identity::Identity;
use crate::machine::apply_entry;
use crate::node::StartError;
use crate::shared::{Applied, Shared};
use crate::snapshot;
use crate::types::Member;

/// The data from which a new cluster is created.
#[derive(Debug, Clone, Copy)]
pub enum Source<'a> {
    /// A snapshot file that was saved from a node.
    Snapshot(&'a Path),
    /// A data directory that is not in use. All entries in its log are applied, even those not known to be committed.
    Directory(&'a Path),
}

/// The state of the old cluster. The checkpoint of the new directory lacks only the store's next delta.
pub(super) struct State {
    pub store: Store,
    pub position: Position,
    /// The highest known term.
    pub term: u64,
    /// The member that owned the source, if the source records it.
    pub own: Member,
}

impl Source<'_> {
    pub(super) async fn read(
        self,
        data: &Path,
        program: fn() -> Box<dyn Program>,
    ) -> Result<(Arc<Disk>, State), StartError> {
        match self {
            Self::Snapshot(file) => of_snapshot(file, data, program),
            Self::Directory(from) => of_directory(from, data, program).await,
        }
    }
}

fn of_snapshot(
    file: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<Disk>, State), StartError> {
    let file = snapshot::SnapshotData::kept(file).map_err(|error| StartError::Data(error.to_string()))?;
    let (disk, ..) = Disk::open(data, program).map_err(StartError::Data)?;
    let (store, position) = disk.install_blocking(&SnapshotData::Received(file)).map_err(|error| {
        disk.close();
        StartError::Data(error.to_string())
    })?;
    let term = position.applied.map_or(0, |id| id.leader_id.term);
    Ok((disk, State { store, position, term, own: Member::default() }))
}

async fn of_directory(
    from: &Path,
    data: &Path,
    program: fn() -> Box<dyn Program>,
) -> Result<(Arc<Disk>, State), StartError> {
    let old = Identity::read(from).map_err(StartError::Data)?;
    let foreign = || failed(from, &"there is no IDENTITY file, so this is not a Coracle data directory");
    let old = old.ok_or_else(|| unfinished(from).unwrap_or_else(foreign))?;
    let mut log = open_log(from, &old)?;
    copy(&from.join("state"), &data.join("state")).map_err(|error| failed(data, &error))?;

    let (disk, store, Position { applied, membership, .. }) =
        Disk::open(data, program).map_err(StartError::Data)?;
    let shared = Shared::new(Applied { store, position: applied, membership, unsaved: 0 });
    let end = log.stamp().last.map_or(0, |last| last.index + 1);
    let mut next = applied.map_or(0, |id| id.index + 1);
    while next < end {
        let entries = log.limited_get_log_entries(next, end).await.map_err(|error| failed(from, &error))?;
        let mut applied = shared.write();
        for entry in &entries {
            apply_entry(&shared, &mut applied, entry, false);
            if applied.store.level() > crate::world::newest_level() {
                return Err(failed(
                    from,
                    &"written by a newer version: run `coracle recover` with that version",
                ));
            }
        }
        next += entries.len().max(1) as u64;
    }

    let Applied { store, position: applied, membership, .. } = shared.into_applied();
    let known = membership.membership().get_node(&old.node).cloned();
    let listed = || old.members.iter().find(|(id, _)| *id == old.node).map(|(_, member)| member.clone());
    let own = Member { key: None, since: None, ..known.or_else(listed).unwrap_or_default() };
    let terms = [log.stamp().vote.map(|vote| vote.leader_id.term), applied.map(|id| id.leader_id.term)];
    let term = terms.into_iter().flatten().max().unwrap_or(0);
    Ok((disk, State { store, position: Position { cluster: old.cluster, applied, membership }, term, own }))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let files = files::current();
    files.create_dir(to)?;
    for name in files.list(from)? {
        files.copy_file(&from.join(&name), &to.join(&name))?;
        files.open_as(&to.join(name), Open::Read)?.sync_all()?;
    }
    files.sync_dir(to)
}
