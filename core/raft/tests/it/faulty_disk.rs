//! A disk for checkpoint tests that loses power, loses a write or fills up on demand.

use std::fs::OpenOptions;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coracle_raft::storage::checkpoint::DatabaseOpener;
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// Shared by all files that are opened on it.
#[derive(Debug)]
pub(crate) struct Faulty {
    /// Bytes that may still be written.
    pub(crate) room: AtomicU64,
    /// The number of operations (writes, length changes, syncs) until the power fails.
    pub(crate) power: AtomicU64,
    /// The number of syncs until one loses a write. As on Linux, only that sync reports an error.
    pub(crate) loses: AtomicU64,
    pub(crate) image: Mutex<Image>,
}

/// The on-disk contents of the most recently opened file.
#[derive(Debug, Default)]
pub(crate) struct Image {
    /// The synced contents.
    durable: Vec<u8>,
    /// The operations since the last sync.
    unsynced: Vec<Operation>,
}

#[derive(Debug, Clone)]
enum Operation {
    Write(u64, Vec<u8>),
    Length(u64),
}

impl Operation {
    /// Applies the part of the operation that reached the disk. A write may be torn after any sector.
    fn apply(&self, bytes: &mut Vec<u8>, sectors: usize) {
        match self {
            Self::Length(length) => bytes.resize(usize::try_from(*length).unwrap(), 0),
            Self::Write(offset, data) => {
                let start = usize::try_from(*offset).unwrap();
                let data = &data[..data.len().min(sectors.saturating_mul(512))];
                if bytes.len() < start + data.len() {
                    bytes.resize(start + data.len(), 0);
                }
                bytes[start..start + data.len()].copy_from_slice(data);
            }
        }
    }
}

impl Image {
    /// Returns the file after a power failure: the synced contents, and the unsynced changes that `random` picks.
    pub(crate) fn after_power_loss(&self, random: &mut impl FnMut() -> u64) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        for operation in &self.unsynced {
            match random() % 4 {
                0 => {}
                1 => operation.apply(&mut bytes, usize::try_from(random() % 10).unwrap()),
                _ => operation.apply(&mut bytes, usize::MAX),
            }
        }
        bytes
    }
}

impl Faulty {
    pub(crate) fn new() -> Arc<Self> {
        let never = || AtomicU64::new(u64::MAX);
        Arc::new(Self { room: never(), power: never(), loses: never(), image: Mutex::default() })
    }

    fn powered(&self) -> io::Result<()> {
        let left = self.power.load(Ordering::Relaxed);
        if left == 0 {
            return Err(io::Error::other("no power"));
        }
        self.power.store(left - 1, Ordering::Relaxed);
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Disk(pub(crate) Arc<Faulty>);

impl DatabaseOpener for Disk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn StorageBackend>> {
        let file = OpenOptions::new().read(true).write(true).create_new(create).open(path)?;
        *self.0.image.lock().unwrap() = Image { durable: std::fs::read(path)?, unsynced: Vec::new() };
        Ok(Box::new(File { file: FileBackend::new(file), disk: self.0.clone() }))
    }
}

#[derive(Debug)]
struct File {
    file: FileBackend,
    disk: Arc<Faulty>,
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.disk.powered()?;
        self.disk.image.lock().unwrap().unsynced.push(Operation::Length(len));
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.disk.powered()?;
        let mut image = self.disk.image.lock().unwrap();
        let mut operations = std::mem::take(&mut image.unsynced);
        let left = self.disk.loses.load(Ordering::Relaxed);
        let written = operations.iter().position(|operation| matches!(operation, Operation::Write(..)));
        let lost = written.filter(|_| left == 0).map(|first| operations.remove(first));
        if written.is_some() {
            self.disk.loses.store(left.wrapping_sub(1), Ordering::Relaxed);
        }
        for operation in operations {
            operation.apply(&mut image.durable, usize::MAX);
        }
        if lost.is_some() { Err(io::Error::other("a write was lost").into()) } else { Ok(()) }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.disk.powered()?;
        // redb overwrites its header in place whenever it opens a file, which works on a full disk.
        let length = if offset == 0 { 0 } else { data.len() as u64 };
        let room = self.disk.room.load(Ordering::Relaxed);
        if room < length {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        self.disk.room.store(room - length, Ordering::Relaxed);
        self.disk.image.lock().unwrap().unsynced.push(Operation::Write(offset, data.to_vec()));
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }
}
