//! ⑦ What HTTP/2 writes in one turn of its connection goes out together.
//!
//! Its library flushes behind each piece of data of 256 bytes or more: two system calls and two packets for most answers of
//! gRPC, whose trailers follow.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::door::activity::Activity;
use crate::door::link::Link;

/// More is not worth the copy.
const BYTES: usize = 16 * 1024;

/// Bytes that count as written, and are not yet.
#[derive(Default)]
pub struct Cork(Mutex<Vec<u8>>);

impl Cork {
    fn held(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_empty(&self) -> bool {
        self.held().is_empty()
    }

    /// Take all of these, if there is room. Answers how many bytes they are.
    pub fn hold(&self, pieces: &[IoSlice<'_>]) -> Option<usize> {
        let (mut held, count) = (self.held(), pieces.iter().map(|piece| piece.len()).sum::<usize>());
        if held.len() + count > BYTES {
            return None;
        }
        held.reserve(count.max(1024));
        for piece in pieces {
            held.extend_from_slice(piece);
        }
        Some(count)
    }

    /// Write what is held. A connection that rests keeps no buffer.
    pub fn poll_send(
        &self,
        context: &mut Context<'_>,
        link: &Link,
        activity: &Activity,
    ) -> Poll<io::Result<()>> {
        let mut held = self.held();
        if held.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let mut stream = link.stream();
        while !held.is_empty() {
            let written = Pin::new(&mut *stream).poll_write(context, &held);
            activity.wrote(&written);
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(held.drain(..count)),
            }
        }
        *held = Vec::new();
        // If this has to wait, the library's next flush ends it.
        Pin::new(&mut *stream).poll_flush(context)
    }
}
