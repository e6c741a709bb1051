//! ① The link to a caller: whether somebody is still at the other end of a connection.
//!
//! A machine that loses power or network closes nothing. So while a caller waits in a line, holds something or listens to
//! a stream without heartbeats, the kernel probes its connection (TCP keepalive), and nothing is renewed or handed out for a
//! caller that does not acknowledge. Other connections are not probed.

#[cfg(target_os = "linux")]
mod kernel;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;
mod presence;

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use coracle_raft::network::stream::Stream;
use futures::FutureExt;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::time::Sleep;

#[cfg(not(target_os = "linux"))]
use portable as kernel;
pub use presence::{Gone, Presence, while_there};

/// Silence after which the kernel sends a probe.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// Probes without an answer, one a second, that end a connection on which nothing is held.
const PROBES: u32 = 4;
/// Between two looks at what the kernel does not announce.
const AGAIN: Duration = Duration::from_millis(100);

/// The socket of a connection. Requests refer to it weakly: it closes with its connection.
#[derive(Debug)]
pub struct Link {
    stream: Mutex<Stream>,
    multiplexed: bool,
    probing: Mutex<Probing>,
    is_probed: AtomicBool,
    is_new: AtomicBool,
}

#[derive(Debug, Default)]
struct Probing {
    /// Waits and holds on this connection.
    callers: usize,
    /// The longest outage that one of them wanted to outlive.
    patience: Option<Duration>,
}

/// What the kernel knows of the other end of a connection.
#[derive(Debug)]
pub struct OtherEnd {
    /// Since anything came from it.
    silence: Duration,
    /// A probe or a retransmission is not acknowledged yet.
    is_overdue: bool,
    /// It has no room for what is to be sent. Then it is probed ever more rarely, and its silence means nothing.
    is_full: bool,
}

impl Link {
    pub fn new(stream: Stream, multiplexed: bool) -> Arc<Self> {
        let (stream, is_probed) = (Mutex::new(stream), AtomicBool::new(false));
        Arc::new(Self {
            stream,
            multiplexed,
            probing: Mutex::default(),
            is_probed,
            is_new: AtomicBool::new(true),
        })
    }

    pub fn stream(&self) -> MutexGuard<'_, Stream> {
        self.stream.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn into_stream(self) -> Stream {
        self.stream.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the runtime has heard that the other end has closed. Costs a system call only the first time: tokio reads
    /// from a new connection before it has heard anything of it.
    pub fn was_closed(&self) -> bool {
        if self.is_new.swap(false, Ordering::Relaxed) {
            return self.is_closed();
        }
        let ready = self.stream().tcp().ready(Interest::READABLE).now_or_never();
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }

    /// Whether the other end has closed by now, even behind bytes that nobody has read.
    fn is_closed(&self) -> bool {
        kernel::is_closed(self.stream().tcp())
    }

    /// Ready when a caller that waits or holds has closed; for the task of the connection, which keeps `pause`. With HTTP/1
    /// hyper stops looking for that as soon as one byte lies behind the request.
    pub fn poll_closed(&self, context: &mut Context<'_>, pause: &mut Pause) -> Poll<()> {
        if self.multiplexed || !self.is_probed.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        loop {
            ready!(pause.poll(context));
            let readable = ready!(self.stream().tcp().poll_read_ready(context));
            if readable.is_err() || self.is_closed() {
                return Poll::Ready(());
            }
            // Unread bytes keep the socket readable, so its end wakes nobody.
            pause.begin();
        }
    }

    /// Change who wants the connection probed, and tell the kernel.
    fn probe(&self, change: impl FnOnce(&mut Probing)) {
        let mut probing = self.probing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = probing.patience;
        change(&mut probing);
        let wanted = probing.callers > 0;
        probing.patience = probing.patience.filter(|_| wanted);
        let stream = self.stream();
        let socket = SockRef::from(stream.tcp());
        let tell = || -> io::Result<()> {
            match (self.is_probed.swap(wanted, Ordering::Relaxed), wanted) {
                (false, true) => {
                    let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_retries(PROBES);
                    socket.set_tcp_keepalive(&probes.with_interval(Duration::from_secs(1)))?;
                }
                (true, false) => socket.set_keepalive(false)?,
                _ => {}
            }
            if probing.patience == before { Ok(()) } else { kernel::set_patience(&socket, probing.patience) }
        };
        if let Err(error) = tell() {
            tracing::debug!(%error, "the kernel does not probe a connection as asked");
        }
    }
}

/// The time until the next look. Boxed, because it is rarely needed.
#[derive(Default)]
pub struct Pause(Option<Pin<Box<Sleep>>>);

impl Pause {
    fn begin(&mut self) {
        self.0 = Some(Box::pin(tokio::time::sleep(AGAIN)));
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(sleep) = &mut self.0 {
            ready!(sleep.poll_unpin(context));
            self.0 = None;
        }
        Poll::Ready(())
    }
}
