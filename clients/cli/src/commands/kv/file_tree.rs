//! Maps files to keys and keys to files, for `kv import` and `kv export`. Names may contain any bytes.
//!
//! The file `a/b` below the directory is the key `prefix` + `a/b`. An empty directory `a/` is the key `prefix` + `a/`
//! with an empty value; other directories are implied by their contents. Symbolic links are followed as long as they
//! stay within the directory. Modes, owners and timestamps are not preserved.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::commands::kv::exclude::ImportFilter;
use crate::commands::kv::{content_types, export_manifest};

/// Content type of the key of an empty directory.
pub const DIRECTORY: &str = "application/x-directory";

/// Whether a file name is one that an export uses for its own records.
fn is_reserved(name: &[u8]) -> bool {
    [content_types::FILE, export_manifest::FILE].iter().any(|file| file.as_bytes() == name)
}

/// A file or empty directory to import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportEntry {
    /// The path with symbolic links resolved.
    pub path: PathBuf,
    pub key: Vec<u8>,
    /// Size of a file; `None` for an empty directory.
    pub size: Option<u64>,
}

/// The result of scanning a directory tree.
#[derive(Debug, Default)]
pub struct ScannedTree {
    /// In key order.
    pub entries: Vec<ImportEntry>,
    /// The skipped paths, each with the reason.
    pub skipped: Vec<(PathBuf, &'static str)>,
}

/// Scans `root` recursively, skipping the paths that `filter` excludes.
pub fn walk(root: &Path, prefix: &[u8], filter: &ImportFilter) -> io::Result<ScannedTree> {
    let mut tree = ScannedTree::default();
    let top = root.canonicalize().map_err(|error| with_path(root, &error))?;
    if !top.is_dir() {
        let hint = "expected a directory with one file per key; to convert another system's export, see the manual's migration pages";
        return Err(with_path(root, &io::Error::new(io::ErrorKind::NotADirectory, hint)));
    }

    // Each pending directory carries its ancestors. A link to one of them is a cycle.
    let mut folders = vec![(top.clone(), prefix.to_vec(), Vec::new())];
    while let Some((folder, base, mut ancestors)) = folders.pop() {
        ancestors.push(folder.clone());
        let mut empty = true;
        for item in fs::read_dir(&folder).map_err(|error| with_path(&folder, &error))? {
            let item = item.map_err(|error| with_path(&folder, &error))?;
            if is_reserved(item.file_name().as_bytes()) {
                continue;
            }
            empty = false;

            let mut key = [&base, item.file_name().as_bytes()].concat();
            let found = match filter.skip_reason(&top, Path::new(OsStr::from_bytes(&key[prefix.len()..]))) {
                Some(why) => ScannedItem::Skipped(why),
                None => classify(&item, &top, &ancestors, filter)
                    .map_err(|error| with_path(&item.path(), &error))?,
            };
            match found {
                ScannedItem::File(path, size) => {
                    tree.entries.push(ImportEntry { path, key, size: Some(size) });
                }
                ScannedItem::Folder(path) => {
                    key.push(b'/');
                    folders.push((path, key, ancestors.clone()));
                }
                ScannedItem::Skipped(why) => {
                    tree.skipped.push((root.join(OsStr::from_bytes(&key[prefix.len()..])), why));
                }
            }
        }

        if empty && folder != top {
            tree.entries.push(ImportEntry { path: folder, key: base, size: None });
        }
    }

    tree.entries.sort_by(|a, b| a.key.cmp(&b.key));
    tree.skipped.sort();
    Ok(tree)
}

enum ScannedItem {
    File(PathBuf, u64),
    Folder(PathBuf),
    Skipped(&'static str),
}

fn classify(
    item: &fs::DirEntry,
    top: &Path,
    ancestors: &[PathBuf],
    filter: &ImportFilter,
) -> io::Result<ScannedItem> {
    let name = item.file_name();
    let mut path = item.path();
    // Kubernetes stores the versions of a mounted volume under such names, and links to them.
    if name.as_bytes().starts_with(b"..") {
        return Ok(ScannedItem::Skipped("its name begins with .."));
    }

    if item.file_type()?.is_symlink() {
        path = match path.canonicalize() {
            Ok(target) if !target.starts_with(top) => {
                return Ok(ScannedItem::Skipped("the link points outside the directory"));
            }
            Ok(target) => target,
            Err(_) => return Ok(ScannedItem::Skipped("the link cannot be followed")),
        };
    }
    // A link must not import a file that is excluded under its real name.
    if let Some(why) = path.strip_prefix(top).ok().and_then(|real| filter.skip_reason(top, real)) {
        return Ok(ScannedItem::Skipped(why));
    }

    let metadata = fs::metadata(&path)?;
    Ok(if metadata.is_file() {
        ScannedItem::File(path, metadata.len())
    } else if !metadata.is_dir() {
        ScannedItem::Skipped("neither a file nor a directory")
    } else if ancestors.contains(&path) {
        ScannedItem::Skipped("the links form a cycle")
    } else if name == "lost+found" && !fs::read_dir(&path).is_ok_and(|mut items| items.next().is_some()) {
        ScannedItem::Skipped("it belongs to the file system")
    } else {
        ScannedItem::Folder(path)
    })
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{error} path={}", path.display()))
}

/// The file or directory that a key is exported to, relative to the export directory.
#[derive(Debug, PartialEq, Eq)]
pub enum ExportTarget {
    File(PathBuf),
    Directory(PathBuf),
}

/// Why a key cannot be a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unmappable {
    Empty,
    /// The key starts with `/`, or contains `//`.
    EmptyPart,
    /// The key has a segment `.` or `..`.
    DotPart,
    Nul,
    /// A segment is longer than 255 bytes.
    LongPart,
    LongPath,
    Reserved,
}

impl std::fmt::Display for Unmappable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Unmappable::Empty => "it is empty after removing the prefix",
            Unmappable::EmptyPart => "it has an empty path segment",
            Unmappable::DotPart => "it has a path segment . or ..",
            Unmappable::Reserved => "that name is reserved for the content types file or the manifest",
            Unmappable::Nul => "it contains a zero byte",
            Unmappable::LongPath => "it exceeds the maximum path length",
            Unmappable::LongPart => "it has a path segment longer than 255 bytes",
        })
    }
}

/// Maps a key, without its prefix, to a path relative to the export directory. The path never leads outside that
/// directory.
pub fn export_target(key: &[u8]) -> Result<ExportTarget, Unmappable> {
    let (parts, directory) = match key.strip_suffix(b"/") {
        Some(parts) => (parts, true),
        None => (key, false),
    };
    if parts.is_empty() {
        return Err(if directory { Unmappable::EmptyPart } else { Unmappable::Empty });
    }

    for part in parts.split(|byte| *byte == b'/') {
        match part {
            b"" => return Err(Unmappable::EmptyPart),
            b"." | b".." => return Err(Unmappable::DotPart),
            part if is_reserved(part) => return Err(Unmappable::Reserved),
            part if part.contains(&0) => return Err(Unmappable::Nul),
            part if part.len() > 255 => return Err(Unmappable::LongPart),
            _ => {}
        }
    }

    let path = PathBuf::from(OsStr::from_bytes(parts));
    Ok(if directory { ExportTarget::Directory(path) } else { ExportTarget::File(path) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn unmappable_keys_are_rejected() {
        for (key, why) in [
            (&b""[..], Unmappable::Empty),
            (b"/", Unmappable::EmptyPart),
            (b"/etc/passwd", Unmappable::EmptyPart),
            (b"a//b", Unmappable::EmptyPart),
            (b"a//", Unmappable::EmptyPart),
            (b"..", Unmappable::DotPart),
            (b"a/../../b", Unmappable::DotPart),
            (b"./a", Unmappable::DotPart),
            (b"a/./", Unmappable::DotPart),
            (b"a\0b", Unmappable::Nul),
            (&[b'x'; 256], Unmappable::LongPart),
        ] {
            assert_eq!(export_target(key), Err(why), "{}", key.escape_ascii());
        }
        assert_eq!(export_target(b"a/b"), Ok(ExportTarget::File("a/b".into())));
        assert_eq!(export_target(b"a/b/"), Ok(ExportTarget::Directory("a/b".into())));
        assert_eq!(export_target(b"...\n\\"), Ok(ExportTarget::File("...\n\\".into())));
    }

    /// Generates valid file names: any bytes except `/` and zero.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        let byte = any::<u8>().prop_filter("no slash, no zero", |byte| *byte != b'/' && *byte != 0);
        proptest::collection::vec(byte, 1..20)
            .prop_filter("never imported", |name| name != b"." && !name.starts_with(b".."))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn any_tree_round_trips_through_keys(
            files in proptest::collection::btree_map(
                proptest::collection::vec(name(), 1..4), any::<bool>(), 0..12),
            prefix in proptest::collection::vec(any::<u8>(), 0..6),
        ) {
            let root = tempfile::tempdir().unwrap();
            let mut expect = BTreeMap::new();
            for (parts, is_file) in &files {
                let relative = PathBuf::from(OsStr::from_bytes(&parts.join(&b'/')));
                let path = root.path().join(&relative);
                let made = if *is_file {
                    fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, b"x"))
                } else {
                    fs::create_dir_all(&path)
                };
                if made.is_ok() {
                    expect.insert(relative, *is_file);
                }
            }
            let tree = walk(root.path(), &prefix, &ImportFilter::default()).unwrap();
            prop_assert!(tree.skipped.is_empty());
            let mut seen = BTreeMap::new();
            for found in tree.entries {
                let (path, is_file) = match export_target(found.key.strip_prefix(&prefix[..]).unwrap()).unwrap() {
                    ExportTarget::File(path) => (path, true),
                    ExportTarget::Directory(path) => (path, false),
                };
                prop_assert_eq!(&found.path, &root.path().canonicalize().unwrap().join(&path));
                prop_assert_eq!(found.size.is_some(), is_file);
                seen.insert(path, is_file);
            }
            // Every file has a key. A directory has its own key, or is implied by its contents.
            for (path, is_file) in expect {
                let is_there = if is_file {
                    seen.get(&path) == Some(&true)
                } else {
                    seen.keys().any(|other| other.starts_with(&path))
                };
                prop_assert!(is_there, "{path:?}");
            }
        }
    }

    #[test]
    fn links_are_followed_within_the_directory() {
        let around = tempfile::tempdir().unwrap();
        let root = around.path().join("root");
        for folder in ["..1", "releases/7", "lost+found"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        for file in ["..1/conf", "releases/7/f", "../other"] {
            fs::write(root.join(file), b"123").unwrap();
        }
        for (link, target) in [
            ("..data", "..1"),
            ("conf", "..data/conf"),
            ("current", "releases/7"),
            ("releases/up", ".."),
            ("out", "../other"),
            ("gone", "nothing"),
            ("self", "self"),
        ] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let tree = walk(&root, b"p/", &ImportFilter::default()).unwrap();
        let keys: Vec<_> = tree.entries.iter().map(|found| String::from_utf8_lossy(&found.key)).collect();
        assert_eq!(keys, ["p/conf", "p/current/f", "p/releases/7/f"]);
        let skipped: Vec<_> = tree.skipped.into_iter().map(|(path, _)| path).collect();
        let expected = ["..1", "..data", "gone", "lost+found", "out", "releases/up", "self"];
        assert_eq!(skipped, expected.map(|name| root.join(name)));
    }
}
