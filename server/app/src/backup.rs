//! ② Backups: the whole state at one revision, and how those fare that the node saves by itself.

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

/// Backups that callers may read from one node at once. Each takes a thread.
const AT_ONCE: usize = 4;
/// For the checkpoint that a backup is made from, which may have to write all there is.
const CHECKPOINT: Duration = Duration::from_mins(1);

/// What a node knows of backups.
pub struct Backups {
    places: Arc<Semaphore>,
    /// When the newest one in `snapshot_dir` was saved, in seconds of the Unix epoch; 0 if there is none.
    pub last_success: AtomicU64,
    /// Of saving there.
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
            let detail = format!("this node has no place for another snapshot max={AT_ONCE}");
            Fault::new(Code::TooManyStreams, detail).with("max", AT_ONCE)
        })
    }
}

/// A backup for a caller.
///
/// # Errors
/// This node does not get to where it may look, has no place for another, or no room for a checkpoint.
pub async fn open(app: &App, caller: &Caller, freshness: Freshness) -> Result<Backup, Fault> {
    make(app, caller, freshness, Some(app.backups.place()?)).await
}

/// A linearizable backup for the node itself, whose place no caller can take.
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
        let detail = "the checkpoint for a snapshot was not written within a minute: no core is idle, and it gives way to all other work, or else the disk is slow. It goes on: ask again, or ask another node";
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
        Fault::new(code, format!("no snapshot: {error}"))
    })
}
