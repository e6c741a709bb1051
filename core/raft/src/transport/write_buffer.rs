//! Buffers the outgoing bytes of a connection, and writes them in batches. All writers share the buffer.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

use super::counters::ConnectionCounters;
use super::wire::{FrameKind, put_frame};
use crate::runtime::batch::{ALL, yield_while_growing};

/// The server reads no further requests from a connection while more than this many response bytes are unwritten.
const MAX_BUFFERED_BYTES: usize = 8 << 20;
/// A buffer that has grown beyond this capacity is freed instead of reused.
const MAX_RETAINED_CAPACITY: usize = 1 << 20;
/// The connection is closed if one write takes longer than this.
const WRITE_DEADLINE: Duration = Duration::from_secs(20);

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Only a panicking encoder could leave the data under these locks half-changed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes each batch that `take` swaps into the empty buffer, until `take` returns `false` for a closed connection.
/// Everything queued during one write goes out in the next. `waiting` returns the number of queued bytes that may
/// wait for more.
pub async fn drain(
    writer: &mut (impl AsyncWrite + Unpin),
    wake: &Notify,
    waiting: impl Fn() -> usize,
    mut take: impl FnMut(&mut Vec<u8>) -> bool,
) -> io::Result<()> {
    let mut batch = Vec::new();
    loop {
        batch.clear();
        if batch.capacity() > MAX_RETAINED_CAPACITY {
            batch = Vec::new();
        }

        yield_while_growing(ALL, &waiting).await;
        let open = take(&mut batch);
        if !batch.is_empty() {
            let write = async {
                writer.write_all(&batch).await?;
                writer.flush().await
            };
            tokio::time::timeout(WRITE_DEADLINE, write).await.map_err(|_| io::ErrorKind::TimedOut)??;
        }

        if !open {
            return writer.shutdown().await;
        }
        if batch.is_empty() {
            wake.notified().await;
        }
    }
}

/// The unwritten responses of one accepted connection.
pub struct ResponseBuffer {
    state: Mutex<State>,
    wake: Notify,
    drained: Notify,
    pub counters: Arc<ConnectionCounters>,
}

#[derive(Default)]
struct State {
    buffer: Vec<u8>,
    closed: bool,
}

impl ResponseBuffer {
    pub fn new(counters: Arc<ConnectionCounters>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), wake: Notify::new(), drained: Notify::new(), counters })
    }

    /// Queues a frame. Does nothing if the connection is closed.
    pub fn put(&self, kind: FrameKind, id: u64, encode: impl FnOnce(&mut Vec<u8>)) {
        {
            let mut state = lock(&self.state);
            if state.closed {
                return;
            }
            if put_frame(&mut state.buffer, kind, id, encode).is_err() {
                let reason = |out: &mut Vec<u8>| out.extend_from_slice(b"the response is too large");
                put_frame(&mut state.buffer, FrameKind::Failed, id, reason)
                    .expect("a short message fits in a frame");
            }
        }
        self.counters.queued();
        self.wake.notify_one();
    }

    /// Queues a frame that `encode` writes in full, including its header.
    pub fn put_raw(&self, encode: impl FnOnce(&mut Vec<u8>)) {
        encode(&mut lock(&self.state).buffer);
        self.counters.queued();
        self.wake.notify_one();
    }

    pub fn fail(&self, id: u64, reason: &str) {
        self.put(FrameKind::Failed, id, |out| out.extend_from_slice(reason.as_bytes()));
    }

    /// Writes responses until the buffer is closed, then flushes the rest and shuts down the stream.
    pub async fn write_to(&self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let take = |batch: &mut Vec<u8>| {
            let mut state = lock(&self.state);
            let was_full = state.buffer.len() > MAX_BUFFERED_BYTES;
            std::mem::swap(&mut state.buffer, batch);
            if was_full {
                self.drained.notify_one();
            }
            !state.closed
        };
        drain(writer, &self.wake, || lock(&self.state).buffer.len(), take).await
    }

    /// Waits until the peer has read enough responses for more requests to be accepted.
    pub async fn wait_for_capacity(&self) {
        while lock(&self.state).buffer.len() > MAX_BUFFERED_BYTES {
            self.drained.notified().await;
        }
    }

    pub fn close(&self) {
        lock(&self.state).closed = true;
        self.wake.notify_one();
    }
}

/// Sends the response to one request, from any thread, directly into the connection's buffer. If it is dropped
/// unused, the peer gets an error at once instead of waiting for its deadline.
pub struct ReplySender {
    out: Option<Arc<ResponseBuffer>>,
    id: u64,
}

impl ReplySender {
    pub(super) fn new(out: Arc<ResponseBuffer>, id: u64) -> Self {
        Self { out: Some(out), id }
    }

    pub fn send(self, body: &[u8]) {
        self.send_with(|out| out.extend_from_slice(body));
    }

    /// As [`send`](Self::send), for a body that is encoded in place. `encode` must only append, and not block.
    pub fn send_with(mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        if let Some(out) = self.out.take() {
            out.put(FrameKind::Reply, self.id, encode);
        }
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        if let Some(out) = self.out.take() {
            out.fail(self.id, "the request was dropped");
        }
    }
}
