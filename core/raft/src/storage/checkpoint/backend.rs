//! The storage backend that redb writes to. It paces the syncs, and makes write errors permanent.

use std::fmt::Debug;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use coracle_store::InjectedBug;
use redb::{BackendError, StorageBackend};

use crate::runtime::files::{FileSystem, OpenMode};
use crate::runtime::priority;

/// Opens database files. Production uses [`FileSystem`]. Tests substitute a disk that fails, fills up or loses
/// unsynced data.
pub trait DatabaseOpener: Debug + Send + Sync {
    /// Opens an existing file, or with `create` a new one, for reading and writing.
    ///
    /// # Errors
    /// If the file cannot be opened or created.
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn StorageBackend>>;
}

impl DatabaseOpener for Arc<dyn FileSystem> {
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn StorageBackend>> {
        let file = self.open_as(path, if create { OpenMode::CreateNew } else { OpenMode::Write })?;
        if create {
            file.keep_in_place();
        }
        file.into_database()
    }
}

/// A file that is synced periodically while it is written, and that rejects all changes after an error.
///
/// The operating system reports a lost page only once, to the next sync, and later syncs succeed. redb ignores the
/// errors of writes that it does not need yet, and such a write may be the one that syncs. So the first error is
/// remembered here, and no later commit can succeed.
#[derive(Debug)]
pub(super) struct PacedFile {
    file: Box<dyn StorageBackend>,
    unsynced: AtomicU64,
    unsynced_max: u64,
    failed: OnceLock<(io::ErrorKind, String)>,
}

impl PacedFile {
    pub(super) fn new(file: Box<dyn StorageBackend>, unsynced_max: u64) -> Self {
        Self { file, unsynced: AtomicU64::new(0), unsynced_max, failed: OnceLock::new() }
    }

    /// Runs a change to the file, unless an earlier change has failed.
    fn change(
        &self,
        change: impl FnOnce(&dyn StorageBackend) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        if let Some((kind, reason)) = self.failed.get() {
            return Err(io::Error::new(*kind, format!("an earlier write failed: {reason}")).into());
        }

        change(&*self.file).map_err(io::Error::from).map_err(|e| {
            let _ = self.failed.set((e.kind(), e.to_string()));
            e.into()
        })
    }
}

impl StorageBackend for PacedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.change(|file| file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.unsynced.store(0, Ordering::Relaxed);
        if InjectedBug::CheckpointNotSynced.is_on() {
            return Ok(());
        }
        self.change(StorageBackend::sync_data)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(|file| file.write(offset, data))?;
        let length = data.len() as u64;
        if self.unsynced.fetch_add(length, Ordering::Relaxed) + length >= self.unsynced_max {
            self.sync_data()?;
        }
        // A commit writes thousands of pages, one by one.
        priority::pause_if_due();
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
