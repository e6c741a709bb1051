//! The directory that a restore writes to. A marker file flags it as unfinished until it has an identity.
//!
//! The marker is made durable first, and is locked while the restore runs. Files next to an unlocked marker are
//! therefore left over from an interrupted attempt: no node starts on them, and the next attempt removes them.

use std::any::Any;
use std::io;
use std::path::Path;

use super::failed;
use crate::files::{self, Open};
use crate::node::StartError;
use crate::{identity, key, opening};

const MARK: &str = "RESTORING";

/// Returns the error for a directory without an identity, if it has the marker.
pub(crate) fn unfinished(data: &Path) -> Option<StartError> {
    let reason = "a `coracle snapshot restore` or `coracle recover` into this directory has not finished. Unless it is still running, run it again to start over";
    let names = files::current().list(data).ok()?;
    names.iter().any(|name| name == MARK).then(|| failed(data, &reason))
}

/// A directory that is locked and marked as the target of a restore.
pub(super) struct Site<'a> {
    data: &'a Path,
    _lock: Box<dyn Any + Send + Sync>,
}

impl<'a> Site<'a> {
    /// Locks, marks and clears a directory that is absent, empty or unfinished. Fails without changing any other.
    pub(super) fn take(data: &'a Path) -> Result<Self, StartError> {
        let (files, mark) = (files::current(), data.join(MARK));
        opening::create_private(data).map_err(|error| failed(data, &error))?;
        check_vacant(data)?;
        let lock = files.lock(&mark).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                failed(data, &"another restore or recovery is writing into this directory")
            }
            _ => failed(data, &error),
        })?;
        // Another restore may have finished between the check and the lock.
        check_vacant(data).inspect_err(|_| drop(files.remove(&mark)))?;
        let marked = files.open_as(&mark, Open::Either).and_then(|_| files.sync_dir(data));
        let site = Self { data, _lock: lock };
        marked.and_then(|()| site.clear()).map_err(|error| failed(data, &error))?;
        Ok(site)
    }

    /// Removes the marker. A failure is harmless, because the marker is ignored once there is an identity.
    pub(super) fn finish(self) {
        let _ = files::current().remove(&self.data.join(MARK));
    }

    /// Empties the directory. If that fails, the marker stays.
    pub(super) fn abandon(self) {
        if self.clear().is_ok() {
            self.finish();
        }
    }

    fn clear(&self) -> io::Result<()> {
        let files = files::current();
        opening::forget(self.data);
        match files.list(self.data)?.iter().find(|name| opening::is_forgotten(name)) {
            Some(name) => Err(io::Error::other(format!("{name} is left over and cannot be removed"))),
            None => files.sync_dir(self.data),
        }
    }
}

fn check_vacant(data: &Path) -> Result<(), StartError> {
    let names = files::current().list(data).map_err(|error| failed(data, &error))?;
    let has = |wanted| names.iter().any(|name| name == wanted);
    let is_ours = |name: &str| has(MARK) && (name == MARK || opening::is_forgotten(name));
    let held = match names.iter().find(|name| !is_ours(name) && !key::is_of_volume(name.as_ref())) {
        _ if has(identity::FILE) => "a node's data or a completed restore",
        Some(name) => name,
        None => return Ok(()),
    };
    let advice = "Move the contents away, or choose another directory with --data";
    Err(failed(data, &format_args!("the directory is not empty: it contains {held}. {advice}")))
}
