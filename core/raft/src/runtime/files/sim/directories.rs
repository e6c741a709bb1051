//! The directory operations of the simulated disk.

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::MutexGuard;

use super::disk::{NameChange, SimDiskState};
use super::file::SimFile;
use super::{Operation, SimDisk};
use crate::runtime::files::{self, DiskSpace, File, FileSystem, OpenMode};

impl SimDisk {
    /// Locks the disk. Fails if it has crashed.
    fn running(&self) -> io::Result<MutexGuard<'_, SimDiskState>> {
        let disk = self.disk();
        disk.check_alive(disk.generation)?;
        Ok(disk)
    }
}

impl FileSystem for SimDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.running()?.directories.extend(dir.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let disk = self.running()?;
        disk.find_dir(dir)?;
        let inside = disk.names.keys().chain(&disk.directories).filter(|path| path.parent() == Some(dir));
        let mut names: Vec<String> =
            inside.filter_map(|path| Some(path.file_name()?.to_string_lossy().into())).collect();
        names.sort();
        Ok(names)
    }

    fn open_as(&self, path: &Path, how: OpenMode) -> io::Result<Box<dyn File>> {
        let mut disk = self.running()?;
        match (disk.find(path), how) {
            (_, OpenMode::Read | OpenMode::Write) | (Ok(_), OpenMode::OpenOrCreate) => {}
            (Ok(_), OpenMode::CreateNew) => return Err(io::ErrorKind::AlreadyExists.into()),
            (Ok(file), OpenMode::Truncate) => disk.set_len(Operation::Create, file, 0)?,
            (Err(_), _) => {
                disk.find_dir(path.parent().unwrap_or(path))?;
                let file = disk.add();
                disk.change_name(Operation::Create, NameChange::Set(path.to_owned(), file))?;
            }
        }
        let file = disk.find(path)?;
        disk.open.push(file);
        Ok(Box::new(SimFile { disk: self.clone(), file, generation: disk.generation }))
    }

    fn copy_file(&self, from: &Path, to: &Path) -> io::Result<()> {
        let bytes = files::read(self, from)?;
        self.create(to)?.write_at(&[&bytes], 0)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.running()?;
        disk.find(from)?;
        disk.change_name(Operation::Rename, NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut disk = self.running()?;
        disk.find(path)?;
        disk.change_name(Operation::Remove, NameChange::Remove(path.to_owned()))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.running()?;
        disk.find_dir(dir)?;
        disk.change_name(Operation::Remove, NameChange::Remove(dir.to_owned()))?;
        // Directory changes are durable at once, so a power failure must not bring back a file without its directory.
        disk.sync_names();
        disk.directories.retain(|other| !other.starts_with(dir));
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        let mut disk = self.running()?;
        disk.begin(Operation::SyncDir)?;
        disk.end()?;
        disk.sync_names();
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let mut disk = self.running()?;
        if !disk.locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(SimLock { disk: self.clone(), path: path.to_owned(), generation: disk.generation }))
    }

    fn allocated_bytes(&self, path: &Path) -> io::Result<u64> {
        let disk = self.running()?;
        Ok(disk.files[&disk.find(path)?].visible.allocated_bytes() as u64)
    }

    fn space(&self, _: &Path) -> Option<DiskSpace> {
        let disk = self.disk();
        disk.capacity.map(|size| DiskSpace { size, free: size.saturating_sub(disk.used()) })
    }
}

struct SimLock {
    disk: SimDisk,
    path: PathBuf,
    generation: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut disk = self.disk.disk();
        if disk.generation == self.generation {
            disk.locks.remove(&self.path);
        }
    }
}
