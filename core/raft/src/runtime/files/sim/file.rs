//! An open file of the simulated disk.

use std::sync::MutexGuard;
use std::{io, thread};

use redb::{BackendError, StorageBackend};

use super::disk::{FileId, SimDiskState};
use super::pages::PageChange;
use super::{Operation, SimDisk};
use crate::runtime::files::File;

#[derive(Debug)]
pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) file: FileId,
    pub(super) generation: u64,
}

fn size(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge.into())
}

impl SimFile {
    /// Locks the disk. Fails if the process that opened the file has died.
    fn disk(&self) -> io::Result<MutexGuard<'_, SimDiskState>> {
        let disk = self.disk.disk();
        disk.check_alive(self.generation)?;
        Ok(disk)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Ok(mut disk) = self.disk() {
            disk.close(self.file);
        }
    }
}

impl File for SimFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk()?.file(self.file).visible.len() as u64)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut disk = self.disk()?;
        disk.may_fail(Operation::Read)?;
        Ok(disk.file(self.file).visible.read(into, size(offset)?))
    }

    fn write_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        let mut disk = self.disk()?;
        let bytes = parts.concat();
        let offset = size(offset)?;
        disk.begin(Operation::Write)?;
        let holes = disk.file(self.file).visible.holes(offset..offset + bytes.len());
        disk.check_space(if disk.is_copy_on_write { holes.max(bytes.len()) } else { holes })?;
        let count = disk.completed_steps(bytes.len());
        disk.file(self.file).write(&bytes[..count], offset);
        disk.end()
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        let mut disk = self.disk()?;
        let length = size(length)?;
        disk.begin(Operation::Allocate)?;
        let holes = disk.file(self.file).visible.holes(0..length);
        disk.check_space(holes)?;
        let length = disk.completed_steps(length);
        disk.file(self.file).change(PageChange::Reserve(length));
        disk.end()
    }

    fn sync(&self) -> io::Result<()> {
        let latency = self.disk()?.sync_latency;
        if !latency.is_zero() {
            thread::sleep(latency);
        }
        let mut disk = self.disk()?;
        disk.begin(Operation::Sync).inspect_err(|_| disk.file(self.file).fail_sync())?;
        disk.end()?;
        disk.file(self.file).sync();
        Ok(())
    }

    fn into_database(self: Box<Self>) -> io::Result<Box<dyn StorageBackend>> {
        Ok(self)
    }
}

/// redb's file locks are not implemented, because the log's lock already keeps a second process out of the directory.
impl StorageBackend for SimFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(File::len(self)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.read_at(out, offset)? < out.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.disk()?.set_len(Operation::Allocate, self.file, size(length)?)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_at(&[data], offset)?)
    }
}
