//! Copies a stream of backup chunks to a writer, and checks the backup as it passes through.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use coracle_raft::runtime;
use coracle_raft::storage::snapshot::SnapshotSummary;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;

use super::{Error, diagnosis};

/// Maximum number of chunks queued for the writer thread.
const MAX_QUEUED_CHUNKS: usize = 16;

/// A progress counter: the uncompressed bytes of keys and values copied so far.
pub type CopyProgress = Arc<AtomicU64>;

/// Writes all chunks to `out` and flushes it. `name` appears in errors.
///
/// The work runs on a low-priority thread, because a node may be running on this machine.
///
/// # Errors
/// The chunks are not one complete backup, or cannot be written. What `out` has received is then not a valid backup.
pub async fn copy_checked<E: Display>(
    chunks: impl Stream<Item = Result<Bytes, E>>,
    out: impl Write + Send + 'static,
    name: &Path,
    taken: CopyProgress,
) -> Result<SnapshotSummary, Error> {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let mut tee = Tee { chunks: receiver, chunk: Bytes::new(), out, write_error: None };
    let path = name.to_owned();

    let check = move || {
        runtime::shorten_pauses();
        let found = diagnosis::scan(&mut tee, &path, |_, key, value| {
            taken.fetch_add((key.len() + value.len()) as u64, Ordering::Relaxed);
            Ok(())
        });
        if let Some(error) = tee.write_error {
            return Err(Error::file("write", &path)(error));
        }
        let contents = found?;
        tee.out.flush().map_err(Error::file("write", &path))?;
        Ok(contents)
    };
    let checked = runtime::run_blocking(move || runtime::in_background("save", check));

    let fed = async move {
        let mut chunks = std::pin::pin!(chunks);
        while let Some(chunk) = chunks.next().await {
            // If the send fails, the thread has found an error, and returns it below.
            if sender.send(chunk.map_err(|error| Error::Source(error.to_string()))?).await.is_err() {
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
    chunks: mpsc::Receiver<Bytes>,
    /// The unread rest of the current chunk.
    chunk: Bytes,
    out: W,
    write_error: Option<io::Error>,
}

impl<W: Write> Read for Tee<W> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            if let Err(error) = self.out.write_all(&chunk) {
                return Err(self.write_error.insert(error).kind().into());
            }
            self.chunk = chunk;
        }
        let part = self.chunk.split_to(into.len().min(self.chunk.len()));
        into[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}
