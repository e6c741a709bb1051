//! A file system of its own for one node, small enough to be filled.
//!
//! Mounting needs root. Where that fails, the constructors report a skipped test and return `None`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_test_support::skip;

/// A small file system, which is unmounted on drop.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs of `mib` MiB.
    #[must_use]
    pub fn in_memory(at: &Path, mib: usize) -> Option<Self> {
        let size = format!("size={mib}m");
        Self::mount(at, &["-t", "tmpfs", "-o", &size, "tmpfs"])
    }

    /// Mounts a copy-on-write Btrfs file system, backed by an `image` file of `mib` MiB.
    ///
    /// # Panics
    /// If the image file cannot be created.
    #[must_use]
    pub fn btrfs(at: &Path, image: &Path, mib: u64) -> Option<Self> {
        fs::File::create(image).and_then(|file| file.set_len(mib << 20)).expect("an image");
        let made = Command::new("mkfs.btrfs").arg("-q").arg(image).output();
        if !made.is_ok_and(|output| output.status.success()) {
            skip::missing("mkfs.btrfs (btrfs-progs)");
            return None;
        }
        Self::mount(at, &["-o", "loop", image.to_str().expect("a plain path")])
    }

    fn mount(at: &Path, what: &[&str]) -> Option<Self> {
        fs::create_dir_all(at).expect("a folder");
        let mounted = Command::new("mount").args(what).arg(at).output();
        let reason = match mounted {
            Ok(output) if output.status.success() => return Some(Self(at.to_owned())),
            Ok(output) => {
                String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned()
            }
            Err(error) => error.to_string(),
        };
        skip::missing(&format!("the privilege to mount a file system ({reason})"));
        None
    }

    /// Resizes a tmpfs to `mib` MiB.
    ///
    /// # Panics
    /// If the resize fails.
    pub fn resize(&self, mib: usize) {
        let size = format!("remount,size={mib}m");
        let resized = Command::new("mount").args(["-o", &size]).arg(&self.0).status();
        assert!(resized.is_ok_and(|status| status.success()));
    }

    /// Shrinks a tmpfs in one step, so that less than 1 MiB is free. A node never sees it half full, as it can during
    /// [`Self::fill`].
    ///
    /// # Panics
    /// If the resize fails.
    pub fn shrink_to_fit(&self) {
        let space = rustix::fs::statvfs(&self.0).expect("a mounted file system");
        let used = (space.f_blocks - space.f_bfree) * space.f_frsize;
        self.resize(usize::try_from(used.div_ceil(1 << 20)).expect("a small disk"));
    }

    /// Writes files until not even 4 KiB fit.
    pub fn fill(&self) {
        let mut size = 16 << 20;
        let mut count = 0;
        while size >= 4096 {
            let part = self.0.join(format!("fill-{count}"));
            let written = fs::File::create(&part).and_then(|mut file| {
                std::io::Write::write_all(&mut file, &vec![1; size]).and(file.sync_all())
            });
            if written.is_err() {
                let _ = fs::remove_file(&part);
                size /= 2;
            }
            count += 1;
        }
    }

    /// Deletes the files that [`Self::fill`] wrote.
    ///
    /// # Panics
    /// If that fails.
    pub fn free(&self) {
        for entry in fs::read_dir(&self.0).expect("a folder").flatten() {
            if entry.file_name().to_string_lossy().starts_with("fill-") {
                fs::remove_file(entry.path()).expect("removed");
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
