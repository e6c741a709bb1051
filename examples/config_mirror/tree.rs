//! Collects, lists and edits directory trees of regular files.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The largest value that a server accepts by default.
const BYTES_MAX: u64 = 1024 * 1024;
/// The longest path that fits after the prefix in a key of at most 512 bytes.
const PATH_MAX: usize = 480;

/// Statistics of the collected files.
#[derive(Default)]
pub struct TreeStats {
    pub files: usize,
    pub bytes: u64,
    /// Files that are not UTF-8.
    pub binary: usize,
    /// Files that exceed a limit of the server.
    pub too_large: usize,
}

impl fmt::Display for TreeStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TreeStats { files, bytes, binary, too_large } = self;
        let mib = bytes / 1024 / 1024;
        write!(f, "{files} files, {mib} MiB, {binary} of them binary; {too_large} over a limit left out")
    }
}

/// Copies the regular files of `trees` into `into`, so that they cannot change during the comparison. Copies at most
/// `files_max` files, spread evenly over all trees.
pub fn collect(trees: &[PathBuf], into: &Path, files_max: usize) -> Result<TreeStats> {
    let mut found = Vec::new();
    for (number, tree) in trees.iter().enumerate() {
        let name = tree.canonicalize()?.file_name().unwrap_or_default().to_os_string();
        for path in files(tree).with_context(|| format!("cannot list {}", tree.display()))? {
            found.push((tree.join(&path), Path::new(&format!("{number}")).join(&name).join(path)));
        }
    }

    let all = found.len();
    let wanted = files_max.min(found.len());
    let chosen = |number: &usize| number * wanted / all != (number + 1) * wanted / all;

    let mut taken = TreeStats::default();
    for (from, path) in (0..all).filter(chosen).map(|number| &found[number]) {
        let Ok(bytes) = fs::read(from) else { continue };
        if bytes.len() as u64 > BYTES_MAX || path.as_os_str().len() > PATH_MAX {
            taken.too_large += 1;
            continue;
        }

        let to = into.join(path);
        fs::create_dir_all(to.parent().context("a file has a folder")?)?;
        fs::write(&to, &bytes)?;
        taken.files += 1;
        taken.bytes += bytes.len() as u64;
        taken.binary += usize::from(std::str::from_utf8(&bytes).is_err());
    }
    Ok(taken)
}

/// Returns the sorted relative paths of all regular files below `folder`. Does not follow links, and skips build
/// output and git's own files.
pub fn files(folder: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    let mut open = vec![PathBuf::new()];
    while let Some(below) = open.pop() {
        for entry in fs::read_dir(folder.join(&below))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            let path = below.join(entry.file_name());
            let left_out = path == Path::new(".git") || path == Path::new("target");
            if kind.is_dir() && !left_out {
                open.push(path);
            } else if kind.is_file() {
                found.insert(path);
            }
        }
    }
    Ok(found)
}

/// Changes made to a tree.
pub struct Edits {
    pub rewritten: Vec<PathBuf>,
    pub deleted: Vec<PathBuf>,
}

/// Rewrites one file in forty, and deletes one in fifty of the others.
pub fn edit(folder: &Path) -> Result<Edits> {
    let mut edits = Edits { rewritten: Vec::new(), deleted: Vec::new() };
    for (number, path) in files(folder)?.into_iter().enumerate() {
        if number % 40 == 7 {
            let mut bytes = fs::read(folder.join(&path))?;
            bytes.truncate(1000);
            bytes.extend_from_slice(b"\nedited \xff\x00\n");
            fs::write(folder.join(&path), bytes)?;
            edits.rewritten.push(path);
        } else if number % 50 == 11 {
            fs::remove_file(folder.join(&path))?;
            edits.deleted.push(path);
        }
    }
    Ok(edits)
}
