//! Coalesces the writes that an HTTP/2 connection makes in one poll.
//!
//! h2 flushes after each data frame of 256 bytes or more. Most gRPC responses end with trailers, so they would take two
//! system calls and two packets.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::listener::activity::ConnectionActivity;
use crate::socket::ClientSocket;

/// Capacity of the buffer. Copying more would cost more than it saves.
const CAPACITY: usize = 16 * 1024;

/// Bytes that were reported as written but have not been sent yet.
#[derive(Default)]
pub struct Cork(Mutex<Vec<u8>>);

impl Cork {
    fn buffer(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_empty(&self) -> bool {
        self.buffer().is_empty()
    }

    /// Buffers all of `pieces` and returns their length, or returns `None` if they do not fit.
    pub fn try_buffer(&self, pieces: &[IoSlice<'_>]) -> Option<usize> {
        let mut held = self.buffer();
        let count = pieces.iter().map(|piece| piece.len()).sum::<usize>();
        if held.len() + count > CAPACITY {
            return None;
        }
        held.reserve(count.max(1024));
        for piece in pieces {
            held.extend_from_slice(piece);
        }
        Some(count)
    }

    /// Writes the buffered bytes, then frees the buffer so that an idle connection keeps none.
    pub fn poll_send(
        &self,
        context: &mut Context<'_>,
        link: &ClientSocket,
        activity: &ConnectionActivity,
    ) -> Poll<io::Result<()>> {
        let mut held = self.buffer();
        if held.is_empty() {
            return Poll::Ready(Ok(()));
        }

        let mut stream = link.stream();
        while !held.is_empty() {
            let written = Pin::new(&mut *stream).poll_write(context, &held);
            activity.record_write(&written);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(held.drain(..count)),
            }
        }

        *held = Vec::new();
        // If this flush is pending, h2's next flush completes it.
        Pin::new(&mut *stream).poll_flush(context)
    }
}
