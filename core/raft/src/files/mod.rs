//! The file system as a node sees it: positioned reads and writes, explicit durability, nothing else.
//!
//! Two implementations: [`Native`] (the operating system) and [`sim::SimDisk`] (a disk in memory that forgets
//! what was not synced, tears writes, runs full and fails on demand). Every call blocks: keep them off the
//! asynchronous runtime. What is created is for its owner alone.

mod native;
pub mod sim;

use std::any::Any;
use std::fmt::Debug;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

pub use native::Native;

/// The file system of the machine that the caller runs on.
#[must_use]
pub fn current() -> Arc<dyn Files> {
    crate::world::simulated().map_or_else(native, |process| process.files())
}

/// How a file is opened. All but the first are for reading and writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Open {
    /// It must be there, and is only read.
    Read,
    /// It must be there.
    Write,
    /// It must not be there.
    New,
    /// It is created, or left as it is.
    Either,
    /// It is created, or emptied.
    Empty,
}

/// Bytes of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub size: u64,
    pub free: u64,
}

/// Directories and the names in them. Errors are those of the operating system. A name is durable only after [`Files::sync_dir`] on its directory.
#[expect(clippy::missing_errors_doc, reason = "each call fails as the system call of its name does")]
pub trait Files: Debug + Send + Sync + 'static {
    /// Create a directory and its parents, durably; no error if it is there already.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Names in a directory, sorted. `NotFound` if there is no such directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Open or create a file.
    fn open_as(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>>;
    /// Make a second file with the same contents, not synced.
    fn copy_file(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Give a file another name, replacing whatever had it.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Remove a name. Open handles stay readable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Remove a directory with all that is in it.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;
    /// Make creations, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Take the exclusive lock of `path`, creating it if need be; it lasts until the answer is dropped or the
    /// process ends. `WouldBlock` if another holder has it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>>;
    /// Bytes of the disk that a file takes; it may be longer.
    fn taken(&self, path: &Path) -> io::Result<u64>;
    /// The disk that a directory is on. Some file systems do not say.
    fn space(&self, dir: &Path) -> Option<Space>;

    /// Open an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open_as(path, Open::Write)
    }
    /// Create or empty a file that will be written over.
    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open_as(path, Open::Empty).inspect(|file| file.keep_in_place())
    }
}

/// An open file. Offsets and lengths are bytes.
#[expect(
    clippy::len_without_is_empty,
    reason = "the length is an IO call that may fail; emptiness is never asked"
)]
#[expect(clippy::missing_errors_doc, reason = "each call fails as the system call of its name does")]
pub trait File: Debug + Send + Sync + 'static {
    /// Current length.
    fn len(&self) -> io::Result<u64>;
    /// Read up to `into.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Write all of `parts`, one after the other, starting at `offset`. After an error any part of them may
    /// have been written.
    fn write_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()>;
    /// Reserve space up to `length` bytes and make the file that long, reading as zeros. An error of kind
    /// `StorageFull` or `QuotaExceeded` says that there is no room.
    fn allocate(&self, length: u64) -> io::Result<()>;
    /// Ask, while the file is empty, that it [be in place](File::is_in_place).
    fn keep_in_place(&self) {}
    /// Whether writing over what is there needs no room. Some file systems put it somewhere else.
    fn is_in_place(&self) -> bool {
        true
    }
    /// Make contents and length durable. After an error nothing is known about what was written since the last
    /// success: never try again, stop (the lesson of `PostgreSQL`'s fsync failures, 2018).
    fn sync(&self) -> io::Result<()>;
    /// As [`File::sync`], with permissions and times too.
    fn sync_all(&self) -> io::Result<()> {
        self.sync()
    }
    /// Hand the file over to redb.
    fn into_database(self: Box<Self>) -> io::Result<Box<dyn redb::StorageBackend>>;
}

/// Whether an error says that the disk (or the quota) is full, a circumstance that may pass.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// A file that is read from its start to its end.
#[derive(Debug)]
pub(crate) struct Reading {
    file: Box<dyn File>,
    offset: u64,
}

impl Reading {
    pub(crate) fn open(files: &dyn Files, path: &Path) -> io::Result<Self> {
        Ok(Self { file: files.open_as(path, Open::Read)?, offset: 0 })
    }
}

impl Read for Reading {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(into, self.offset).inspect(|read| self.offset += *read as u64)
    }
}

/// All that is in a file.
pub(crate) fn read(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Reading::open(files, path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// All that is in a file of text.
pub(crate) fn read_text(files: &dyn Files, path: &Path) -> io::Result<String> {
    io::read_to_string(Reading::open(files, path)?)
}

/// The file system of the operating system, ready to be shared.
#[must_use]
pub fn native() -> Arc<dyn Files> {
    Arc::new(Native)
}
