//! Records what `kv export --delete` has exported, so that a later export deletes nothing else.
//!
//! The manifest lists the files of each prefix with a hash of their content. A file is deleted only if an export wrote
//! it, it still has that content, and it is reached without following a symbolic link. A directory is deleted only if
//! an export created it and it is empty.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};

use crate::commands::kv::content_types::ContentTypes;
use crate::commands::kv::file_tree::{ExportTarget, export_target};
use crate::support::atomic_file::{self, FileMode, path_error};
use crate::support::exit::{ERROR, Failure};
use crate::support::input;

/// The name of the manifest, in the export's top directory. Names that start with `..` are never imported as keys.
pub const FILE: &str = "..coracle-export.json";

/// Prefixes and paths can contain any bytes, so they are percent-encoded in the manifest.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// What the exports of one prefix have written. Paths are relative to the export's top directory.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Exported {
    /// The revision at which the latest export read the keys.
    #[serde(default)]
    revision: u64,
    files: BTreeMap<String, FileRecord>,
    directories: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FileRecord {
    /// The file already had its key's content, so no export has written it.
    Found,
    /// An export was about to create the file, and may have been killed after that.
    Planned,
    /// An export wrote the content with this hash.
    #[serde(untagged)]
    Written(String),
}

/// The paths that the current keys need.
#[derive(Debug, Default)]
pub struct NeededPaths {
    pub files: BTreeSet<PathBuf>,
    pub directories: BTreeSet<PathBuf>,
    /// The paths of keys that cannot be files, because other keys need a directory there.
    pub blocked: BTreeSet<PathBuf>,
}

impl NeededPaths {
    /// Whether something at `path` would keep a needed file or directory from being created.
    pub fn conflicts_with(&self, path: &Path) -> bool {
        self.directories.contains(path) || path.ancestors().any(|it| self.files.contains(it))
    }
}

pub struct Manifest {
    root: PathBuf,
    prefix: String,
    own: Exported,
    /// The exports of other prefixes to the same directory, whose files are never deleted.
    others: BTreeMap<String, Exported>,
    /// Makes concurrent exports to this directory take turns.
    _lock: fs::File,
}

impl Manifest {
    /// Reads the manifest of `root`, or starts an empty one. Waits while another export uses it.
    pub fn open(root: &Path, prefix: &[u8]) -> Result<Self, Failure> {
        let lock = fs::File::open(root).map_err(|error| path_error(root, error))?;
        // Some file systems, such as NFS, cannot lock a directory.
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            report!("coracle: waiting for another export to this directory path={}", root.display());
            lock.lock().map_err(|error| path_error(root, error))?;
        }

        let path = root.join(FILE);
        let mut others: BTreeMap<String, Exported> = if path.exists() {
            serde_json::from_slice(&input::read(&path)?).map_err(|error| {
                Failure::Coded(
                    ERROR,
                    format!(
                        "the export manifest is damaged; remove it to start a new one: {error} path={}",
                        path.display()
                    ),
                )
            })?
        } else {
            BTreeMap::new()
        };

        let prefix = percent_encode(prefix, ESCAPED).to_string();
        let own = others.remove(&prefix).unwrap_or_default();
        Ok(Self { root: root.to_owned(), prefix, own, others, _lock: lock })
    }

    /// Returns the revision of the latest export of this prefix, or 0.
    pub fn revision(&self) -> u64 {
        self.own.revision
    }

    /// Saves which paths the export of `revision` is about to create. If it is killed, the next one could not tell them
    /// from the user's own.
    pub fn begin(&mut self, revision: u64, needed: &NeededPaths) -> Result<(), Failure> {
        self.own.revision = revision;
        let is_missing = |path: &Path| self.root.join(path).symlink_metadata().is_err();
        for path in needed.files.iter().filter(|path| is_missing(path)) {
            self.own.files.insert(encode(path), FileRecord::Planned);
        }
        for path in &needed.directories {
            let name = encode(path);
            if is_missing(path) || self.others.values().any(|other| other.directories.contains(&name)) {
                self.own.directories.insert(name);
            }
        }
        self.save()
    }

    /// Records a file that has its key's content. `was_written` is `false` if it already had that content.
    pub fn record_file(&mut self, path: &Path, content: &[u8], was_written: bool) {
        let name = encode(path);
        let mut records =
            self.others.values().chain(std::iter::once(&self.own)).filter_map(|it| it.files.get(&name));
        let is_exported = was_written || records.any(|record| *record != FileRecord::Found);
        let record = if is_exported { FileRecord::Written(hash(content)) } else { FileRecord::Found };
        self.own.files.insert(name, record);
    }

    /// Deletes the recorded files and directories that are no longer needed and that `selects` accepts. Returns the
    /// number of deleted files.
    pub fn delete_stale(
        &mut self,
        needed: &NeededPaths,
        selects: impl Fn(&Path) -> bool,
    ) -> Result<u64, Failure> {
        let deleted = self.delete_stale_files(needed, &selects)?;
        self.delete_stale_directories(needed, &selects);
        Ok(deleted)
    }

    fn delete_stale_files(
        &mut self,
        needed: &NeededPaths,
        selects: impl Fn(&Path) -> bool,
    ) -> Result<u64, Failure> {
        let mut deleted = 0;
        let mut types = ContentTypes::default();
        let inode = |path: &Path| unique_inode(&self.root.join(path));
        let needed_inodes: LazyCell<BTreeMap<_, _>, _> =
            LazyCell::new(|| needed.files.iter().filter_map(|path| Some((inode(path)?, path))).collect());

        for (name, path) in stale_paths(self.own.files.keys(), &needed.files, selects) {
            if needed.blocked.contains(&path) {
                continue;
            }

            // On a file system that ignores case, a renamed key can still have the same file.
            if let Some(renamed) = inode(&path).and_then(|inode| needed_inodes.get(&inode)) {
                let old = self.own.files.remove(&name);
                let new = self.own.files.entry(encode(renamed)).or_insert(FileRecord::Found);
                if let FileRecord::Found = &new
                    && let Some(old) = old
                {
                    *new = old;
                }
                continue;
            }

            if !self.others.values().any(|other| other.files.contains_key(&name))
                && self.delete_file(&path, &self.own.files[&name])?
            {
                types.set(&self.root.join(path), None)?;
                deleted += 1;
            }
            self.own.files.remove(&name);
        }

        save_content_types(types)?;
        Ok(deleted)
    }

    fn delete_stale_directories(&mut self, needed: &NeededPaths, selects: impl Fn(&Path) -> bool) {
        // In reverse order, a directory comes after its contents.
        for (name, path) in
            stale_paths(self.own.directories.iter(), &needed.directories, selects).into_iter().rev()
        {
            let is_shared = self.others.values().any(|other| other.directories.contains(&name));
            // A directory that is not empty stays, and is tried again by the next export.
            if is_shared || !self.is_real_directory(&path) || fs::remove_dir(self.root.join(path)).is_ok() {
                self.own.directories.remove(&name);
            }
        }
    }

    /// Deletes a file if it is still as it was exported. Returns whether it did.
    fn delete_file(&self, path: &Path, record: &FileRecord) -> Result<bool, Failure> {
        let full = self.root.join(path);
        let failed = |error: io::Error| path_error(&full, error);
        let Ok(metadata) = full.symlink_metadata() else { return Ok(false) };

        let reason = match record {
            FileRecord::Written(exported)
                if metadata.is_file()
                    && path.parent().is_some_and(|parent| self.is_real_directory(parent))
                    && hash(&fs::read(&full).map_err(failed)?) == *exported =>
            {
                fs::remove_file(&full).map_err(failed)?;
                return Ok(true);
            }
            FileRecord::Written(_) => "it was changed after the export",
            FileRecord::Planned => "the export that created it was interrupted",
            FileRecord::Found => "no export wrote it",
        };
        report!("coracle: keeping a file whose key is gone, because {reason} path={full:?}");
        Ok(false)
    }

    /// Whether `path` is a directory that is reached from the root without following a symbolic link.
    fn is_real_directory(&self, path: &Path) -> bool {
        let mut levels = path.ancestors().filter(|level| !level.as_os_str().is_empty());
        levels.all(|level| self.root.join(level).symlink_metadata().is_ok_and(|it| it.is_dir()))
    }

    pub fn save(&self) -> Result<(), Failure> {
        let all: BTreeMap<_, _> = self.others.iter().chain([(&self.prefix, &self.own)]).collect();
        write_json(&self.root.join(FILE), &all)
    }
}

/// Returns the recorded names, with their paths, that are not needed and that `selects` accepts.
fn stale_paths<'a>(
    names: impl Iterator<Item = &'a String>,
    needed: &BTreeSet<PathBuf>,
    selects: impl Fn(&Path) -> bool,
) -> Vec<(String, PathBuf)> {
    let paths = names.filter_map(|name| Some((name.clone(), decode(name)?)));
    paths.filter(|(_, path)| !needed.contains(path) && selects(path)).collect()
}

/// Writes the lists of content types, and deletes those that have become empty.
fn save_content_types(types: ContentTypes) -> Result<(), Failure> {
    for (path, listed) in types.0 {
        if !listed.is_empty() {
            write_json(&path, &listed)?;
        } else if path.is_file() {
            fs::remove_file(&path).map_err(|error| path_error(&path, error))?;
        }
    }
    Ok(())
}

/// Identifies a file that has no other hard link. Two paths with the same result are spellings of one name.
fn unique_inode(path: &Path) -> Option<(u64, u64)> {
    let metadata = path.symlink_metadata().ok().filter(|it| it.is_file() && it.nlink() == 1)?;
    Some((metadata.dev(), metadata.ino()))
}

/// Writes a file atomically, unless it already has this content.
fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(value)? + "\n";
    if fs::read(path).is_ok_and(|content| content == json.as_bytes()) {
        return Ok(());
    }
    atomic_file::write(path, &json, FileMode::Owner, true)
}

fn hash(content: &[u8]) -> String {
    format!("{:032x}", xxhash_rust::xxh3::xxh3_128(content))
}

fn encode(path: &Path) -> String {
    percent_encode(path.as_os_str().as_bytes(), ESCAPED).to_string()
}

/// Returns `None` for a path that no export can have written, such as one that leads outside the directory.
fn decode(name: &str) -> Option<PathBuf> {
    match export_target(&percent_decode_str(name).collect::<Vec<_>>()) {
        Ok(ExportTarget::File(path)) => Some(path),
        Ok(ExportTarget::Directory(_)) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn nothing_outside_the_directory_is_deleted() {
        let around = tempfile::tempdir().unwrap();
        let root = around.path().join("root");
        let outside = around.path().join("outside");
        fs::create_dir_all(outside.join("empty")).unwrap();
        fs::create_dir(&root).unwrap();
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        let odd = Path::new(OsStr::from_bytes(b"\xff%41\n"));
        fs::write(outside.join("file"), "x").unwrap();
        fs::write(root.join(odd), "x").unwrap();

        let mut manifest = Manifest::open(&root, b"p/").unwrap();
        for path in ["../outside/file".as_ref(), "link/file".as_ref(), outside.join("file").as_path(), odd] {
            manifest.record_file(path, b"x", true);
        }
        manifest.own.directories = ["../outside/empty", "link/empty", "link"].map(String::from).into();
        manifest.save().unwrap();
        drop(manifest);

        let mut manifest = Manifest::open(&root, b"p/").unwrap();
        assert_eq!(manifest.delete_stale(&NeededPaths::default(), |_| true).unwrap(), 1);
        assert!(!root.join(odd).exists());
        assert!(root.join("link/file").exists());
        assert!(root.join("link/empty").exists());
    }

    #[test]
    fn a_file_that_is_needed_under_another_spelling_is_kept() {
        // The link stands in for a file system that ignores case.
        let root = tempfile::tempdir().unwrap();
        let old = Path::new("conf/a");
        let new = Path::new("CONF/a");
        fs::create_dir(root.path().join("conf")).unwrap();
        if !root.path().join("CONF").exists() {
            std::os::unix::fs::symlink("conf", root.path().join("CONF")).unwrap();
        }
        fs::write(root.path().join(old), "x").unwrap();
        let mut manifest = Manifest::open(root.path(), b"p/").unwrap();
        manifest.record_file(old, b"x", true);

        manifest.record_file(new, b"x", false);
        let needed = NeededPaths { files: [new.into()].into(), ..NeededPaths::default() };
        assert_eq!(manifest.delete_stale(&needed, |_| true).unwrap(), 0);
        assert!(root.path().join(new).exists());
        assert_eq!(manifest.own.files, [(encode(new), FileRecord::Written(hash(b"x")))].into());
    }

    #[test]
    fn the_files_of_a_killed_export_belong_to_the_next_one() {
        let root = tempfile::tempdir().unwrap();
        let file = Path::new("d/a");
        let open = || Manifest::open(root.path(), b"p/").unwrap();
        let needed = NeededPaths {
            files: [file.into()].into(),
            directories: ["d".into()].into(),
            ..NeededPaths::default()
        };
        open().begin(1, &needed).unwrap();
        fs::create_dir(root.path().join("d")).unwrap();
        fs::write(root.path().join(file), "x").unwrap();

        let mut manifest = open();
        manifest.begin(1, &needed).unwrap();
        manifest.record_file(file, b"x", false);
        assert_eq!(manifest.delete_stale(&NeededPaths::default(), |_| true).unwrap(), 1);
        assert!(!root.path().join("d").exists());
    }
}
