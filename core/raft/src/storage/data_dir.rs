//! The layout of a node's data directory, and atomic writes of its small files.

use std::path::Path;

use crate::runtime::files::{self, OpenMode};

/// The folder of the write-ahead log.
pub const LOG: &str = "log";
/// The file with the log's high-water mark.
pub const HIGH_WATER: &str = "HIGH-WATER";
/// The folder of the checkpoint.
pub const STATE: &str = "state";
/// The ID and the last known IP address of each member that has a host name, one per line.
pub const ADDRESSES: &str = "ADDRESSES";

/// A node does not start on a directory that has this file. The file contains the reason.
pub const REPLACED: &str = "REPLACED";
/// A node on a directory that has this file takes no part in consensus. See [`super::rejection`].
pub const REJECTED: &str = "REJECTED";
/// The ids of the undeclared successors that were met while this cluster served, one per line.
pub const TRIALS: &str = "TRIALS";

/// Marks the directory of a removed member that joins again at its next start.
pub const REJOIN: &str = "REJOIN";
/// The folder to which that member's files are moved.
pub const REMOVED: &str = "removed";
/// Marks a directory that a restore or recovery has not finished writing.
pub const RESTORING: &str = "RESTORING";
/// The files that a node keeps in its data directory, except for its key.
const NODE_FILES: [&str; 10] = [
    "IDENTITY",
    "IDENTITY.new",
    HIGH_WATER,
    "PEERS",
    ADDRESSES,
    "ADDRESSES.new",
    REPLACED,
    REJECTED,
    TRIALS,
    REJOIN,
];
const NODE_FOLDERS: [&str; 4] = [LOG, STATE, "snapshots", super::archive::FOLDER];

/// Returns whether [`remove_node_files`] removes the file or folder with this name.
#[must_use]
pub fn is_node_file(name: &str) -> bool {
    NODE_FILES.contains(&name) || NODE_FOLDERS.contains(&name)
}

/// Removes the files that a failed start has created, except for the key.
pub fn remove_node_files(data: &Path) {
    for file in NODE_FILES {
        let _ = files::current().remove(&data.join(file));
    }
    for folder in NODE_FOLDERS {
        let _ = files::current().remove_dir(&data.join(folder));
    }
}

pub fn create_private(data: &Path) -> std::io::Result<()> {
    files::current().create_dir(data)
}

/// Writes a small file into a data directory, atomically and durably. Only the owner can read it.
///
/// # Errors
/// The file cannot be written or synced.
pub fn write_atomically(data: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let files = files::current();
    let new = data.join(format!("{name}.new"));
    let file = files.open_as(&new, OpenMode::Truncate)?;
    file.write_at(&[bytes], 0)?;
    file.sync_all()?;
    files.rename(&new, &data.join(name))?;
    files.sync_dir(data)
}

/// Durably creates a file whose existence is what counts. A full disk may not take its text.
pub fn write_marker(data: &Path, name: &str, text: &str) -> std::io::Result<()> {
    let files = files::current();
    let file = files.open_as(&data.join(name), OpenMode::Truncate)?;
    if let Err(error) = file.write_at(&[text.as_bytes()], 0).and_then(|()| file.sync_all()) {
        tracing::warn!(%error, file = name, "cannot record why this node stops");
    }
    files.sync_dir(data)
}

/// Returns the default size of a log segment. The log always has two or three segment files, which must not fill
/// half of a small disk.
pub fn default_segment_bytes(data: &Path) -> u64 {
    const PART: u64 = 32;
    const BLOCK: u64 = 4096;
    let part = files::current().space(data).map_or(u64::MAX, |disk| disk.size / PART);
    part.clamp(4 << 20, 64 << 20) / BLOCK * BLOCK
}
