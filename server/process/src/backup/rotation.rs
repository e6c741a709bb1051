//! Names and rotates the backups in a directory. They are named `coracle-CLUSTER-TIME-rREVISION.snap`.
//!
//! A file is deleted only after a good new backup, only if it has such a name, and only if its contents show that it is
//! an earlier state of the same incarnation ([`Lineage`]). A file that cannot be read stays.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, BufReader};
use std::num::NonZero;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coracle_api::Instant;
use coracle_raft::runtime;
use coracle_raft::storage::snapshot::{self, SnapshotSummary};

use super::lineage::{BackupState, Lineage};
use super::{Error, TempBackup};

/// A node waits at most `LOCK_ATTEMPTS` times `LOCK_PAUSE` for the lock on the directory.
const LOCK_ATTEMPTS: usize = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// A directory of backups, with its retention count.
#[derive(Debug, Clone)]
pub struct BackupDirectory {
    pub dir: PathBuf,
    /// The number of backups to keep. `None` keeps all of them.
    pub keep: Option<NonZero<usize>>,
}

/// The result of [`BackupDirectory::put`].
#[derive(Debug)]
pub struct SavedBackup {
    pub path: PathBuf,
    pub deleted: Vec<PathBuf>,
    /// Backups of another history that rotation has found.
    pub foreign: Option<ForeignBackups>,
}

/// Backups that have the cluster's id, but belong to another history. Displayed as a warning.
#[derive(Debug)]
pub struct ForeignBackups {
    count: usize,
    /// The one with the highest revision.
    file: PathBuf,
}

impl ForeignBackups {
    pub(super) fn of(lineage: &Lineage, backups: &[BackupFile]) -> Option<Self> {
        let highest =
            lineage.foreign.iter().map(|index| &backups[*index]).max_by_key(|it| it.state.revision)?;
        Some(Self { count: lineage.foreign.len(), file: highest.path.clone() })
    }
}

impl std::fmt::Display for ForeignBackups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the backup directory has backups of another incarnation of this cluster: it was bootstrapped again, or lost data. \
             If that was not intended, stop the cluster and restore with `coracle snapshot restore`. Rotation does not \
             delete these backups; move them away when you no longer need them count={} highest_revision={}",
            self.count,
            self.file.display()
        )
    }
}

/// A file in the directory.
#[derive(Debug)]
pub(super) struct BackupFile {
    pub path: PathBuf,
    /// When it was saved, in seconds since the Unix epoch.
    pub saved: u64,
    state: BackupState,
}

/// `backups` as seen from `state`.
pub(super) fn lineage(state: &BackupState, backups: &[BackupFile]) -> Lineage {
    Lineage::of(state, &backups.iter().map(|backup| backup.state).collect::<Vec<_>>())
}

/// The state in a file, if that is a backup of this cluster.
fn state_in(path: &Path, cluster: u128) -> Option<BackupState> {
    let (position, head) = snapshot::peek(BufReader::new(File::open(path).ok()?), path).ok()?;
    (position.cluster == cluster).then(|| BackupState::from(&head))
}

/// The parts of a backup's file name. Older backups sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BackupName {
    /// When it was saved, in seconds since the Unix epoch.
    saved: u64,
    revision: u64,
}

impl BackupName {
    fn name(self, cluster: u128) -> String {
        let time = Instant::from_unix_ms(self.saved.saturating_mul(1000)).to_string().replace(['-', ':'], "");
        format!("coracle-{:08x}-{time}-r{}.snap", cluster >> 96, self.revision)
    }

    fn of(name: &str, cluster: u128) -> Option<Self> {
        let (start, revision) = name.strip_suffix(".snap")?.rsplit_once("-r")?;
        let time: Instant = start.rsplit_once('-')?.1.parse().ok()?;
        let label = Self { saved: time.unix_ms() / 1000, revision: revision.parse().ok()? };
        (label.name(cluster) == name).then_some(label)
    }
}

/// The current time in seconds since the Unix epoch.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl BackupDirectory {
    /// Creates the temporary file for a backup. A missing directory is created with mode 0700.
    ///
    /// # Errors
    /// The directory cannot be created or is not writable.
    pub async fn create_temp(&self) -> Result<TempBackup, Error> {
        let dir = self.dir.clone();
        let made =
            runtime::run_blocking(move || DirBuilder::new().recursive(true).mode(0o700).create(dir)).await;
        made.map_err(Error::file("make the directory", &self.dir))?;
        TempBackup::create(&self.dir).await
    }

    /// Gives a completed backup its final name, and deletes the earlier backups that exceed `keep`.
    ///
    /// # Errors
    /// Renaming, listing or deleting a file fails.
    pub async fn put(&self, temp: TempBackup, contents: &SnapshotSummary) -> Result<SavedBackup, Error> {
        let cluster = contents.position.cluster;
        let state = BackupState::from(&contents.head);
        let this = self.clone();
        let path = runtime::run_blocking(move || this.free_path(cluster, &state)).await;
        temp.persist(path.clone()).await?;
        let this = self.clone();
        runtime::run_blocking(move || this.rotate(cluster, &state, path)).await
    }

    /// Like [`Self::put`], but discards the backup if another node has saved one since `known` was listed.
    pub(super) async fn put_unless_saved(
        &self,
        temp: TempBackup,
        contents: &SnapshotSummary,
        known: &[BackupFile],
    ) -> Result<Option<SavedBackup>, Error> {
        let dir = self.dir.clone();
        let _lock = runtime::run_blocking(move || lock(&dir)).await;
        let is_concurrent = |backup: &BackupFile| {
            backup.state.incarnation == contents.head.incarnation
                && known.iter().all(|it| it.path != backup.path)
        };
        if self.backups(contents.position.cluster).await.iter().any(is_concurrent) {
            return Ok(None);
        }
        self.put(temp, contents).await.map(Some)
    }

    /// Like [`Self::list`], but empty if the directory cannot be read.
    pub(super) async fn backups(&self, cluster: u128) -> Vec<BackupFile> {
        let this = self.clone();
        runtime::run_blocking(move || this.list(cluster)).await.unwrap_or_default()
    }

    /// The readable backups with this cluster id, in the order that [`Lineage::of`] needs.
    fn list(&self, cluster: u128) -> io::Result<Vec<BackupFile>> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if let Some(BackupName { saved, .. }) =
                entry.file_name().to_str().and_then(|name| BackupName::of(name, cluster))
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Some(state) = state_in(&entry.path(), cluster)
            {
                backups.push(BackupFile { path: entry.path(), saved, state });
            }
        }
        backups.sort_unstable_by_key(|backup| (backup.state.position(), backup.saved));
        Ok(backups)
    }

    /// The path for a backup that is saved now. It replaces only a backup of the same state.
    fn free_path(&self, cluster: u128, state: &BackupState) -> PathBuf {
        let mut label = BackupName { saved: now(), revision: state.revision.0 };
        let is_same = |other: BackupState| (other.incarnation, other.hash) == (state.incarnation, state.hash);
        loop {
            let path = self.dir.join(label.name(cluster));
            if !path.is_file() || state_in(&path, cluster).is_some_and(is_same) {
                return path;
            }
            label.saved += 1;
        }
    }

    /// Deletes surplus backups. The new backup at `path` is always kept, even if a clock has gone backwards.
    fn rotate(&self, cluster: u128, state: &BackupState, path: PathBuf) -> Result<SavedBackup, Error> {
        let Some(keep) = self.keep else {
            return Ok(SavedBackup { path, deleted: Vec::new(), foreign: None });
        };
        let mut backups = self.list(cluster).map_err(Error::file("list", &self.dir))?;
        backups.retain(|backup| backup.path != path);
        let lineage = lineage(state, &backups);
        let mut deleted = Vec::new();
        for old in lineage.surplus(keep.get() - 1).map(|index| &backups[index].path) {
            match fs::remove_file(old) {
                Ok(()) => deleted.push(old.clone()),
                // Several nodes may share the directory.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::file("delete an old snapshot", old)(error)),
            }
        }
        Ok(SavedBackup { path, deleted, foreign: ForeignBackups::of(&lineage, &backups) })
    }
}

/// Locks the directory against other nodes. Without the lock, the worst case is a second backup in one period.
fn lock(dir: &Path) -> Option<File> {
    let dir = File::open(dir).ok()?;
    for _ in 0..LOCK_ATTEMPTS {
        match dir.try_lock() {
            Ok(()) => return Some(dir),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(_)) => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: u128 = 0x0fa9_c2d1 << 96 | 7;

    #[test]
    fn only_canonical_backup_names_are_parsed() {
        let label = BackupName { saved: 1_795_326_011, revision: 812 };
        let name = "coracle-0fa9c2d1-20261122T054011Z-r812.snap";
        assert_eq!((label.name(CLUSTER).as_str(), BackupName::of(name, CLUSTER)), (name, Some(label)));
        assert_eq!(BackupName::of(name, !CLUSTER), None);
        for other in [format!("{name}.gz"), format!("keep-{name}"), name.replace("r812", "r0812")] {
            assert_eq!(BackupName::of(&other, CLUSTER), None, "{other}");
        }
    }
}
