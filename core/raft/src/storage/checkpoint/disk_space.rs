//! Estimates the disk space that the next checkpoint needs, and shrinks a database file that is mostly empty.
//!
//! redb releases only free space at the end of a file, and its own compaction needs exclusive access. So shrinking
//! copies the remaining rows to a new file. There must always be space for that copy, so that a large file can never
//! prevent its own shrinking.

use std::path::Path;
use std::sync::atomic::Ordering;

use coracle_store::checkpoint::Row;

use super::{Checkpoint, Error, lock, pointer};
use crate::runtime::files;

/// A file is shrunk only when it is this many times larger than its rows. Commits are copy-on-write and pages are
/// partly empty, so a file normally settles at three or four times the size of its rows.
const SHRINK_RATIO: u64 = 6;
const SHRINK_SLACK_BYTES: u64 = 2 << 20;
/// The bytes of pages that one byte of log may dirty, in the case of many small changes.
const WRITE_AMPLIFICATION: u64 = 32;

/// The sizes from which the space needed by a checkpoint is estimated, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CheckpointSize {
    /// The log since the last checkpoint.
    pub log: u64,
    /// The state and its history.
    pub state: u64,
}

/// The bytes that the database files are expected to occupy during a write, and after it.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlannedUsage {
    pub(super) peak: u64,
    pub(super) after: u64,
}

/// Estimates the size of a new file for `rows` bytes of rows, allowing for partly empty pages.
pub(crate) fn new_file_bytes(rows: u64) -> u64 {
    rows * 3 / 2
}

fn allocated_bytes(path: &Path) -> Result<u64, Error> {
    files::current().allocated_bytes(path).map_err(Error::io("stat", path))
}

impl Checkpoint {
    /// Copies the rows to a new file if the current one is mostly empty, and returns whether it did. This blocks
    /// writes, so call it on the writing thread.
    ///
    /// # Errors
    /// After [`Error::Full`], [`Error::Locked`] or [`Error::Backwards`], nothing has changed. Treat any other error
    /// like a failed write.
    pub fn shrink(&self) -> Result<bool, Error> {
        // On a large disk, which has a large reserve, a small gain is not worth a rewrite.
        if self.allocated_bytes()?
            <= SHRINK_SLACK_BYTES.max(self.options.reserve_bytes) + SHRINK_RATIO * self.bytes()
        {
            return Ok(false);
        }
        let position = self.position();
        self.with_reserve(|| self.rewrite(&Vec::<Row>::new(), &position))?;
        Ok(true)
    }

    /// Returns the disk space that the live file occupies. A sparse file may be longer.
    fn allocated_bytes(&self) -> Result<u64, Error> {
        allocated_bytes(&pointer::state_file(&self.dir, lock(&self.live).number))
    }

    /// Estimates how much an in-place write may grow the file: a row and a history record for each change, plus the
    /// other contents of the touched pages. The result is at most the size of a new file.
    pub(super) fn in_place_growth(&self, CheckpointSize { log, state: whole }: CheckpointSize) -> u64 {
        (3 * log + new_file_bytes(self.bytes()).min(WRITE_AMPLIFICATION * log)).min(new_file_bytes(whole))
    }

    /// Returns the disk space of the live file plus that of the file being built.
    pub(super) fn total_allocated_bytes(&self) -> u64 {
        let newest = pointer::new_state_file(&self.dir, self.next.load(Ordering::Relaxed) - 1);
        self.allocated_bytes().unwrap_or(0) + allocated_bytes(&newest).unwrap_or(0)
    }

    /// Returns the size and the free space of the disk, if its file system reports them.
    pub(crate) fn space(&self) -> Option<files::DiskSpace> {
        files::current().space(&self.dir)
    }

    /// Returns the disk space that will be available after the write in progress, or 0 if that write may run out of it.
    pub(crate) fn available_bytes(&self) -> u64 {
        // Some file systems do not report their free space.
        let Some(disk) = self.space() else { return u64::MAX / 2 };
        let free = disk.free;
        let files = self.total_allocated_bytes();
        let aim = lock(&self.planned_usage).unwrap_or(PlannedUsage { peak: 0, after: files });
        if free + files < aim.peak {
            return 0;
        }
        let reserve = if self.reserve.held() { self.options.reserve_bytes } else { 0 };
        (free + reserve + files).saturating_sub(aim.after)
    }
}
