//! Counts the traffic on peer connections, for metrics.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::write_buffer::lock;
use crate::storage::wal::Histogram;

/// The counters of one outgoing connection, or of all connections that a listener has accepted.
#[derive(Debug, Default)]
pub struct ConnectionCounters {
    bytes_out: AtomicU64,
    bytes_in: AtomicU64,
    frames_out: AtomicU64,
    frames_in: AtomicU64,
    connects: AtomicU64,
    timeouts: AtomicU64,
    missed_pings: AtomicU64,
    transfers: AtomicU64,
    /// How long the last three pings took, oldest first.
    pings: Mutex<Option<[Duration; 3]>>,
    pub ping_micros: Arc<Histogram>,
}

/// Totals since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerTraffic {
    pub bytes_out: u64,
    pub bytes_in: u64,
    pub frames_out: u64,
    pub frames_in: u64,
    /// Connections that completed the handshake.
    pub connects: u64,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Pings that were not sent, because no connection to the member was open.
    pub missed_pings: u64,
    /// The median of the last three pings; zero if the connection is closed or has not been measured yet.
    pub round_trip: Duration,
}

impl ConnectionCounters {
    pub fn queued(&self) {
        self.frames_out.fetch_add(1, Relaxed);
    }

    pub fn received(&self) {
        self.frames_in.fetch_add(1, Relaxed);
    }

    pub fn connected(&self) {
        self.connects.fetch_add(1, Relaxed);
    }

    pub fn timed_out(&self, requests: usize) {
        self.timeouts.fetch_add(requests as u64, Relaxed);
    }

    pub fn missed_ping(&self) {
        self.missed_pings.fetch_add(1, Relaxed);
    }

    /// Counts a snapshot transfer until the result is dropped.
    pub fn begin_transfer(&self) -> OpenTransfer<'_> {
        self.transfers.fetch_add(1, Relaxed);
        OpenTransfer(self)
    }

    pub fn has_transfer(&self) -> bool {
        self.transfers.load(Relaxed) > 0
    }

    pub fn disconnected(&self) {
        *lock(&self.pings) = None;
    }

    pub fn pinged(&self, took: Duration) {
        self.ping_micros.time(took);
        let mut pings = lock(&self.pings);
        *pings = Some(pings.map_or([took; 3], |[_, older, newer]| [older, newer, took]));
    }

    pub fn round_trip(&self) -> Option<Duration> {
        let mut pings = (*lock(&self.pings))?;
        pings.sort_unstable();
        Some(pings[1])
    }

    /// Returns the bytes received and the bytes sent.
    pub fn bytes(&self) -> (u64, u64) {
        (self.bytes_in.load(Relaxed), self.bytes_out.load(Relaxed))
    }

    pub fn traffic(&self) -> PeerTraffic {
        PeerTraffic {
            bytes_out: self.bytes_out.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            frames_out: self.frames_out.load(Relaxed),
            frames_in: self.frames_in.load(Relaxed),
            connects: self.connects.load(Relaxed),
            timeouts: self.timeouts.load(Relaxed),
            missed_pings: self.missed_pings.load(Relaxed),
            round_trip: self.round_trip().unwrap_or_default(),
        }
    }
}

/// A snapshot transfer in progress.
pub struct OpenTransfer<'a>(&'a ConnectionCounters);

impl Drop for OpenTransfer<'_> {
    fn drop(&mut self) {
        self.0.transfers.fetch_sub(1, Relaxed);
    }
}

/// Wraps one half of a stream, and counts the bytes that pass through it.
pub struct CountedIo<T> {
    inner: T,
    counters: Arc<ConnectionCounters>,
    /// A further total of the bytes that are read.
    pub sender_total: Option<Arc<AtomicU64>>,
}

impl<T> CountedIo<T> {
    pub fn new(inner: T, counters: Arc<ConnectionCounters>) -> Self {
        Self { inner, counters, sender_total: None }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for CountedIo<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        let bytes = (buf.filled().len() - before) as u64;
        self.counters.bytes_in.fetch_add(bytes, Relaxed);
        if let Some(total) = &self.sender_total {
            total.fetch_add(bytes, Relaxed);
        }
        read
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for CountedIo<W> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, buf);
        if let Poll::Ready(Ok(bytes)) = &written {
            self.counters.bytes_out.fetch_add(*bytes as u64, Relaxed);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
