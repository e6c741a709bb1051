//! The directory that a restore writes to. A marker file flags it as unfinished until it has an identity.
//!
//! The marker is made durable first, and is locked while the restore runs. Files next to an unlocked marker are
//! therefore left over from an interrupted attempt: no node starts on them, and the next attempt removes them.

use std::any::Any;
use std::io;
use std::path::Path;

use crate::bootstrap::data_dir::data_error;
use crate::errors::StartError;
use crate::runtime::files::{self, OpenMode};
use crate::storage::data_dir::{self, RESTORING};
use crate::storage::{identity, member_key};

/// A directory that is locked and marked as the target of a restore.
pub(crate) struct TargetDir<'a> {
    data: &'a Path,
    _lock: Box<dyn Any + Send + Sync>,
}

impl<'a> TargetDir<'a> {
    /// Locks, marks and clears a directory that is absent, empty or unfinished. Fails without changing any other.
    pub(crate) fn acquire(data: &'a Path) -> Result<Self, StartError> {
        let files = files::current();
        let mark = data.join(RESTORING);
        data_dir::create_private(data).map_err(|error| data_error(data, &error))?;
        check_empty(data)?;
        let lock = files.lock(&mark).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                data_error(data, &"another restore or recovery is writing into this directory")
            }
            _ => data_error(data, &error),
        })?;
        // Another restore may have finished between the check and the lock.
        check_empty(data).inspect_err(|_| drop(files.remove(&mark)))?;
        let marked = files.open_as(&mark, OpenMode::OpenOrCreate).and_then(|_| files.sync_dir(data));
        let site = Self { data, _lock: lock };
        marked.and_then(|()| site.clear()).map_err(|error| data_error(data, &error))?;
        Ok(site)
    }

    /// Removes the marker. A failure is harmless, because the marker is ignored once there is an identity.
    pub(crate) fn finish(self) {
        let _ = files::current().remove(&self.data.join(RESTORING));
    }

    /// Empties the directory. If that fails, the marker stays.
    pub(crate) fn abandon(self) {
        if self.clear().is_ok() {
            self.finish();
        }
    }

    fn clear(&self) -> io::Result<()> {
        let files = files::current();
        data_dir::remove_node_files(self.data);
        match files.list(self.data)?.iter().find(|name| data_dir::is_node_file(name)) {
            Some(name) => Err(io::Error::other(format!("{name} is left over and cannot be removed"))),
            None => files.sync_dir(self.data),
        }
    }
}

fn check_empty(data: &Path) -> Result<(), StartError> {
    let names = files::current().list(data).map_err(|error| data_error(data, &error))?;
    let has = |wanted| names.iter().any(|name| name == wanted);
    let is_ours = |name: &str| has(RESTORING) && (name == RESTORING || data_dir::is_node_file(name));
    let held =
        match names.iter().find(|name| !is_ours(name) && !member_key::is_volume_metadata(name.as_ref())) {
            _ if has(identity::FILE) => "a node's data or a completed restore",
            Some(name) => name,
            None => return Ok(()),
        };
    let advice = "Move the contents away, or choose another directory with --data. --in-place moves a node's data aside";
    Err(data_error(data, &format_args!("the directory is not empty: it contains {held}. {advice}")))
}
