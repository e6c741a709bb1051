//! A backup: a checkpoint of this moment, in the bytes of a snapshot file, made as fast as somebody takes them.
//!
//! Nothing is copied to the disk, and nothing is done under the state's lock but what each checkpoint does. One read
//! transaction lasts from the first piece to the last, and the database file cannot use again what is replaced meanwhile. So a
//! backup is broken off when its reader stalls, when it has taken [`LONGEST`], and when room on the disk gets shorter.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coracle_store::Revision;
use coracle_store::checkpoint::Table;
use futures::FutureExt;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::checkpoint;
use crate::inner::Inner;
use crate::node::Node;
use crate::snapshot::{Head, Spooler};
use crate::world::{self, priority};

/// Of a chunk before compression, and of a piece: the work for one is about as long as a turn of a thread that gives way.
const PIECE: usize = 64 * 1024;
/// Pieces made ahead of the reader.
const AHEAD: usize = 16;
const LONGEST: Duration = Duration::from_hours(2);
/// How often a thread that waits for its reader looks whether it should.
const LOOK: Duration = Duration::from_millis(200);

/// Why there is no backup, or no whole one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("this node has no state yet")]
    Empty,
    #[error("the disk of this node has no room for a checkpoint, which a backup is made from")]
    Full,
    #[error("the disk of this node is running out of room, and none is given back while a backup is read")]
    Crowded,
    #[error("its reader took nothing for {0:?}")]
    Stalled(Duration),
    #[error("it has taken longer than {} hours", LONGEST.as_secs() / 3600)]
    TooLong,
    #[error("its reader has gone")]
    Unread,
    #[error("the node is stopping")]
    Stopping,
    #[error("{0}")]
    Failed(String),
}

/// See the module. Dropping it ends the work.
pub struct Backup {
    pub revision: Revision,
    /// About how many bytes of keys and values there are in it, before compression.
    pub raw_bytes: u64,
    pieces: mpsc::Receiver<Bytes>,
    ended: Option<oneshot::Receiver<Result<(), BackupError>>>,
    taken: Arc<world::Bell>,
}

impl Backup {
    /// The next piece. Only a backup that ends without an error is whole.
    pub async fn next(&mut self) -> Option<Result<Bytes, BackupError>> {
        if let Some(piece) = self.pieces.recv().await {
            self.taken.ring();
            return Some(Ok(piece));
        }
        let ended = self.ended.as_mut()?.await;
        self.ended = None;
        ended.unwrap_or_else(|_| Err(BackupError::Failed("its thread has panicked".into()))).err().map(Err)
    }
}

impl Node {
    /// A backup of all that this node has applied. It is broken off when nothing is taken for `patience`. `place` is kept
    /// for as long as the database is read.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn backup(
        &self,
        patience: Duration,
        place: impl Send + 'static,
    ) -> Result<Backup, BackupError> {
        let node = self.0.clone();
        let applied = node.shared.read().position.ok_or(BackupError::Empty)?;
        if node.disk.checkpoint().position().applied < Some(applied) {
            match node.shared.checkpoints_asked.ask().await {
                Ok(true) => {}
                Ok(false) => return Err(BackupError::Full),
                Err(_) => return Err(BackupError::Stopping),
            }
        }
        let raw_bytes = node.disk.checkpoint().bytes();
        let ((sender, pieces), taken) = (mpsc::channel(AHEAD), Arc::<world::Bell>::default());
        let ((tell, revision), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let (began, shortage) = (Instant::now(), shortage(&node));
        let outlet = Outlet { node, pieces: sender, taken: taken.clone(), patience, began, shortage };
        let work = async move {
            priority::give_way();
            priority::hurry();
            let made = outlet.make(tell);
            if let Err(reason) = &made {
                tracing::warn!(%reason, "a backup was broken off");
            }
            drop((outlet, place));
            let _ = end.send(made);
        };
        world::Thread::start("backup", work).map_err(|error| BackupError::Failed(error.to_string()))?;
        match revision.await {
            Ok(revision) => Ok(Backup { revision, raw_bytes, pieces, ended: Some(ended), taken }),
            Err(_) => Err(ended.await.ok().and_then(Result::err).unwrap_or(BackupError::Empty)),
        }
    }
}

/// How short of room the disk is: not, somewhat, or so that writes are refused.
fn shortage(node: &Inner) -> u8 {
    if node.is_full() { 2 } else { node.disk.is_tight().into() }
}

/// The side of the thread.
struct Outlet {
    node: Arc<Inner>,
    pieces: mpsc::Sender<Bytes>,
    taken: Arc<world::Bell>,
    patience: Duration,
    began: Instant,
    /// At the beginning.
    shortage: u8,
}

impl Outlet {
    fn make(&self, begin: oneshot::Sender<Revision>) -> Result<(), BackupError> {
        let mut made = BytesMut::new();
        let put = |bytes: &[u8], _| {
            made.extend_from_slice(bytes);
            while made.len() >= PIECE {
                self.hand_over(made.split_to(PIECE).freeze()).map_err(io::Error::other)?;
            }
            Ok(())
        };
        // Both closures need it, one after the other.
        let spooler = std::cell::RefCell::new(Spooler::new(put, PIECE));
        let mut begin = Some(begin);
        let unsent = |source| checkpoint::Error::Io { action: "send", file: "backup".into(), source };
        let read = self.node.disk.checkpoint().read_at(
            |position| spooler.borrow_mut().header(position).map_err(unsent),
            |_, table, key, value| {
                if let Some(begin) = begin.take_if(|_| table == Table::Head) {
                    let (_, head) = Head::of(value).map_err(|e| unsent(io::Error::other(e)))?;
                    let _ = begin.send(head.revision);
                }
                priority::rest();
                spooler.borrow_mut().row(table, key, value).map_err(unsent)
            },
        );
        let spooler = spooler.into_inner();
        read.and_then(|_| spooler.finish().map_err(unsent)).map_err(cause)?;
        if made.is_empty() { Ok(()) } else { self.hand_over(made.freeze()) }
    }

    /// Blocks until there is room for it.
    fn hand_over(&self, mut piece: Bytes) -> Result<(), BackupError> {
        let since = Instant::now();
        loop {
            if self.node.shared.stopping() || self.node.shared.failure().is_some() {
                return Err(BackupError::Stopping);
            } else if shortage(&self.node) > self.shortage {
                return Err(BackupError::Crowded);
            } else if self.began.elapsed() > LONGEST {
                return Err(BackupError::TooLong);
            }
            piece = match self.pieces.try_send(piece) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Closed(_)) => return Err(BackupError::Unread),
                Err(TrySendError::Full(_)) if since.elapsed() > self.patience => {
                    return Err(BackupError::Stalled(self.patience));
                }
                Err(TrySendError::Full(piece)) => piece,
            };
            self.taken.wait(Some(LOOK)).now_or_never();
        }
    }
}

/// What the outlet has said, if it was not the database that failed.
fn cause(error: checkpoint::Error) -> BackupError {
    if let checkpoint::Error::Io { source, .. } = &error
        && let Some(cause) = source.get_ref().and_then(|inner| inner.downcast_ref::<BackupError>())
    {
        return cause.clone();
    }
    match error {
        passing if passing.passes() => BackupError::Full,
        other => BackupError::Failed(other.to_string()),
    }
}
