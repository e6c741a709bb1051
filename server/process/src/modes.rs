//! A data directory is for its owner alone, also one that was there before: an earlier version's, a copy, a volume.
//!
//! Only what a node makes is changed, and only once the directory is known to be a node's. Nothing here stops a start.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use coracle_raft::key::is_of_a_node;

const OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// Take away what group and others may do. Answers a warning if something stays open.
pub fn close(data: &Path) -> Option<String> {
    let own = entries(data).filter(|path| path.file_name().is_some_and(is_of_a_node));
    // A folder of the node may be a link to another disk; no link in it is the node's.
    let all = own.flat_map(|path| entries(&path).filter(|inner| !inner.is_symlink()).chain([path]));
    let failed = |path: PathBuf| match close_one(&path) {
        // The log and the checkpoint go on meanwhile.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Some((path, error)),
        _ => None,
    };
    let failures: Vec<_> = [data.to_owned()].into_iter().chain(all).filter_map(failed).collect();
    let (path, error) = failures.first()?;
    Some(format!(
        "other users of this machine have access to {}, and that cannot be changed: {error}. Give it to the user of the node, or let --data be a directory within the volume paths={}",
        path.display(),
        failures.len()
    ))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn close_one(path: &Path) -> io::Result<()> {
    let found = path.metadata()?;
    if found.mode() & OTHERS == 0 {
        Ok(())
    } else if found.uid() != rustix::process::geteuid().as_raw() {
        Err(io::Error::other("it belongs to another user"))
    } else if found.mode() & STICKY != 0 {
        Err(io::Error::other("it is shared, like /tmp"))
    } else {
        fs::set_permissions(path, Permissions::from_mode(found.mode() & 0o7777 & !OTHERS))
    }
}
