//! Restricts a data directory to its owner, including one from an earlier version, a copy or a volume.
//!
//! Only the node's own files are changed, and only once the directory is known to be a node's. A failure never prevents
//! a start.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use coracle_raft::storage::member_key::is_created_by_node;

const OTHERS: u32 = 0o077;
const STICKY: u32 = 0o1000;

/// Removes all permissions for group and others. Returns a warning if some path remains accessible.
pub fn restrict_to_owner(data: &Path) -> Option<String> {
    let own = entries(data).filter(|path| path.file_name().is_some_and(is_created_by_node));
    // One of the node's directories may be a symlink to another disk, but symlinks inside it are not the node's.
    let all = own.flat_map(|path| entries(&path).filter(|inner| !inner.is_symlink()).chain([path]));
    let failed = |path: PathBuf| match restrict_path(&path) {
        // The log and the checkpoint may delete files concurrently.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Some((path, error)),
        _ => None,
    };
    let failures: Vec<_> = [data.to_owned()].into_iter().chain(all).filter_map(failed).collect();
    let (path, error) = failures.first()?;
    Some(format!(
        "other users of this machine have access to {}, and its permissions cannot be changed: {error}. Make the node's user its owner, or set --data to a subdirectory of the volume paths={}",
        path.display(),
        failures.len()
    ))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn restrict_path(path: &Path) -> io::Result<()> {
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
