//! Manages `RESERVE`, a file that reserves disk space for writing a checkpoint when the disk is full.
//!
//! Deletes free no space until a checkpoint records them, and a checkpoint needs space before it frees any. So the file
//! is deleted when a checkpoint runs out of space, and created again as soon as there is space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::Error;
use crate::runtime::files::{self, OpenMode};

/// The reserve file, which is either allocated or released.
#[derive(Debug)]
pub(super) struct SpaceReserve {
    path: PathBuf,
    bytes: u64,
    held: AtomicBool,
}

impl SpaceReserve {
    /// Describes a reserve of `bytes` bytes in `dir`, without allocating it.
    pub(super) fn new(dir: &Path, bytes: u64) -> Self {
        Self { path: dir.join("RESERVE"), bytes, held: AtomicBool::new(bytes == 0) }
    }

    pub(super) fn held(&self) -> bool {
        self.held.load(Ordering::Acquire)
    }

    /// Allocates the reserve if necessary. Returns `false` if the disk is full.
    pub(super) fn hold(&self) -> bool {
        if !self.held() {
            let room = self.allocate();
            let full = room.as_ref().is_err_and(files::is_full);
            match room {
                Err(_) if full => drop(files::current().remove(&self.path)),
                // Any other disk problem will also fail a real write, and is handled there.
                Err(e) => {
                    tracing::warn!(error = %e, file = %self.path.display(), "cannot reserve disk space for checkpoints");
                }
                Ok(()) => {}
            }
            self.held.store(!full, Ordering::Release);
        }
        self.held()
    }

    fn allocate(&self) -> io::Result<()> {
        let file = files::current().open_as(&self.path, OpenMode::OpenOrCreate)?;
        file.keep_in_place();
        file.allocate(self.bytes)
    }

    /// Runs `attempt`. If the disk is full, releases the reserve and runs it once more.
    pub(super) fn retry_with_reserve<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        match attempt() {
            // Do not check `held`, because an earlier process may have left the file.
            Err(Error::Full { .. }) if self.bytes > 0 && files::current().remove(&self.path).is_ok() => {
                self.held.store(false, Ordering::Release);
                attempt()
            }
            decided => decided,
        }
    }
}
