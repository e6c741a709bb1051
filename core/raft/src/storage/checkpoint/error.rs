//! The errors of checkpoints and snapshots.

use std::cmp::Ordering;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::types::LogId;

/// Why a checkpoint or a snapshot could not be written, read or replaced. The caller must never continue with missing
/// rows: it stops the node, drops the snapshot, or retries if the error is [transient](Error::is_transient).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The checkpoint is corrupt.
    #[error(
        "checkpoint damaged; stop this node, move its data directory away and let it join again as a new member \
         (for a single-node cluster, restore a backup) file={file} place={place} reason={reason}",
        file = .file.display()
    )]
    Damaged { file: PathBuf, place: String, reason: String },
    /// A snapshot is corrupt. Nothing has been replaced, and another snapshot is needed.
    #[error("snapshot damaged; use another snapshot file={file} offset={offset} reason={reason}", file = .file.display())]
    Snapshot { file: PathBuf, offset: u64, reason: String },
    /// Written by a newer version of this program.
    #[error(
        "written by a newer version; start that version or upgrade this one file={file} format={found} \
         newest_known={known}",
        file = .file.display()
    )]
    Newer { file: PathBuf, found: u32, known: u32 },
    /// Written by an earlier version of this program, whose rows this one does not read.
    #[error(
        "written by an earlier version; start that version or use an empty directory file={file} format={found} \
         oldest_known={known}",
        file = .file.display()
    )]
    Older { file: PathBuf, found: u32, known: u32 },
    /// Another process has the checkpoint open.
    #[error("checkpoint in use by another process file={file}", file = .file.display())]
    Locked { file: PathBuf },
    /// A snapshot of another cluster.
    #[error("the data belongs to another cluster expected={expected:032x} actual={actual:032x}")]
    Foreign { expected: u128, actual: u128 },
    /// The offered position precedes the durable one, so these rows are outdated.
    #[error("the data is older than the durable checkpoint durable={durable} offered={offered}", durable = DisplayLogId(.durable), offered = DisplayLogId(.offered))]
    Backwards { durable: Option<LogId>, offered: Option<LogId> },
    /// The consumer of the rows rejected one.
    #[error("cannot load a row: {source} file={file} table={table}", file = .file.display())]
    Row { file: PathBuf, table: &'static str, source: Box<dyn std::error::Error + Send + Sync> },
    /// The disk is full. The durable data is intact, and the same write may be retried.
    #[error("no space left action={action} file={file}", file = .file.display())]
    Full { action: &'static str, file: PathBuf },
    /// Any other file system or disk error.
    #[error("cannot use the file: {source} action={action} file={file}", file = .file.display())]
    Io { action: &'static str, file: PathBuf, source: io::Error },
    /// The checkpoint thread has stopped, after an earlier failure or at shutdown; nothing was written.
    #[error("checkpoints have stopped")]
    Stopped,
}

struct DisplayLogId<'a>(&'a Option<LogId>);

impl fmt::Display for DisplayLogId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(id) => write!(f, "{id}"),
            None => f.write_str("none"),
        }
    }
}

impl Error {
    /// Returns whether the error is transient: nothing has changed, and the same operation may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        // A reader, such as a snapshot being written, may still hold the file that has to be reopened.
        matches!(self, Self::Full { .. } | Self::Locked { .. })
    }

    /// Returns an adapter for `map_err` that adds the action and the file to an IO error.
    pub(crate) fn io<'a>(action: &'static str, file: &'a Path) -> impl Fn(io::Error) -> Self + 'a {
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::Full { action, file: file.to_owned() }
            }
            _ => Self::Io { action, file: file.to_owned(), source },
        }
    }

    /// Fails unless the format version `found` is the `known` one.
    pub(crate) fn check_format(file: &Path, found: u32, known: u32) -> Result<(), Self> {
        let file = || file.to_owned();
        match found.cmp(&known) {
            Ordering::Less => Err(Self::Older { file: file(), found, known }),
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(Self::Newer { file: file(), found, known }),
        }
    }

    pub(crate) fn damaged(file: &Path, place: &str, reason: &(impl fmt::Display + ?Sized)) -> Self {
        Self::Damaged { file: file.to_owned(), place: place.to_owned(), reason: reason.to_string() }
    }

    /// Returns an adapter for `map_err` that converts any redb error.
    pub(crate) fn redb<'a, E: Into<redb::Error>>(
        action: &'static str,
        file: &'a Path,
    ) -> impl Fn(E) -> Self + 'a {
        move |e| match e.into() {
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => {
                Self::Locked { file: file.to_owned() }
            }
            redb::Error::Io(e) => match e.kind() {
                // redb uses these kinds for a file that is not a database or is truncated.
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::damaged(file, action, &e),
                _ => Self::io(action, file)(e),
            },
            e @ (redb::Error::PreviousIo
            | redb::Error::LockPoisoned(_)
            | redb::Error::DatabaseClosed
            | redb::Error::Backend(_)
            | redb::Error::Unsupported) => {
                Self::Io { action, file: file.to_owned(), source: io::Error::other(e) }
            }
            e => Self::damaged(file, action, &e),
        }
    }
}

impl From<Error> for io::Error {
    fn from(e: Error) -> Self {
        let kind = match &e {
            Error::Damaged { .. }
            | Error::Snapshot { .. }
            | Error::Newer { .. }
            | Error::Older { .. }
            | Error::Row { .. } => io::ErrorKind::InvalidData,
            Error::Full { .. } => io::ErrorKind::StorageFull,
            Error::Io { source, .. } => source.kind(),
            Error::Locked { .. } | Error::Foreign { .. } | Error::Backwards { .. } | Error::Stopped => {
                io::ErrorKind::Other
            }
        };
        Self::new(kind, e)
    }
}
