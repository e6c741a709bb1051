//! Copies a stream of backup chunks to a writer, and checks the backup as it passes through.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coracle_raft::snapshot::Contents;
use coracle_raft::world;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;

use super::{Error, flaw};

/// Maximum number of chunks queued for the writer thread.
const AHEAD: usize = 16;

/// A progress counter: the uncompressed bytes of keys and values copied so far.
pub type Taken = Arc<AtomicU64>;

/// Writes all chunks to `out` and flushes it. `name` appears in errors.
///
/// The work runs on a low-priority thread, because a node may be running on this machine.
///
/// # Errors
/// The chunks are not one complete backup, or cannot be written. What `out` has received is then not a valid backup.
pub async fn pass_on<E: Display>(
    pieces: impl Stream<Item = Result<Bytes, E>>,
    out: impl Write + Send + 'static,
    name: &Path,
    taken: Taken,
) -> Result<Contents, Error> {
    let (sender, receiver) = mpsc::channel(AHEAD);
    let mut tee = Tee { pieces: receiver, piece: Bytes::new(), out, unwritten: None };
    let path = name.to_owned();
    let check = move || {
        world::hurry();
        let found = flaw::survey(&mut tee, &path, |_, key, value| {
            taken.fetch_add((key.len() + value.len()) as u64, Ordering::Relaxed);
            Ok(())
        });
        if let Some(error) = tee.unwritten {
            return Err(Error::file("write", &path)(error));
        }
        let contents = found?;
        tee.out.flush().map_err(Error::file("write", &path))?;
        Ok(contents)
    };
    let checked = world::aside(move || world::in_background("save", check));
    let fed = async move {
        let mut pieces = std::pin::pin!(pieces);
        while let Some(piece) = pieces.next().await {
            // If the send fails, the thread has found an error, and returns it below.
            if sender.send(piece.map_err(|error| Error::Source(error.to_string()))?).await.is_err() {
                break;
            }
        }
        Ok::<_, Error>(())
    };
    let (checked, fed) = tokio::join!(checked, fed);
    fed?;
    checked.map_err(Error::file("start a thread", name))?
}

/// A reader that writes each chunk to `out` as it is read.
struct Tee<W> {
    pieces: mpsc::Receiver<Bytes>,
    /// The unread rest of the current chunk.
    piece: Bytes,
    out: W,
    unwritten: Option<io::Error>,
}

impl<W: Write> Read for Tee<W> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            if let Err(error) = self.out.write_all(&piece) {
                return Err(self.unwritten.insert(error).kind().into());
            }
            self.piece = piece;
        }
        let part = self.piece.split_to(into.len().min(self.piece.len()));
        into[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}
