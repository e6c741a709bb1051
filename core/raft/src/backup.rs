//! Streams a backup: a current checkpoint in the snapshot file format, produced as fast as the client reads it.
//!
//! Nothing is copied to disk, and the state is locked no longer than for any checkpoint. One read transaction lasts
//! from the first piece to the last, and during it the database file cannot reuse the space of replaced rows. So a
//! backup is aborted when its reader stalls, when it has run for [`MAX_DURATION`], or when disk space becomes scarcer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coracle_store::Revision;
use coracle_store::checkpoint::Table;
use coracle_store::checkpoint::backup::BackupRow;
use futures::FutureExt;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::node::Node;
use crate::runtime::{self, priority};
use crate::state::inner::NodeInner;
use crate::storage::checkpoint;
use crate::storage::snapshot::{SnapshotHeadRow, SnapshotWriter};

/// The size of an uncompressed chunk and of a piece. Producing one takes about one time slice of a background thread.
const PIECE_BYTES: usize = 64 * 1024;
/// The number of pieces that are produced ahead of the reader.
const BUFFERED_PIECES: usize = 16;
const MAX_DURATION: Duration = Duration::from_hours(2);
/// How often the thread checks whether to abort while it waits for the reader.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Why a backup could not be started or completed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("this node has no state yet")]
    Empty,
    #[error("this node does not have enough disk space for the checkpoint that a backup is made from")]
    Full,
    #[error("this node is running out of disk space, and cannot reclaim any while a backup is being read")]
    LowDiskSpace,
    #[error("the client read nothing for {0:?}")]
    Stalled(Duration),
    #[error("the backup took longer than {} hours", MAX_DURATION.as_secs() / 3600)]
    TooLong,
    #[error("the client disconnected")]
    ReaderGone,
    #[error("the node is stopping")]
    Stopping,
    #[error("{0}")]
    Failed(String),
}

/// A backup in progress, read piece by piece. Dropping it cancels the backup.
pub struct Backup {
    pub revision: Revision,
    /// The approximate size of its keys and values in bytes, before compression.
    pub raw_bytes: u64,
    pieces: mpsc::Receiver<Bytes>,
    ended: Option<oneshot::Receiver<Result<(), BackupError>>>,
    consumed: Arc<runtime::WakeSignal>,
}

impl Backup {
    /// Returns the next piece. The backup is complete only if it ends without an error.
    pub async fn next(&mut self) -> Option<Result<Bytes, BackupError>> {
        if let Some(piece) = self.pieces.recv().await {
            self.consumed.notify();
            return Some(Ok(piece));
        }
        let ended = self.ended.as_mut()?.await;
        self.ended = None;
        ended.unwrap_or_else(|_| Err(BackupError::Failed("the backup thread panicked".into()))).err().map(Err)
    }
}

impl Node {
    /// Starts a backup of everything that this node has applied. It is aborted if no piece is read for `max_wait`.
    /// `permit` is dropped when the database is no longer being read.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn backup(
        &self,
        max_wait: Duration,
        permit: impl Send + 'static,
    ) -> Result<Backup, BackupError> {
        let node = self.0.clone();
        let applied = node.shared.read().position.ok_or(BackupError::Empty)?;
        if node.disk.checkpoint().position().applied < Some(applied) {
            match node.shared.checkpoint_requests.request().await {
                Ok(true) => {}
                Ok(false) => return Err(BackupError::Full),
                Err(_) => return Err(BackupError::Stopping),
            }
        }

        let raw_bytes = node.disk.checkpoint().bytes();
        let (sender, pieces) = mpsc::channel(BUFFERED_PIECES);
        let taken = Arc::<runtime::WakeSignal>::default();
        let (revision_sender, revision) = oneshot::channel();
        let (end, ended) = oneshot::channel();

        let began = Instant::now();
        let shortage = disk_pressure(&node);
        let producer = BackupProducer {
            node,
            pieces: sender,
            consumed: taken.clone(),
            stall_timeout: max_wait,
            began,
            initial_disk_pressure: shortage,
        };

        let work = async move {
            priority::lower_priority();
            priority::shorten_pauses();
            let made = producer.produce(revision_sender);
            if let Err(reason) = &made {
                tracing::warn!(%reason, "backup aborted");
            }
            drop((producer, permit));
            let _ = end.send(made);
        };
        runtime::IoThread::start("backup", work).map_err(|error| BackupError::Failed(error.to_string()))?;

        match revision.await {
            Ok(revision) => Ok(Backup { revision, raw_bytes, pieces, ended: Some(ended), consumed: taken }),
            Err(_) => Err(ended.await.ok().and_then(Result::err).unwrap_or(BackupError::Empty)),
        }
    }
}

/// Returns 0 if there is enough disk space, 1 if it is low, and 2 if writes are rejected for lack of it.
fn disk_pressure(node: &NodeInner) -> u8 {
    if node.is_full() { 2 } else { node.disk.is_low_on_space().into() }
}

/// The state of the thread that produces a backup.
struct BackupProducer {
    node: Arc<NodeInner>,
    pieces: mpsc::Sender<Bytes>,
    consumed: Arc<runtime::WakeSignal>,
    stall_timeout: Duration,
    began: Instant,
    /// The disk pressure when the backup began.
    initial_disk_pressure: u8,
}

impl BackupProducer {
    fn produce(&self, begin: oneshot::Sender<Revision>) -> Result<(), BackupError> {
        let mut made = BytesMut::new();
        let put = |bytes: &[u8], _| {
            made.extend_from_slice(bytes);
            while made.len() >= PIECE_BYTES {
                self.send_piece(made.split_to(PIECE_BYTES).freeze()).map_err(io::Error::other)?;
            }
            Ok(())
        };
        // Both closures borrow it mutably, but never at the same time.
        let spooler = std::cell::RefCell::new(SnapshotWriter::new(put, PIECE_BYTES));

        let mut begin = Some(begin);
        let filter = self.node.shared.read().store.backup_filter();
        let unsent = |source| checkpoint::Error::Io { action: "send", file: "backup".into(), source };

        let read = self.node.disk.checkpoint().read_at(
            |position| spooler.borrow_mut().header(position).map_err(unsent),
            |_, table, key, value| {
                if let Some(begin) = begin.take_if(|_| table == Table::Head) {
                    let (_, head) = SnapshotHeadRow::parse(value).map_err(|e| unsent(io::Error::other(e)))?;
                    let _ = begin.send(head.revision);
                }
                priority::pause_if_due();
                match filter.filter(table, key, value) {
                    BackupRow::Kept => spooler.borrow_mut().row(table, key, value).map_err(unsent),
                    BackupRow::Replaced(value) => {
                        spooler.borrow_mut().row(table, key, &value).map_err(unsent)
                    }
                    BackupRow::Omitted => Ok(()),
                }
            },
        );

        let spooler = spooler.into_inner();
        read.and_then(|_| spooler.finish().map_err(unsent)).map_err(to_backup_error)?;
        if made.is_empty() { Ok(()) } else { self.send_piece(made.freeze()) }
    }

    /// Sends a piece to the reader. Blocks until the channel has capacity.
    fn send_piece(&self, mut piece: Bytes) -> Result<(), BackupError> {
        let since = Instant::now();
        loop {
            if self.node.shared.stopping() || self.node.shared.failure().is_some() {
                return Err(BackupError::Stopping);
            } else if disk_pressure(&self.node) > self.initial_disk_pressure {
                return Err(BackupError::LowDiskSpace);
            } else if self.began.elapsed() > MAX_DURATION {
                return Err(BackupError::TooLong);
            }

            piece = match self.pieces.try_send(piece) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(BackupError::ReaderGone),
                Err(TrySendError::Full(_)) if since.elapsed() > self.stall_timeout => {
                    return Err(BackupError::Stalled(self.stall_timeout));
                }
                Err(TrySendError::Full(piece)) => piece,
            };
            self.consumed.wait(Some(POLL_INTERVAL)).now_or_never();
        }
    }
}

/// Extracts the producer's own error from a checkpoint error, or converts a database error.
fn to_backup_error(error: checkpoint::Error) -> BackupError {
    if let checkpoint::Error::Io { source, .. } = &error
        && let Some(cause) = source.get_ref().and_then(|inner| inner.downcast_ref::<BackupError>())
    {
        return cause.clone();
    }
    match error {
        passing if passing.is_transient() => BackupError::Full,
        other => BackupError::Failed(other.to_string()),
    }
}
