//! Estimates the disk space that the next checkpoint needs, and shrinks a database file that is mostly empty.
//!
//! redb releases only free space at the end of a file, and its own compaction needs exclusive access. So shrinking
//! copies the remaining rows to a new file. There must always be space for that copy, so that a large file can never
//! prevent its own shrinking.

use std::path::Path;
use std::sync::atomic::Ordering;

use coracle_store::checkpoint::Row;

use super::{Checkpoint, Error, lock, pointer};
use crate::files;

/// A file is shrunk only when it is this many times larger than its rows. Commits are copy-on-write and pages are
/// partly empty, so a file normally settles at three or four times the size of its rows.
const TIMES: u64 = 6;
const SLACK: u64 = 2 << 20;
/// The bytes of pages that one byte of log may dirty, in the case of many small changes.
const TOUCHED: u64 = 32;

/// The sizes from which the space needed by a checkpoint is estimated, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    /// The log since the last checkpoint.
    pub log: u64,
    /// The state and its history.
    pub whole: u64,
}

/// The bytes that the database files are expected to occupy during a write, and after it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Aim {
    pub(super) most: u64,
    pub(super) last: u64,
}

/// Estimates the size of a new file for `rows` bytes of rows, allowing for partly empty pages.
pub(crate) fn anew(rows: u64) -> u64 {
    rows * 3 / 2
}

fn taken(path: &Path) -> Result<u64, Error> {
    files::current().taken(path).map_err(Error::io("stat", path))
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
        if self.taken()? <= SLACK.max(self.options.reserve_bytes) + TIMES * self.bytes() {
            return Ok(false);
        }
        let position = self.position();
        self.with_reserve(|| self.renew(&Vec::<Row>::new(), &position))?;
        Ok(true)
    }

    /// Returns the disk space that the live file occupies. A sparse file may be longer.
    fn taken(&self) -> Result<u64, Error> {
        taken(&pointer::state_file(&self.dir, lock(&self.live).number))
    }

    /// Estimates how much an in-place write may grow the file: a row and a history record for each change, plus the
    /// other contents of the touched pages. The result is at most the size of a new file.
    pub(super) fn beside(&self, Extent { log, whole }: Extent) -> u64 {
        (3 * log + anew(self.bytes()).min(TOUCHED * log)).min(anew(whole))
    }

    /// Returns the disk space of the live file plus that of the file being built.
    pub(super) fn all_taken(&self) -> u64 {
        let newest = pointer::new_state_file(&self.dir, self.next.load(Ordering::Relaxed) - 1);
        self.taken().unwrap_or(0) + taken(&newest).unwrap_or(0)
    }

    /// Returns the disk space that will be available after the write in progress, or 0 if that write may run out of it.
    pub(crate) fn room(&self) -> u64 {
        // Some file systems do not report their free space.
        let Some(disk) = files::current().space(&self.dir) else { return u64::MAX / 2 };
        let (free, files) = (disk.free, self.all_taken());
        let aim = lock(&self.aim).unwrap_or(Aim { most: 0, last: files });
        if free + files < aim.most {
            return 0;
        }
        let reserve = if self.reserve.held() { self.options.reserve_bytes } else { 0 };
        (free + reserve + files).saturating_sub(aim.last)
    }
}
