//! Creates backups, which hold the whole state at one revision, and keeps statistics on the node's scheduled backups.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use coracle_api::ErrorCode;
pub use coracle_raft::backup::{Backup, BackupError};
use coracle_store::{Principal, Selection, Store};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::request::read::Freshness;
use crate::wait::wakeup::EvictionReason;
use crate::{ApiError, App, Caller};

/// The number of backups that clients may download from one node at once. Each uses a thread.
const MAX_CONCURRENT: usize = 4;
/// The timeout for the checkpoint that a backup is made from, which may have to write the whole state.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_mins(1);

/// This node's backup slots and statistics.
pub struct Backups {
    slots: Arc<Semaphore>,
    /// When the newest backup in `snapshot_dir` was saved, in Unix seconds, or 0 if there is none.
    pub last_success: AtomicU64,
    /// Failed attempts to save a backup in `snapshot_dir`.
    pub failures: AtomicU64,
    /// When this node last sent a complete backup to a client, in Unix seconds, or 0.
    pub last_download: AtomicU64,
}

impl Default for Backups {
    fn default() -> Self {
        let places = Arc::new(Semaphore::new(MAX_CONCURRENT));
        Self {
            slots: places,
            last_success: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            last_download: AtomicU64::new(0),
        }
    }
}

impl Backups {
    pub(crate) fn acquire_slot(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        self.slots.clone().try_acquire_owned().map_err(|_| {
            let detail = format!("this node is already serving the maximum number of snapshots; retry later or use another node max={MAX_CONCURRENT}");
            ApiError::new(ErrorCode::TooManyStreams, detail).with("max", MAX_CONCURRENT)
        })
    }
}

/// Starts a backup for a client.
///
/// # Errors
/// This node cannot reach the required freshness in time, is serving too many backups, or has no disk space for a
/// checkpoint.
pub async fn open(app: &App, caller: &Caller, freshness: Freshness) -> Result<Backup, ApiError> {
    create(app, caller, freshness, Some(app.backups.acquire_slot()?)).await
}

/// Starts a linearizable backup for the node itself. It needs no slot, so clients cannot block it.
///
/// # Errors
/// As [`open`].
pub async fn open_internal(app: &App) -> Result<Backup, ApiError> {
    let caller = Caller::new(Principal("node".into()), Instant::now(), app.deadline());
    create(app, &caller, Freshness::default(), None).await
}

/// Waits until this node has applied every acknowledged write. Returns false if it cannot.
pub async fn catch_up(app: &App) -> bool {
    app.leader().is_some() && app.read_barrier(app.deadline()).await.is_ok()
}

/// Reads this node's state, to compare it with saved backups.
pub fn inspect<T>(app: &App, read: impl FnOnce(&Store) -> T) -> T {
    app.node.read(read)
}

async fn create(
    app: &App,
    caller: &Caller,
    freshness: Freshness,
    slot: Option<OwnedSemaphorePermit>,
) -> Result<Backup, ApiError> {
    if app.is_draining() {
        return Err(EvictionReason::Draining.into());
    }
    app.prepare_read(caller, &Selection::Prefix(Vec::new()), freshness).await?;

    let backup = app.node.backup(app.config.idle_timeout.as_duration(), slot);
    let Ok(backup) = tokio::time::timeout(CHECKPOINT_TIMEOUT, backup).await else {
        let detail = "the checkpoint for the snapshot was not written within a minute: either the disk is slow, or no CPU is idle and checkpoints have the lowest priority. It is still being written; retry, or use another node";
        return Err(ApiError::new(ErrorCode::NotReady, detail));
    };

    backup.map_err(|error| {
        let code = match error {
            BackupError::Empty => ErrorCode::NotReady,
            BackupError::Full | BackupError::LowDiskSpace => ErrorCode::DiskFull,
            BackupError::Stopping => ErrorCode::ShuttingDown,
            BackupError::Stalled(_)
            | BackupError::TooLong
            | BackupError::ReaderGone
            | BackupError::Failed(_) => ErrorCode::Internal,
        };
        ApiError::new(code, format!("cannot create the snapshot: {error}"))
    })
}
