//! Creates backups, which hold the whole state at one revision, and keeps statistics on the node's scheduled backups.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use coracle_api::Code;
pub use coracle_raft::backup::{Backup, BackupError};
use coracle_store::{Principal, Selection, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::read::Freshness;
use crate::rest::Leave;
use crate::{App, Caller, Fault};

/// The number of backups that clients may download from one node at once. Each uses a thread.
const AT_ONCE: usize = 4;
/// The timeout for the checkpoint that a backup is made from, which may have to write the whole state.
const CHECKPOINT: Duration = Duration::from_mins(1);

/// This node's backup slots and statistics.
pub struct Backups {
    places: Arc<Semaphore>,
    /// When the newest backup in `snapshot_dir` was saved, in Unix seconds, or 0 if there is none.
    pub last_success: AtomicU64,
    /// Failed attempts to save a backup in `snapshot_dir`.
    pub failures: AtomicU64,
}

impl Default for Backups {
    fn default() -> Self {
        let places = Arc::new(Semaphore::new(AT_ONCE));
        Self { places, last_success: AtomicU64::new(0), failures: AtomicU64::new(0) }
    }
}

impl Backups {
    pub(crate) fn place(&self) -> Result<OwnedSemaphorePermit, Fault> {
        self.places.clone().try_acquire_owned().map_err(|_| {
            let detail = format!("this node is already serving the maximum number of snapshots; retry later or use another node max={AT_ONCE}");
            Fault::new(Code::TooManyStreams, detail).with("max", AT_ONCE)
        })
    }
}

/// Starts a backup for a client.
///
/// # Errors
/// This node cannot reach the required freshness in time, is serving too many backups, or has no disk space for a
/// checkpoint.
pub async fn open(app: &App, caller: &Caller, freshness: Freshness) -> Result<Backup, Fault> {
    make(app, caller, freshness, Some(app.backups.place()?)).await
}

/// Starts a linearizable backup for the node itself. It needs no slot, so clients cannot block it.
///
/// # Errors
/// As [`open`].
pub async fn own(app: &App) -> Result<Backup, Fault> {
    let caller = Caller::new(Principal("node".into()), Instant::now(), app.deadline());
    make(app, &caller, Freshness::default(), None).await
}

/// Waits until this node has applied every acknowledged write. Returns false if it cannot.
pub async fn catch_up(app: &App) -> bool {
    app.leader().is_some() && app.barrier(app.deadline()).await.is_ok()
}

/// Reads this node's state, to compare it with saved backups.
pub fn inspect<T>(app: &App, read: impl FnOnce(&Store) -> T) -> T {
    app.node.read(read)
}

async fn make(
    app: &App,
    caller: &Caller,
    freshness: Freshness,
    place: Option<OwnedSemaphorePermit>,
) -> Result<Backup, Fault> {
    if app.is_draining() {
        return Err(Leave::Draining.into());
    }
    app.settle(caller, &Selection::Prefix(Vec::new()), freshness).await?;
    let backup = app.node.backup(app.config.idle_timeout.as_duration(), place);
    let Ok(backup) = tokio::time::timeout(CHECKPOINT, backup).await else {
        let detail = "the checkpoint for the snapshot was not written within a minute: either the disk is slow, or no CPU is idle and checkpoints have the lowest priority. It is still being written; retry, or use another node";
        return Err(Fault::new(Code::NotReady, detail));
    };
    backup.map_err(|error| {
        let code = match error {
            BackupError::Empty => Code::NotReady,
            BackupError::Full | BackupError::Crowded => Code::DiskFull,
            BackupError::Stopping => Code::ShuttingDown,
            BackupError::Stalled(_) | BackupError::TooLong | BackupError::Unread | BackupError::Failed(_) => {
                Code::Internal
            }
        };
        Fault::new(code, format!("cannot create the snapshot: {error}"))
    })
}
