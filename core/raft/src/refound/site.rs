//! The directory that a new cluster is made in, marked as unfinished until it has its identity.
//!
//! The mark is on the disk before anything else, and locked while somebody works. So what lies beside a mark that nobody
//! holds is left over from an attempt that was cut short: no node starts on it, and the next attempt removes it.

use std::any::Any;
use std::io;
use std::path::Path;

use super::failed;
use crate::files::{self, Open};
use crate::node::StartError;
use crate::{identity, key, opening};

const MARK: &str = "RESTORING";

/// What to say of a directory without an identity, if it has the mark.
pub(crate) fn unfinished(data: &Path) -> Option<StartError> {
    let reason = "a `coracle snapshot restore` or `coracle recover` into it has not finished. Unless that is still running, repeat it: it begins anew there";
    let names = files::current().list(data).ok()?;
    names.iter().any(|name| name == MARK).then(|| failed(data, &reason))
}

/// See the module.
pub(super) struct Site<'a> {
    data: &'a Path,
    _lock: Box<dyn Any + Send + Sync>,
}

impl<'a> Site<'a> {
    /// Take a directory that is absent, empty or unfinished. Any other stays as it is.
    pub(super) fn take(data: &'a Path) -> Result<Self, StartError> {
        let (files, mark) = (files::current(), data.join(MARK));
        opening::create_private(data).map_err(|error| failed(data, &error))?;
        check_vacant(data)?;
        let lock = files.lock(&mark).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => failed(data, &"another restore or recovery is writing into it"),
            _ => failed(data, &error),
        })?;
        // Another one may have finished between the look and the lock.
        check_vacant(data).inspect_err(|_| drop(files.remove(&mark)))?;
        let marked = files.open_as(&mark, Open::Either).and_then(|_| files.sync_dir(data));
        let site = Self { data, _lock: lock };
        marked.and_then(|()| site.clear()).map_err(|error| failed(data, &error))?;
        Ok(site)
    }

    /// It has its identity, beside which a mark means nothing.
    pub(super) fn finish(self) {
        let _ = files::current().remove(&self.data.join(MARK));
    }

    /// Leave it empty, or else marked.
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
        _ if has(identity::FILE) => "the data of a node, or a restore that has finished",
        Some(name) => name,
        None => return Ok(()),
    };
    let advice = "Move that away, or choose another directory with --data";
    Err(failed(data, &format_args!("it is not empty: it holds {held}. {advice}")))
}
