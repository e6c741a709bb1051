//! An in-memory disk for tests that can fail in all the ways in which a real one can.
//!
//! On a power failure, unsynced data may be lost sector by sector and in any order. Unsynced name changes are lost
//! newest first, because file systems journal them in order. A write can be torn, an operation can fail, and the disk
//! can fill up. After a failed sync the data stays visible but never becomes durable, as on Linux. Directories are
//! durable at once. The same seed and the same operations give the same outcome.

mod contents;
mod directories;
mod disk;
mod file;
mod pages;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use self::disk::SimDiskState;

/// The operations that can fail. All but reads are counted, and the machine can crash during them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    Rename,
    Remove,
    SyncDir,
    Write,
    /// Reserving space, or setting the length.
    Allocate,
    Sync,
    Read,
}

/// How much of the unsynced data is lost at a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataLoss {
    /// Nothing is lost, as when only the process dies.
    Nothing,
    /// A random part is lost, as in a power failure.
    Some,
    /// All of it is lost.
    All,
}

/// A simulated disk. Clones refer to the same disk.
#[derive(Debug, Clone)]
pub struct SimDisk(Arc<Mutex<SimDiskState>>);

impl SimDisk {
    /// Creates an empty, healthy disk that has no capacity limit and reports no size.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(SimDiskState::new(SmallRng::seed_from_u64(seed)))))
    }

    /// Returns a healthy disk of the same capacity that durably holds what is currently visible on this one.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.disk().copy())))
    }

    /// Crashes during the `n`-th counted operation from now (0 is the next). That operation takes partial effect, and
    /// it and all later ones fail until [`SimDisk::restart`].
    pub fn crash_after(&self, n: u64) {
        let mut disk = self.disk();
        disk.crash_at = Some(disk.operations + n);
    }

    /// Crashes now.
    pub fn crash(&self) {
        self.disk().crashed = true;
    }

    /// Whether the disk has crashed.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.disk().crashed
    }

    /// Returns the number of counted operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.disk().operations
    }

    /// Makes the `n`-th operation of this kind from now (0 is the next) fail without effect. After a failed sync, the
    /// data that it should have written never becomes durable.
    pub fn fail(&self, operation: Operation, n: u64, error: io::ErrorKind) {
        self.disk().failing.push((operation, n, error));
    }

    /// Returns how many operations have failed because of [`SimDisk::fail`].
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.disk().failed
    }

    /// Cancels the pending effects of [`SimDisk::crash_after`] and [`SimDisk::fail`].
    pub fn cancel_faults(&self) {
        let mut disk = self.disk();
        disk.crash_at = None;
        disk.failing.clear();
    }

    /// Makes overwriting need as much free space as new data, as on Btrfs.
    pub fn copy_on_write(&self) {
        self.disk().is_copy_on_write = true;
    }

    /// Sets the limit on the [used](SimDisk::used) space in bytes. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk().capacity = bytes;
    }

    /// Makes each sync of a file take this long.
    pub fn set_sync_latency(&self, latency: Duration) {
        self.disk().sync_latency = latency;
    }

    /// Returns the bytes used by files that have a name or a handle, in whole pages that are reserved or written.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.disk().used()
    }

    /// Restarts after a crash or a normal exit. `loss` decides what happens to unsynced data. All handles and locks
    /// become invalid, and all pending faults are cancelled.
    pub fn restart(&self, loss: DataLoss) {
        self.cancel_faults();
        self.disk().restart(loss);
    }

    /// The visible contents of a file.
    #[must_use]
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.disk();
        disk.names.get(path).map(|file| disk.files[file].visible.to_vec())
    }

    /// Durably replaces or creates a file, bypassing open handles and fault injection.
    pub fn set_contents(&self, path: &Path, bytes: &[u8]) {
        let mut disk = self.disk();
        disk.sync_names();
        let file = disk.add();
        disk.file(file).write(bytes, 0);
        disk.file(file).sync();
        disk.names.insert(path.to_owned(), file);
        disk.durable_names.insert(path.to_owned(), file);
    }

    /// Durably removes a file, bypassing fault injection.
    pub fn force_remove(&self, path: &Path) {
        let mut disk = self.disk();
        disk.sync_names();
        disk.names.remove(path);
        disk.durable_names.remove(path);
    }

    /// Flips one bit of a file, both in what open handles read and in what survives a power cut.
    pub fn flip_bit(&self, path: &Path, bit: usize) {
        let mut disk = self.disk();
        if let Some(file) = disk.names.get(path).copied() {
            disk.file(file).flip_bit(bit);
        }
    }

    /// The path of each file.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.disk().names.keys().cloned().collect()
    }

    /// Each file with its visible contents.
    #[must_use]
    pub fn image(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let disk = self.disk();
        disk.names.iter().map(|(path, file)| (path.clone(), disk.files[file].visible.to_vec())).collect()
    }

    fn disk(&self) -> MutexGuard<'_, SimDiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
