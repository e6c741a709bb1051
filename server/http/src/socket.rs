//! Detects whether the client of a connection is still there.
//!
//! A machine that loses power or its network does not close its connections. So TCP keepalive is enabled while a client
//! waits, holds something, or reads a stream without heartbeats. Nothing is renewed for, or delivered to, a client that
//! does not acknowledge the probes. Other connections are not probed.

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

use coracle_raft::transport::stream::Stream;
use futures::FutureExt;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::time::Sleep;

#[cfg(not(target_os = "linux"))]
use portable as kernel;
pub use presence::{ClientGone, ClientPresence, while_connected};

/// Silence after which the kernel sends a probe.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// Unacknowledged probes, one per second, after which a connection that holds nothing is closed.
const PROBES: u32 = 4;
/// Polling interval for socket state that the kernel does not signal.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The socket of a client connection. Requests hold weak references, so that it closes when the connection ends.
#[derive(Debug)]
pub struct ClientSocket {
    stream: Mutex<Stream>,
    multiplexed: bool,
    probing: Mutex<KeepaliveDemand>,
    is_probed: AtomicBool,
    is_new: AtomicBool,
}

#[derive(Debug, Default)]
struct KeepaliveDemand {
    /// Waits and holds on this connection.
    callers: usize,
    /// The longest network outage that any of them must survive.
    max_outage: Option<Duration>,
}

/// The kernel's view of the remote end of a TCP connection.
#[derive(Debug)]
pub struct RemoteTcpState {
    /// Time since anything was received.
    silence: Duration,
    /// A probe or a retransmission is not acknowledged yet.
    is_overdue: bool,
    /// Whether the remote receive window is zero. The kernel then probes less and less often, so silence means nothing.
    is_zero_window: bool,
}

impl ClientSocket {
    pub fn new(stream: Stream, multiplexed: bool) -> Arc<Self> {
        let stream = Mutex::new(stream);
        let is_probed = AtomicBool::new(false);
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

    /// Whether tokio has seen the client close the connection. Only the first call makes a system call, because tokio
    /// reads from a new connection before it has received any readiness event for it.
    pub fn was_closed(&self) -> bool {
        if self.is_new.swap(false, Ordering::Relaxed) {
            return self.is_closed();
        }
        let ready = self.stream().tcp().ready(Interest::READABLE).now_or_never();
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }

    /// Asks the kernel whether the client has closed the connection, even if unread bytes remain.
    fn is_closed(&self) -> bool {
        kernel::is_closed(self.stream().tcp())
    }

    /// Ready when a client that waits or holds has closed the connection. The connection's task calls this and owns
    /// `pause`. It is needed on HTTP/1, where hyper stops checking for a close once any byte follows the request.
    pub fn poll_closed(&self, context: &mut Context<'_>, pause: &mut RecheckTimer) -> Poll<()> {
        if self.multiplexed || !self.is_probed.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        loop {
            ready!(pause.poll(context));
            let readable = ready!(self.stream().tcp().poll_read_ready(context));
            if readable.is_err() || self.is_closed() {
                return Poll::Ready(());
            }
            // Unread bytes keep the socket readable, so a close causes no wake-up and must be polled for.
            pause.begin();
        }
    }

    /// Applies `change` to the demand for keepalive, and updates the socket options to match.
    fn update_keepalive(&self, change: impl FnOnce(&mut KeepaliveDemand)) {
        let mut probing = self.probing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = probing.max_outage;
        change(&mut probing);
        let wanted = probing.callers > 0;
        probing.max_outage = probing.max_outage.filter(|_| wanted);

        let stream = self.stream();
        let socket = SockRef::from(stream.tcp());
        let configure = || -> io::Result<()> {
            match (self.is_probed.swap(wanted, Ordering::Relaxed), wanted) {
                (false, true) => {
                    let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_retries(PROBES);
                    socket.set_tcp_keepalive(&probes.with_interval(Duration::from_secs(1)))?;
                }
                (true, false) => socket.set_keepalive(false)?,
                _ => {}
            }
            if probing.max_outage == before {
                Ok(())
            } else {
                kernel::set_user_timeout(&socket, probing.max_outage)
            }
        };

        if let Err(error) = configure() {
            tracing::debug!(%error, "failed to set the TCP keepalive options of a connection");
        }
    }
}

/// A delay until the next check of the socket. Boxed, because it is rarely needed.
#[derive(Default)]
pub struct RecheckTimer(Option<Pin<Box<Sleep>>>);

impl RecheckTimer {
    fn begin(&mut self) {
        self.0 = Some(Box::pin(tokio::time::sleep(RECHECK_INTERVAL)));
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(sleep) = &mut self.0 {
            ready!(sleep.poll_unpin(context));
            self.0 = None;
        }
        Poll::Ready(())
    }
}
