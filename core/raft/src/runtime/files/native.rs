//! The file system of the operating system.

use std::any::Any;
use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::FlockOperation;

use super::{DiskSpace, File, FileSystem, OpenMode};

/// The most slices passed to one vectored write, which is the limit on Linux.
const MAX_IO_SLICES: usize = 1024;
const OWNER_ONLY_MODE: u32 = 0o600;

/// The real file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct NativeFileSystem;

impl FileSystem for NativeFileSystem {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let to_sync: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.exists()).collect();
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        for parent in to_sync.iter().filter_map(|dir| dir.parent()) {
            let here = parent.as_os_str().is_empty();
            match self.sync_dir(if here { Path::new(".") } else { parent }) {
                // A directory can be writable without being readable, and then it cannot be synced.
                Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {}
                synced => synced?,
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn open_as(&self, path: &Path, how: OpenMode) -> io::Result<Box<dyn File>> {
        let mut options = fs::File::options();
        options.read(true).write(true).mode(OWNER_ONLY_MODE);
        let options = match how {
            OpenMode::Read => options.write(false),
            OpenMode::Write => &options,
            OpenMode::CreateNew => options.create_new(true),
            OpenMode::OpenOrCreate => options.create(true),
            OpenMode::Truncate => options.create(true).truncate(true),
        };
        Ok(Box::new(NativeFile(options.open(path)?)))
    }

    fn copy_file(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut copy =
            fs::File::options().write(true).create(true).truncate(true).mode(OWNER_ONLY_MODE).open(to)?;
        io::copy(&mut fs::File::open(from)?, &mut copy).map(drop)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send + Sync>> {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(OWNER_ONLY_MODE)
            .open(path)
            // A recovery only reads its source, which may be read-only or belong to another user.
            .or_else(|error| fs::File::open(path).ok().filter(|_| path.is_file()).ok_or(error))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }

    fn allocated_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(path.metadata()?.blocks() * 512)
    }

    fn space(&self, dir: &Path) -> Option<DiskSpace> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let size = disk.f_blocks * disk.f_frsize;
        let free = disk.f_bavail * disk.f_frsize;
        (size > 0).then_some(DiskSpace { size, free })
    }
}

#[cfg(target_os = "linux")]
fn is_btrfs(file: &fs::File) -> bool {
    const BTRFS_SUPER_MAGIC: u64 = 0x9123_683e;
    rustix::fs::fstatfs(file).is_ok_and(|system| u64::try_from(system.f_type) == Ok(BTRFS_SUPER_MAGIC))
}

/// A real file.
#[derive(Debug)]
struct NativeFile(fs::File);

impl File for NativeFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < into.len() {
            match self.0.read_at(&mut into[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn write_at(&self, parts: &[&[u8]], mut offset: u64) -> io::Result<()> {
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let mut rest = &mut slices[..];
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match rustix::io::pwritev(&self.0, &rest[..rest.len().min(MAX_IO_SLICES)], offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    offset += n as u64;
                    IoSlice::advance_slices(&mut rest, n);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(e) => return Err(e.into()),
            }
        }
        Ok(())
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        // `fallocate` rejects a length of zero.
        if length > 0 {
            use rustix::io::Errno;
            match rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), 0, length) {
                // This file system cannot reserve space, so a full disk is detected only on write.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
                other => return other.map_err(Into::into),
            }
        }
        if self.len()? < length {
            self.0.set_len(length)?;
        }
        Ok(())
    }

    /// Btrfs is copy-on-write, so overwriting takes space and time. The NOCOW flag, set on an empty file, disables
    /// that. It also disables Btrfs's checksums, but Coracle has its own. Other file systems are not affected.
    fn keep_in_place(&self) {
        #[cfg(target_os = "linux")]
        if is_btrfs(&self.0)
            && let Err(error) = rustix::fs::ioctl_getflags(&self.0)
                .and_then(|flags| rustix::fs::ioctl_setflags(&self.0, flags | rustix::fs::IFlags::NOCOW))
        {
            tracing::debug!(%error, "cannot disable copy-on-write for a file, so overwriting it will need additional space");
        }
    }

    fn is_in_place(&self) -> bool {
        #[cfg(target_os = "linux")]
        {
            !is_btrfs(&self.0)
                || rustix::fs::ioctl_getflags(&self.0)
                    .is_ok_and(|flags| flags.contains(rustix::fs::IFlags::NOCOW))
        }
        #[cfg(not(target_os = "linux"))]
        true
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    #[cfg(target_os = "linux")]
    fn release_cache(&self) {
        // It is only advice, so a failure has no effect on the file.
        let _ = rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn into_database(self: Box<Self>) -> io::Result<Box<dyn redb::StorageBackend>> {
        Ok(Box::new(redb::backends::FileBackend::new(self.0)))
    }
}
