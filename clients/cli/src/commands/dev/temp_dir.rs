//! Manages the temporary data directory of `dev --ephemeral`.
//!
//! The directory is locked while the cluster runs. A cluster that is killed leaves hundreds of megabytes behind, so
//! the next one removes unlocked directories.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const PREFIX: &str = "coracle-dev-";

/// A locked temporary directory, which is removed when this is dropped.
pub struct EphemeralDir {
    folder: TempDir,
    _lock: File,
}

impl EphemeralDir {
    /// Creates the directory, after removing those that killed clusters left behind. Calls `removed` for each of them.
    pub fn new(removed: impl Fn(&Path)) -> std::io::Result<Self> {
        let all = std::env::temp_dir();
        for folder in abandoned(&all) {
            if fs::remove_dir_all(&folder).is_ok() {
                removed(&folder);
            }
        }
        Self::in_folder(&all)
    }

    fn in_folder(all: &Path) -> std::io::Result<Self> {
        let folder = tempfile::Builder::new().prefix(PREFIX).tempdir_in(all)?;
        let lock = File::open(folder.path())?;
        // If the file system has no locks, `is_abandoned` cannot lock the directory either, and leaves it alone.
        let _ = lock.try_lock();
        Ok(Self { folder, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// Lists this user's `dev` directories that contain node data and that no process has locked.
fn abandoned(all: &Path) -> Vec<PathBuf> {
    let own = rustix::process::geteuid().as_raw();
    let ours = |entry: &fs::DirEntry| {
        let named = entry.file_name().to_string_lossy().starts_with(PREFIX);
        // `DirEntry::metadata` does not follow symbolic links.
        named && entry.metadata().is_ok_and(|is| is.is_dir() && is.uid() == own)
    };
    let entries = fs::read_dir(all).into_iter().flatten().flatten();
    entries.filter(ours).map(|entry| entry.path()).filter(|folder| is_abandoned(folder)).collect()
}

fn is_abandoned(folder: &Path) -> bool {
    // Check the cluster's lock first: the nodes of a running cluster may be down briefly.
    let Ok(cluster) = File::open(folder) else { return false };
    if cluster.try_lock().is_err() {
        return false;
    }
    let nodes = (1..=9).filter_map(|node| File::open(folder.join(format!("n{node}/log/lock"))).ok());
    // A directory without nodes has only just been created.
    let free: Vec<bool> = nodes.map(|lock| lock.try_lock().is_ok()).collect();
    !free.is_empty() && free.iter().all(|free| *free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_killed_clusters_are_removed() {
        let all = tempfile::tempdir().unwrap();
        let with_node = |name: &str| {
            let folder = all.path().join(name);
            fs::create_dir_all(folder.join("n1/log")).unwrap();
            File::create(folder.join("n1/log/lock")).unwrap()
        };
        drop(with_node("coracle-dev-killed"));
        let stopping = with_node("coracle-dev-stopping");
        stopping.lock().unwrap();
        drop(with_node("somebody-else"));
        fs::create_dir(all.path().join("coracle-dev-new")).unwrap();
        std::os::unix::fs::symlink(all.path().join("somebody-else"), all.path().join("coracle-dev-link"))
            .unwrap();
        let running = EphemeralDir::in_folder(all.path()).unwrap();
        fs::create_dir_all(running.path().join("n1/log")).unwrap();
        File::create(running.path().join("n1/log/lock")).unwrap();
        assert_eq!(abandoned(all.path()), [all.path().join("coracle-dev-killed")]);
    }
}
