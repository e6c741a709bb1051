//! Receives a snapshot from a peer into a file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::reader::SnapshotReader;
use super::{SharedSnapshot, SnapshotFile};
use crate::runtime::files::{File, FileSystem, OpenMode};
use crate::storage::checkpoint::Error;

/// Collects the bytes of a snapshot in a file. Dropping it unfinished deletes the file.
#[derive(Debug)]
pub struct IncomingSnapshot {
    files: Arc<dyn FileSystem>,
    path: PathBuf,
    file: Option<Box<dyn File>>,
    expected: u64,
    received: u64,
}

impl IncomingSnapshot {
    /// Creates the file and allocates all `expected` bytes, so that a full disk fails before a large transfer starts.
    pub(super) fn create(files: Arc<dyn FileSystem>, path: PathBuf, expected: u64) -> Result<Self, Error> {
        let file = files.open_as(&path, OpenMode::CreateNew).map_err(Error::io("create", &path))?;
        let room = file.allocate(expected).map_err(Error::io("create", &path));
        let incoming = Self { files, path, file: Some(file), expected, received: 0 };
        room.map(|()| incoming)
    }

    /// Bytes received so far: the offset that [`Self::write`] expects next.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Appends a piece.
    ///
    /// # Errors
    /// [`Error::Snapshot`] if the piece does not start where the last one ended, or goes past the announced length;
    /// [`Error::Full`], [`Error::Io`].
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Error> {
        if offset != self.received {
            return Err(self.damaged("a piece is missing or repeated"));
        }
        if bytes.len() as u64 > self.expected - self.received {
            return Err(self.damaged("longer than announced"));
        }
        let file = self.file.as_ref().ok_or(Error::Stopped)?;
        if let Err(e) = file.write_at(&[bytes], offset) {
            // Part of the piece may be in the file.
            self.file = None;
            return Err(Error::io("write", &self.path)(e));
        }
        self.received += bytes.len() as u64;
        Ok(())
    }

    /// Reads the whole file, and verifies its length, checksums, counts and hash.
    ///
    /// # Errors
    /// [`Error::Snapshot`], [`Error::Newer`], [`Error::Older`], [`Error::Io`].
    pub fn finish(mut self) -> Result<SharedSnapshot, Error> {
        if self.received != self.expected {
            return Err(self.damaged("shorter than announced"));
        }
        self.file.take().ok_or(Error::Stopped)?;
        let (position, _) = SnapshotReader::open(&self.path)?.verify()?;
        let path = std::mem::take(&mut self.path);
        Ok(SharedSnapshot::new(SnapshotFile {
            files: Some(self.files.clone()),
            path,
            position,
            length: self.received,
        }))
    }

    fn damaged(&self, reason: &str) -> Error {
        Error::Snapshot { file: self.path.clone(), offset: self.received, reason: reason.to_owned() }
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        // After a successful finish the path is empty: the file belongs to the snapshot.
        if self.path.as_os_str().is_empty() {
            return;
        }
        if let Err(e) = self.files.remove(&self.path)
            && e.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %self.path.display(), error = %e, "cannot remove an unfinished snapshot");
        }
    }
}
