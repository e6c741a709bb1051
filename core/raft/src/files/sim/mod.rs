//! A disk in memory that behaves as badly as a real one may.
//!
//! What was not synced may be lost at a power cut, sector by sector and in any order; names not synced are lost
//! from the latest backwards (file systems journal them in order). A write can be cut in its middle, an operation
//! can fail, the disk can run full. After a failed sync the data stays visible but will never be written, as on
//! Linux. Directories are durable at once. The same seed and the same operations give the same outcome.

mod contents;
mod disk;
mod file;
mod names;
mod pages;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use self::disk::Disk;

/// Operations that can fail. All but reads are counted, and the machine can crash in them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    Rename,
    Remove,
    SyncDir,
    Write,
    /// Reserving room, or setting the length.
    Allocate,
    Sync,
    Read,
}

/// What a restart finds of that which was not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Everything is there: only the process died.
    Nothing,
    /// A random part is there: the power failed.
    Some,
    /// None of it is there.
    All,
}

/// The disk. Clones are the same disk.
#[derive(Debug, Clone)]
pub struct SimDisk(Arc<Mutex<Disk>>);

impl SimDisk {
    /// An empty, healthy disk that has no limit and says no size.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Disk::new(SmallRng::seed_from_u64(seed)))))
    }

    /// Another disk of the same capacity, healthy, that durably holds what is visible on this one now.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.disk().copy())))
    }

    /// Stop everything in the middle of the `n`-th counted operation from now (0 is the next): it takes partial
    /// effect, it and all later ones fail until [`SimDisk::restart`].
    pub fn crash_after(&self, n: u64) {
        let mut disk = self.disk();
        disk.crash_at = Some(disk.operations + n);
    }

    /// Stop everything now.
    pub fn crash(&self) {
        self.disk().crashed = true;
    }

    /// Whether the disk has crashed.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.disk().crashed
    }

    /// Counted operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.disk().operations
    }

    /// Let the `n`-th operation of this sort from now (0 is the next) fail without effect; a sync that fails also
    /// forgets for good what it should have written.
    pub fn fail(&self, operation: Operation, n: u64, error: io::ErrorKind) {
        self.disk().failing.push((operation, n, error));
    }

    /// How many operations have failed in that way.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.disk().failed
    }

    /// Call off what [`SimDisk::crash_after`] and [`SimDisk::fail`] have not done yet.
    pub fn heal(&self) {
        let mut disk = self.disk();
        disk.crash_at = None;
        disk.failing.clear();
    }

    /// From now on what is written over needs room as if it were new, as on btrfs.
    pub fn copy_on_write(&self) {
        self.disk().copying = true;
    }

    /// Give the disk a size, which limits what is [used](SimDisk::used); `None` lifts the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.disk().capacity = bytes;
    }

    /// Let each sync of a file take this long.
    pub fn set_sync_latency(&self, latency: Duration) {
        self.disk().sync_latency = latency;
    }

    /// Room that the files with a name or a handle take: whole pages, reserved or written.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.disk().used()
    }

    /// Come back after a crash or a plain end of the process; what was not synced fares as `loss` says. All
    /// handles and locks are dead, all faults are gone.
    pub fn restart(&self, loss: Loss) {
        self.heal();
        self.disk().restart(loss);
    }

    /// The visible contents of a file.
    #[must_use]
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.disk();
        disk.names.get(path).map(|file| disk.files[file].visible.to_vec())
    }

    /// Replace the contents of a file, durably, behind everybody's back; create it if need be.
    pub fn set_contents(&self, path: &Path, bytes: &[u8]) {
        let mut disk = self.disk();
        disk.sync_names();
        let file = disk.add();
        disk.file(file).write(bytes, 0);
        disk.file(file).sync();
        disk.names.insert(path.to_owned(), file);
        disk.durable_names.insert(path.to_owned(), file);
    }

    /// Remove a file, durably, behind everybody's back.
    pub fn forget(&self, path: &Path) {
        let mut disk = self.disk();
        disk.sync_names();
        disk.names.remove(path);
        disk.durable_names.remove(path);
    }

    /// Each file with its visible contents.
    #[must_use]
    pub fn image(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let disk = self.disk();
        disk.names.iter().map(|(path, file)| (path.clone(), disk.files[file].visible.to_vec())).collect()
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
