//! Writes a backup to a temporary file. An existing file of the final name is replaced only once the new one is
//! complete and synced.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use coracle_raft::runtime;
use coracle_raft::storage::snapshot::SnapshotSummary;
use futures::Stream;
use tempfile::NamedTempFile;

use super::Error;
use super::copy::{CopyProgress, copy_checked};

const PREFIX: &str = ".coracle-snapshot-";
const SUFFIX: &str = ".partial";
/// Bytes written between syncs. With one sync at the end, a gigabyte could queue ahead of the next fsync of a node's
/// log.
const SYNC_INTERVAL_BYTES: usize = 2 << 20;
/// An empty temporary file younger than this is not removed, because its writer may be about to lock it.
const LOCK_GRACE: Duration = Duration::from_mins(1);

/// A hidden file of mode 0600, locked while it is written. Dropping it removes the file.
#[derive(Debug)]
pub struct TempBackup {
    file: NamedTempFile,
    dir: PathBuf,
}

impl TempBackup {
    /// Creates a temporary file in `dir`, and removes those that killed processes have left there.
    ///
    /// # Errors
    /// The directory is not writable.
    pub async fn create(dir: &Path) -> Result<Self, Error> {
        let dir = dir.to_owned();
        runtime::run_blocking(move || {
            let file = tempfile::Builder::new().prefix(PREFIX).suffix(SUFFIX).tempfile_in(&dir);
            // Keep only the error's kind: its message names the temporary file, which means nothing to the user.
            let file = file.map_err(|error| Error::file("write into", &dir)(error.kind().into()))?;
            // If the file system has no locks, abandoned files cannot be told from active ones, so none is removed.
            if file.as_file().try_lock().is_ok() {
                remove_abandoned(&dir);
            }
            Ok(Self { file, dir })
        })
        .await
    }

    /// Writes a backup to the file, checks it and syncs it.
    ///
    /// # Errors
    /// See [`copy_checked`].
    pub async fn write_backup<E: Display>(
        &self,
        chunks: impl Stream<Item = Result<Bytes, E>>,
        taken: CopyProgress,
    ) -> Result<SnapshotSummary, Error> {
        let file = self.file.as_file().try_clone().map_err(Error::file("write", &self.dir))?;
        copy_checked(chunks, PeriodicSyncFile { file, unsynced: 0 }, &self.dir, taken).await
    }

    /// Durably renames the file to `path`, which must be in the same directory.
    ///
    /// # Errors
    /// The rename or the sync of the directory fails.
    pub async fn persist(self, path: PathBuf) -> Result<(), Error> {
        runtime::run_blocking(move || {
            self.file.persist(&path).map_err(|failed| Error::file("rename to", &path)(failed.error))?;
            match File::open(&self.dir).and_then(|dir| dir.sync_all()) {
                // Some network mounts cannot sync a directory, and a write-only directory cannot be opened.
                Err(error) if !is_sync_unsupported(&error) => Err(Error::file("sync", &self.dir)(error)),
                _ => Ok(()),
            }
        })
        .await
    }
}

fn is_sync_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported)
}

/// Removes the temporary files that no process is writing any more.
fn remove_abandoned(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_draft = name.to_str().is_some_and(|name| name.starts_with(PREFIX) && name.ends_with(SUFFIX));
        let is_begun = |it: fs::Metadata| {
            let is_old = it.modified().is_ok_and(|at| at.elapsed().is_ok_and(|age| age > LOCK_GRACE));
            it.is_file() && (it.len() > 0 || is_old)
        };
        if is_draft
            && entry.metadata().is_ok_and(is_begun)
            && File::options().write(true).open(entry.path()).is_ok_and(|file| file.try_lock().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// A file that is synced periodically while it is written, and completely on `flush`.
struct PeriodicSyncFile {
    file: File,
    unsynced: usize,
}

impl Write for PeriodicSyncFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= SYNC_INTERVAL_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
            // The file will not be read soon, and its pages would evict the node's database from the page cache.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        }
        self.file.write(bytes).inspect(|written| self.unsynced += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.sync_all()
    }
}
