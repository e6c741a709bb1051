//! Wraps a connection's socket for hyper and h2, in order to observe and adjust the bytes that pass through it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use coracle_app::request::client_memory::MemoryCharge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::listener::accept::HEAD_BYTES;
use crate::listener::activity::ConnectionActivity;
use crate::listener::authority::AuthorityRewriter;
use crate::listener::http2::Http2PollIo;
use crate::listener::{close, malformed};
use crate::socket::ClientSocket;

/// The size of the read buffer that the charge of a new connection includes.
const FIRST_BUFFER_BYTES: usize = 8 * 1024;

/// A socket that reports its reads and writes to [`ConnectionActivity`]. On HTTP/1 it replaces hyper's empty error
/// responses with problems. On HTTP/2 it rewrites invalid authorities and coalesces writes.
pub struct ConnectionIo {
    link: Arc<ClientSocket>,
    activity: Arc<ConnectionActivity>,
    /// What the reader's buffer has grown by. It does not shrink while the connection is idle.
    buffer: MemoryCharge,
    /// The response that replaces hyper's empty one for a malformed head, and how many of its bytes have been written.
    replacement: Option<(Vec<u8>, usize)>,
    /// This field and the next are set only for HTTP/2.
    rewriter: Option<Box<AuthorityRewriter>>,
    poll_io: Option<Arc<Http2PollIo>>,
}

/// Returns the status if `written` is hyper's empty error response to a malformed head, and `None` otherwise.
fn bare_error_status(written: &[u8]) -> Option<u16> {
    if written.len() > 256 || !written.starts_with(b"HTTP/1.1 4") || !written.ends_with(b"\r\n\r\n") {
        return None;
    }
    let head = std::str::from_utf8(written).ok()?;
    if !head.contains("content-length: 0\r\n") || head.contains("coracle-") {
        return None;
    }
    head.get(9..12)?.parse().ok()
}

impl ConnectionIo {
    pub fn new(
        link: Arc<ClientSocket>,
        activity: Arc<ConnectionActivity>,
        buffer: MemoryCharge,
        turn: Option<Arc<Http2PollIo>>,
    ) -> Self {
        Self {
            link,
            activity,
            buffer,
            replacement: None,
            rewriter: turn.is_some().then(|| Box::new(AuthorityRewriter::new())),
            poll_io: turn,
        }
    }

    fn read(&self, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        if self.poll_io.as_ref().is_some_and(|turn| !turn.may_read()) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buf.filled().len();
        let poll = Pin::new(&mut *self.link.stream()).poll_read(context, buf);
        match &self.poll_io {
            Some(turn) => turn.count_read(buf.filled().len() - before),
            None if poll.is_ready() => self.activity.record_read(&buf.filled()[before..], HEAD_BYTES),
            None => {}
        }
        poll
    }

    fn poll_uncork(&self, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let Some(turn) = &self.poll_io else { return Poll::Ready(Ok(())) };
        turn.cork.poll_send(context, &self.link, &self.activity)
    }

    /// Writes the replacement for `written`, if it needs one. Returns `None` if it should be written unchanged.
    fn substitute(
        &mut self,
        context: &mut Context<'_>,
        written: &[u8],
    ) -> Option<Poll<std::io::Result<usize>>> {
        if self.replacement.is_none() {
            // hyper writes its own errors only between requests. During a request, the bytes come from a handler.
            if self.activity.has_requests() || !written.starts_with(b"HTTP/1.1 4") {
                return None;
            }
            let problem = malformed::problem(bare_error_status(written)?, &self.activity.head());
            self.replacement = Some((close::raw_response(&problem).into_bytes(), 0));
        }

        let (bytes, done) = self.replacement.as_mut()?;
        while *done < bytes.len() {
            match Pin::new(&mut *self.link.stream()).poll_write(context, &bytes[*done..]) {
                Poll::Ready(Ok(0)) => return Some(Poll::Ready(Err(std::io::ErrorKind::WriteZero.into()))),
                Poll::Ready(Ok(count)) => *done += count,
                Poll::Ready(Err(error)) => return Some(Poll::Ready(Err(error))),
                Poll::Pending => return Some(Poll::Pending),
            }
        }

        self.replacement = None;
        Some(Poll::Ready(Ok(written.len())))
    }
}

impl AsyncRead for ConnectionIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let growth = buf.capacity().saturating_sub(FIRST_BUFFER_BYTES);
        if growth > self.buffer.bytes() {
            self.buffer.resize(growth);
        }

        self.rewriter.take_if(|rewriter| rewriter.is_done());
        let before = buf.filled().len();
        loop {
            let Some(rewriter) = &mut self.rewriter else { return self.read(context, buf) };
            buf.put_slice(rewriter.take(buf.remaining()).as_slice());
            if buf.filled().len() > before {
                return Poll::Ready(Ok(()));
            }

            ready!(self.read(context, buf))?;
            match &mut self.rewriter {
                Some(rewriter) if buf.filled().len() > before => rewriter.put(&buf.filled()[before..]),
                _ => return Poll::Ready(Ok(())),
            }
            buf.set_filled(before);
        }
    }
}

impl AsyncWrite for ConnectionIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        if self.poll_io.is_some() {
            return self.poll_write_vectored(context, &[std::io::IoSlice::new(buf)]);
        }
        if let Some(poll) = self.substitute(context, buf) {
            return poll;
        }
        let poll = Pin::new(&mut *self.link.stream()).poll_write(context, buf);
        self.activity.record_write(&poll);
        poll
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        if let Some(turn) = &self.poll_io {
            if let Some(count) = turn.cork.try_buffer(bufs) {
                return Poll::Ready(Ok(count));
            }
            ready!(self.poll_uncork(context))?;
        } else if let Some(first) = bufs.iter().find(|buf| !buf.is_empty())
            && let Some(poll) = self.substitute(context, first)
        {
            return poll;
        }
        let poll = Pin::new(&mut *self.link.stream()).poll_write_vectored(context, bufs);
        self.activity.record_write(&poll);
        poll
    }

    fn is_write_vectored(&self) -> bool {
        self.link.stream().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        if self.poll_io.as_ref().is_some_and(|turn| !turn.cork.is_empty()) {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut *self.link.stream()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        ready!(self.poll_uncork(context))?;
        Pin::new(&mut *self.link.stream()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_hyper_errors_are_replaced() {
        let bare = b"HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\ndate: x\r\n\r\n";
        assert_eq!(bare_error_status(bare), Some(431));
        for ours in [
            &b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\ncoracle-member: 1\r\n\r\n"[..],
            b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
            b"HTTP/1.1 400 Bad Request\r\ncontent-length: 3\r\n\r\nbad",
            b"",
        ] {
            assert!(bare_error_status(ours).is_none());
        }
    }
}
