//! RESERVE, room that is kept back beside the state for when the disk is full.
//!
//! Deletes free nothing before a checkpoint holds them, and a checkpoint writes before it frees. So the file is given up
//! when one finds no room, and taken again as soon as there is some.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::Error;
use crate::files::{self, Open};

/// The file, held or given up.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    bytes: u64,
    held: AtomicBool,
}

impl Reserve {
    /// So many bytes in `dir`, not taken yet.
    pub(super) fn new(dir: &Path, bytes: u64) -> Self {
        Self { path: dir.join("RESERVE"), bytes, held: AtomicBool::new(bytes == 0) }
    }

    pub(super) fn held(&self) -> bool {
        self.held.load(Ordering::Acquire)
    }

    /// Take the room, or answer that there is none.
    pub(super) fn hold(&self) -> bool {
        if !self.held() {
            let room = self.allocate();
            let full = room.as_ref().is_err_and(files::is_full);
            match room {
                Err(_) if full => drop(files::current().remove(&self.path)),
                // Whatever else is wrong with the disk shows where it matters.
                Err(e) => tracing::warn!(error = %e, file = %self.path.display(), "no room is kept back"),
                Ok(()) => {}
            }
            self.held.store(!full, Ordering::Release);
        }
        self.held()
    }

    fn allocate(&self) -> io::Result<()> {
        let file = files::current().open_as(&self.path, Open::Either)?;
        file.keep_in_place();
        file.allocate(self.bytes)
    }

    /// Try it, and if the disk is full once more with this room.
    pub(super) fn help<T>(&self, mut attempt: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        match attempt() {
            // It may have been left by an earlier process.
            Err(Error::Full { .. }) if self.bytes > 0 && files::current().remove(&self.path).is_ok() => {
                self.held.store(false, Ordering::Release);
                attempt()
            }
            decided => decided,
        }
    }
}
