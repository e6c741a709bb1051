//! The room a database file takes, what the next checkpoint needs, and a new file in place of one that is mostly empty.
//!
//! redb gives back only what is free at the end of a file, and its own compaction needs the file for itself. So the rows
//! that are left are copied. There must always be room for that: a file then never gets in its own way.

use std::path::Path;
use std::sync::atomic::Ordering;

use coracle_store::checkpoint::Row;

use super::{Checkpoint, Error, lock, pointer};
use crate::files;

/// A file is not worth it before it takes so much more room than its rows. Each commit writes beside what it replaces, and
/// pages are partly empty: three or four times the rows is what a file settles at.
const TIMES: u64 = 6;
const SLACK: u64 = 2 << 20;
/// Bytes of pages that a byte of log may touch: a small change for each.
const TOUCHED: u64 = 32;

/// What a checkpoint is about, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    /// Log since the last one.
    pub log: u64,
    /// The state and its history.
    pub whole: u64,
}

/// What the files take while a write is under way, and when it is done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Aim {
    pub(super) most: u64,
    pub(super) last: u64,
}

/// Bytes of a new file with so many of rows: its pages are not full.
pub(crate) fn anew(rows: u64) -> u64 {
    rows * 3 / 2
}

fn taken(path: &Path) -> Result<u64, Error> {
    files::current().taken(path).map_err(Error::io("look at", path))
}

impl Checkpoint {
    /// Copy the rows into a new file if they are few in a large one; answers whether they were. Writes wait meanwhile,
    /// so it is for the thread that writes.
    ///
    /// # Errors
    /// [`Error::Full`], [`Error::Locked`], [`Error::Backwards`]: nothing has happened. Any other: as after a failed write.
    pub fn shrink(&self) -> Result<bool, Error> {
        // On a large disk not for a little.
        if self.taken()? <= SLACK.max(self.options.reserve_bytes) + TIMES * self.bytes() {
            return Ok(false);
        }
        let position = self.position();
        self.with_reserve(|| self.renew(&Vec::<Row>::new(), &position))?;
        Ok(true)
    }

    /// The room that the file takes; it may be longer.
    fn taken(&self) -> Result<u64, Error> {
        taken(&pointer::state_file(&self.dir, lock(&self.live).number))
    }

    /// What a write into the file may add to it: a row and a part of history for each change, and what else stands in the
    /// pages that are touched; at most all there is.
    pub(super) fn beside(&self, Extent { log, whole }: Extent) -> u64 {
        (3 * log + anew(self.bytes()).min(TOUCHED * log)).min(anew(whole))
    }

    /// The file and the one that is being made.
    pub(super) fn all_taken(&self) -> u64 {
        let newest = pointer::new_state_file(&self.dir, self.next.load(Ordering::Relaxed) - 1);
        self.taken().unwrap_or(0) + taken(&newest).unwrap_or(0)
    }

    /// Room on the disk, as it will be when the write under way is done; none if that one may not find its own.
    pub(crate) fn room(&self) -> u64 {
        // Some file systems do not say.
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
