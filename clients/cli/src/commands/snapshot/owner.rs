//! Gives restored files to the owner of their directory, so that root can restore for a service user.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use coracle_client::quote;

/// A data directory that belongs to another user.
pub struct ForeignDirectory {
    path: PathBuf,
    uid: u32,
    gid: u32,
}

impl ForeignDirectory {
    /// Returns `None` if the directory does not exist, or belongs to the current user.
    pub fn at(path: &Path) -> Option<Self> {
        let (path, found) = (path.canonicalize().ok()?, path.metadata().ok()?);
        // Root can read any file, so a volume that root owns needs no change.
        let is_foreign = found.uid() != rustix::process::geteuid().as_raw() && found.uid() != 0;
        is_foreign.then(|| Self { path, uid: found.uid(), gid: found.gid() })
    }

    /// Gives the directory's contents to its owner, or prints the command that does.
    pub fn hand_over(&self) {
        let Self { path, uid, gid } = self;
        if let Err(error) = self.chown_tree(path) {
            report!(
                "coracle: warning: the directory's owner cannot read the new files ({error}): run `sudo chown -R {uid}:{gid} {}`",
                quote(&path.display().to_string())
            );
        }
    }

    fn chown_tree(&self, path: &Path) -> io::Result<()> {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            // A mount point has this directory, which belongs to root.
            if entry.file_name() == "lost+found" {
                continue;
            }
            if entry.file_type()?.is_dir() {
                self.chown_tree(&entry.path())?;
            } else {
                lchown(entry.path(), Some(self.uid), Some(self.gid))?;
            }
        }
        lchown(path, Some(self.uid), Some(self.gid))
    }
}
