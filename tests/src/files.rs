//! Copies and damages data directories.

use std::fs;
use std::path::{Path, PathBuf};

/// Copies a directory recursively.
///
/// # Panics
/// If the copy fails.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a copy");
        }
    }
}

/// Replaces the directory `place` with a copy of `copied`.
///
/// # Panics
/// If the directory cannot be replaced.
pub fn restore(copied: &Path, place: &Path) {
    let _ = fs::remove_dir_all(place);
    copy(copied, place);
}

/// Returns the sorted paths of all files below `folder` whose names end with `suffix`.
///
/// # Panics
/// If the folder cannot be read.
#[must_use]
pub fn with_suffix(folder: &Path, suffix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(with_suffix(&path, suffix));
        } else if path.to_string_lossy().ends_with(suffix) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Returns the offset after the file's last non-zero byte.
///
/// # Panics
/// If the file cannot be read.
#[must_use]
pub fn used_length(path: &Path) -> usize {
    let bytes = fs::read(path).expect("a file");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Changes one byte.
///
/// # Panics
/// If the file cannot be read or written.
pub fn flip_byte(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("a file");
    bytes[offset] ^= 0x40;
    fs::write(path, bytes).expect("written");
}

/// Writes these bytes at an offset.
///
/// # Panics
/// If the file cannot be written.
pub fn overwrite(path: &Path, offset: usize, with: &[u8]) {
    let mut bytes = fs::read(path).expect("a file");
    let end = offset + with.len();
    bytes.resize(bytes.len().max(end), 0);
    bytes[offset..end].copy_from_slice(with);
    fs::write(path, bytes).expect("written");
}
