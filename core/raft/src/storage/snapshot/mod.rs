//! Snapshots: all rows of a durable checkpoint in one compressed, checksummed file.
//!
//! A peer that needs purged log entries receives such a file. The file is written from one read transaction, which
//! ends before the first byte is sent. Several followers can share it, and it is deleted with its last handle. A
//! received file is fully verified before anything is replaced, and its rows go into a new database file
//! ([`StagedCheckpoint`]).
//!
//! Invariant: a snapshot's position is that of a durable checkpoint, never later.
//!
//! The transport sends and rate-limits snapshots, openraft decides when one is needed, and a
//! [backup](crate::backup) has the same format. The tests are in `tests/it/snapshot.rs`.

mod contents;
mod format;
mod incoming;
mod reader;
mod writer;

use std::io::{self, Read};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use coracle_store::checkpoint::Table;

pub use self::contents::{RecordTotals, SnapshotHeadRow, SnapshotSummary, peek, verify_and_summarize};
pub use self::format::{FORMAT, MAGIC};
pub use self::incoming::IncomingSnapshot;
use self::reader::SnapshotReader;
pub use self::reader::TOO_SHORT;
pub(crate) use self::writer::SnapshotWriter;
use crate::runtime::files::{self, FileSystem, SequentialReader};
use crate::storage::checkpoint::{Checkpoint, CheckpointPosition, Error, StagedCheckpoint, table_name};
use crate::types::{LogId, SnapshotMeta};

/// The largest piece that [`SnapshotFile::pieces`] yields, in bytes.
pub const PIECE_BYTES: usize = 256 * 1024;
const EXTENSION: &str = "snapshot";

/// A snapshot on disk.
#[derive(Debug)]
pub struct SnapshotFile {
    /// Set for a complete, verified file in the snapshot directory, which is deleted on drop. `None` for a user's file.
    files: Option<Arc<dyn FileSystem>>,
    path: PathBuf,
    position: CheckpointPosition,
    length: u64,
}

impl SnapshotFile {
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the log position of its rows.
    #[must_use]
    pub fn position(&self) -> &CheckpointPosition {
        &self.position
    }

    /// Returns the position as openraft's snapshot metadata.
    #[must_use]
    pub fn meta(&self) -> SnapshotMeta {
        self.position.snapshot_meta()
    }

    /// Length of the file in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The bytes of the file in pieces of at most [`PIECE_BYTES`], each with its offset. Reads block.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn pieces(&self) -> io::Result<SnapshotPieces> {
        Ok(SnapshotPieces {
            file: SequentialReader::open(&*self.files.clone().unwrap_or_else(files::current), &self.path)?,
            offset: 0,
            length: self.length,
        })
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if let Some(Err(e)) = self.files.as_ref().map(|files| files.remove(&self.path)) {
            tracing::warn!(file = %self.path.display(), error = %e, "cannot remove a snapshot");
        }
    }
}

/// Iterator over the bytes of a snapshot file.
#[derive(Debug)]
pub struct SnapshotPieces {
    file: SequentialReader,
    offset: u64,
    length: u64,
}

impl Iterator for SnapshotPieces {
    type Item = io::Result<(u64, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        let offset = self.offset;
        let left = self.length - offset;
        if left == 0 {
            return None;
        }
        let mut piece = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(PIECE_BYTES)];
        if let Err(e) = self.file.read_exact(&mut piece) {
            self.offset = self.length;
            return Some(Err(e));
        }
        self.offset += piece.len() as u64;
        Some(Ok((offset, piece.into())))
    }
}

/// A shared handle to a snapshot file.
#[derive(Debug, Clone)]
pub struct SharedSnapshot(Arc<SnapshotFile>);

impl SharedSnapshot {
    fn new(file: SnapshotFile) -> Self {
        Self(Arc::new(file))
    }

    /// Opens a snapshot file that a user has saved. It is never deleted, and is verified as it is read.
    pub(crate) fn open_backup(path: &Path) -> Result<Self, Error> {
        let position = SnapshotReader::open(path)?.position().clone();
        let length = files::current().open_as(path, files::OpenMode::Read).and_then(|file| file.len());
        let length = length.map_err(Error::io("open", path))?;
        Ok(Self::new(SnapshotFile { files: None, path: path.to_owned(), position, length }))
    }
}

impl Deref for SharedSnapshot {
    type Target = SnapshotFile;

    fn deref(&self) -> &SnapshotFile {
        &self.0
    }
}

/// The directory of snapshot files. Its methods block on the disk.
#[derive(Debug)]
pub struct SnapshotDir {
    files: Arc<dyn FileSystem>,
    dir: PathBuf,
    next: AtomicU64,
    /// The last snapshot built here, while it is in use. Locked during a build, so that concurrent callers share it.
    last: Mutex<Weak<SnapshotFile>>,
}

impl SnapshotDir {
    /// Opens `dir`, and creates it if necessary. Snapshot files left there by an earlier process are deleted.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let files = files::current();
        files.create_dir(dir).map_err(Error::io("create directory", dir))?;
        for name in files.list(dir).map_err(Error::io("list", dir))? {
            let path = dir.join(name);
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                files.remove(&path).map_err(Error::io("remove", &path))?;
            }
        }
        Ok(Self { files, dir: dir.to_owned(), next: AtomicU64::new(1), last: Mutex::default() })
    }

    /// Returns a snapshot that reaches `at_least`, or the durable checkpoint if that is earlier or `at_least` is
    /// `None`. It reuses a snapshot that is in use if possible, and otherwise writes one from the durable checkpoint.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the checkpoint is corrupt; [`Error::Full`], [`Error::Io`].
    pub fn build(&self, checkpoint: &Checkpoint, at_least: Option<LogId>) -> Result<SharedSnapshot, Error> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let durable = checkpoint.position();
        let wanted = at_least.map_or(durable.applied, |id| durable.applied.min(Some(id)));
        if let Some(current) = last.upgrade()
            && current.position.cluster == durable.cluster
            && current.position.applied >= wanted
        {
            return Ok(SharedSnapshot(current));
        }
        let path = self.path();
        let (position, length) = writer::write_file(checkpoint, &path).inspect_err(|_| {
            let _ = self.files.remove(&path);
        })?;
        let snapshot =
            SharedSnapshot::new(SnapshotFile { files: Some(self.files.clone()), path, position, length });
        *last = Arc::downgrade(&snapshot.0);
        Ok(snapshot)
    }

    /// Starts receiving a snapshot of `length` bytes.
    ///
    /// # Errors
    /// [`Error::Full`], [`Error::Io`].
    pub fn receive(&self, length: u64) -> Result<IncomingSnapshot, Error> {
        IncomingSnapshot::create(self.files.clone(), self.path(), length)
    }

    fn path(&self) -> PathBuf {
        self.dir.join(format!("{}.{EXTENSION}", self.next.fetch_add(1, Ordering::Relaxed)))
    }
}

/// Reads a snapshot in one pass, writing its rows to a new database file of `checkpoint` and passing each to `each`.
/// Nothing is replaced before [`StagedCheckpoint::commit`]. Drop the result if the loaded data turns out to be invalid.
///
/// # Errors
/// [`Error::Snapshot`], [`Error::Newer`], [`Error::Older`], [`Error::Foreign`], [`Error::Backwards`]; [`Error::Row`]
/// with the error of `each`; [`Error::Full`], [`Error::Io`].
pub fn stage<'a, E>(
    checkpoint: &'a Checkpoint,
    snapshot: &SnapshotFile,
    mut each: impl FnMut(Table, &[u8], &[u8]) -> Result<(), E>,
) -> Result<StagedCheckpoint<'a>, Error>
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut rows = SnapshotReader::open(&snapshot.path)?;
    let position = rows.position().clone();
    if position != snapshot.position {
        let reason = "the file is not the one that was verified".to_owned();
        return Err(Error::Snapshot { file: snapshot.path.clone(), offset: 0, reason });
    }

    checkpoint.stage(&mut rows, position, |table, key, value| {
        each(table, key, value).map_err(|e| Error::Row {
            file: snapshot.path.clone(),
            table: table_name(table),
            source: e.into(),
        })
    })
}
