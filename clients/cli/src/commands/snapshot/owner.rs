//! Gives restored files to the owner of their directory, so that root can restore for a service user.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use coracle_client::quote;
use rustix::process::geteuid;

/// The owner of a data directory, as it was before the restore.
pub struct DirectoryOwner {
    path: PathBuf,
    /// The user and group, if the directory belongs to a user other than the current one and root.
    other: Option<(u32, u32)>,
}

impl DirectoryOwner {
    pub fn of(path: &Path) -> Self {
        let other = path.metadata().ok().map(|it| (it.uid(), it.gid()));
        let other = other.filter(|(uid, _)| *uid != geteuid().as_raw() && *uid != 0);
        Self { path: path.canonicalize().unwrap_or_else(|_| path.to_owned()), other }
    }

    /// Gives the directory's contents to its owner. Prints the command to run if the node may be unable to read them.
    pub fn hand_over(&self) {
        let path = quote(&self.path.display().to_string());
        // A member of the directory's group has replaced it with one of its own.
        if !geteuid().is_root() && Self::of(&self.path).other.is_none() {
            return;
        }

        match self.other {
            Some((uid, gid)) => {
                if let Err(error) = chown_tree(&self.path, uid, gid) {
                    report!(
                        "coracle: warning: the directory's owner cannot read the new files ({error}): run `sudo chown -R {uid}:{gid} {path}`"
                    );
                }
            }
            None if geteuid().is_root() => report!(
                "coracle: only root can read the new files. If the node runs as another user, run `chown -R USER: {path}`"
            ),
            None => {}
        }
    }
}

fn chown_tree(path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        // A mount point has this directory, which belongs to root.
        if entry.file_name() == "lost+found" {
            continue;
        }
        if entry.file_type()?.is_dir() {
            chown_tree(&entry.path(), uid, gid)?;
        } else {
            lchown(entry.path(), Some(uid), Some(gid))?;
        }
    }
    lchown(path, Some(uid), Some(gid))
}
