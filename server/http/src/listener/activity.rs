//! Tracks the activity of client connections and enforces their timeouts with one periodic sweep.
//!
//! A timer per connection or request would have to be polled and re-armed for every request. So timestamps here are
//! those of the last sweep, and a timeout is accurate to within two sweep periods.

mod in_flight;

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use coracle_api::Span;
use coracle_host::Config;
use tokio::time::Instant;

pub use self::in_flight::InFlightRequest;

/// The shortest and the longest time between two sweeps.
const PERIOD: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// On HTTP/2, writes smaller than this are pings and other control frames, which do not count as activity.
const CONTROL_FRAME_BYTES: usize = 64;

/// The registry of a node's client connections, which applies the header and idle timeouts to them.
pub struct ConnectionMonitor {
    began: Instant,
    period: Duration,
    header_timeout: Span,
    idle_timeout: Span,
    /// Up to this number of connections, idle HTTP/2 connections stay open: a gRPC client connects to all of its
    /// endpoints, and reconnects at once. An operator who sets the idle timeout gets it for all connections.
    keep_idle_up_to: usize,
    /// Milliseconds from `began` to the last sweep. Never 0.
    now: AtomicU64,
    stopping: AtomicBool,
    /// Whether connections have nearly used up their memory. Idle HTTP/2 connections are then closed too.
    pub is_short_of_memory: AtomicBool,
    connections: Mutex<Vec<Arc<ConnectionActivity>>>,
}

impl ConnectionMonitor {
    pub fn new(config: &Config) -> Arc<Self> {
        let shorter = config.header_timeout.as_duration().min(config.idle_timeout.as_duration());
        let is_default =
            !config.is_given("idle_timeout") && config.idle_timeout == Config::default().idle_timeout;
        Arc::new(Self {
            keep_idle_up_to: if is_default { config.max_connections / 4 * 3 } else { 0 },
            began: Instant::now(),
            period: (shorter / 8).clamp(PERIOD.0, PERIOD.1),
            header_timeout: config.header_timeout,
            idle_timeout: config.idle_timeout,
            now: AtomicU64::new(1),
            stopping: AtomicBool::new(false),
            is_short_of_memory: AtomicBool::new(false),
            connections: Mutex::default(),
        })
    }

    /// Sweeps all connections once per period, forever.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.period).await;
            let now = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.now.store(now.max(1), Ordering::Relaxed);
            self.sweep();
        }
    }

    /// Registers a connection. `waker` wakes the task that serves it.
    pub fn register(self: &Arc<Self>, waker: Waker) -> Arc<ConnectionActivity> {
        let activity = Arc::new(ConnectionActivity::new(self.clone(), waker));
        self.lock().push(activity.clone());
        if self.stopping.load(Ordering::SeqCst) {
            activity.command(ConnectionCommand::Drain);
        }
        activity
    }

    /// Drains all current and future connections: each closes as soon as it has no request in progress.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.lock().iter().for_each(|activity| activity.command(ConnectionCommand::Drain));
    }

    /// Drains the current connections and waits until they have closed.
    pub async fn drain_current(&self) {
        let finish = |activity: &Arc<ConnectionActivity>| {
            activity.command(ConnectionCommand::Drain);
            Arc::downgrade(activity)
        };
        let present: Vec<_> = self.lock().iter().map(finish).collect();
        for activity in present {
            while activity.strong_count() > 1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Closes up to `count` connections, the newest first, and returns how many it closed. It leaves those that are
    /// spared, and those whose request is still arriving, which may be a renewal.
    pub fn close_newest(&self, count: usize) -> usize {
        let may_close = |activity: &&Arc<ConnectionActivity>| {
            Arc::strong_count(activity) > 1
                && activity.current_command() != ConnectionCommand::Close
                && !activity.is_spared.load(Ordering::Relaxed)
                && activity.head_since.load(Ordering::Relaxed) == 0
        };

        let mut closed = 0;
        for activity in self.lock().iter().rev().filter(may_close).take(count) {
            activity.command(ConnectionCommand::Close);
            closed += 1;
        }
        closed
    }

    fn sweep(&self) {
        let mut connections = self.lock();
        let has_room =
            connections.len() <= self.keep_idle_up_to && !self.is_short_of_memory.load(Ordering::Relaxed);
        connections.retain(|activity| {
            if has_room
                && activity.multiplexed.load(Ordering::Relaxed)
                && activity.current_command() == ConnectionCommand::Continue
            {
                activity.last.store(activity.now(), Ordering::Relaxed);
            }
            let command = activity.due_command();
            if command != ConnectionCommand::Continue {
                activity.command(command);
            }
            // If this is the last reference, the connection has ended.
            Arc::strong_count(activity) > 1
        });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Arc<ConnectionActivity>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the monitor tells a connection to do. A command can only escalate, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionCommand {
    Continue,
    Drain,
    Close,
}

/// The state of one connection. Timestamps are in milliseconds of the monitor's clock, and 0 means never.
pub struct ConnectionActivity {
    monitor: Arc<ConnectionMonitor>,
    waker: Waker,
    command: AtomicU8,
    /// Requests in progress, including streams.
    open: AtomicU32,
    last: AtomicU64,
    head_since: AtomicU64,
    blocked_since: AtomicU64,
    multiplexed: AtomicBool,
    /// Whether it stays open when memory is needed.
    is_spared: AtomicBool,
    /// Bytes read between requests, which are the head of the next one. hyper drops `Content-Length` if
    /// `Transfer-Encoding` is also present. Such a request must be rejected, because a proxy may have used either
    /// header.
    head: Mutex<Vec<u8>>,
}

impl ConnectionActivity {
    fn new(monitor: Arc<ConnectionMonitor>, waker: Waker) -> Self {
        let now = monitor.now.load(Ordering::Relaxed);
        Self {
            monitor,
            waker,
            command: AtomicU8::new(ConnectionCommand::Continue as u8),
            open: AtomicU32::new(0),
            last: AtomicU64::new(now),
            // A connection that never sends anything is subject to the header timeout.
            head_since: AtomicU64::new(now),
            blocked_since: AtomicU64::new(0),
            multiplexed: AtomicBool::new(false),
            is_spared: AtomicBool::new(false),
            head: Mutex::default(),
        }
    }

    pub fn command(&self, command: ConnectionCommand) {
        self.command.fetch_max(command as u8, Ordering::AcqRel);
        self.waker.wake_by_ref();
    }

    /// Returns the current command. Sending a new one wakes the connection's task.
    pub fn current_command(&self) -> ConnectionCommand {
        match self.command.load(Ordering::Acquire) {
            0 => ConnectionCommand::Continue,
            1 => ConnectionCommand::Drain,
            _ => ConnectionCommand::Close,
        }
    }

    /// Records bytes received over HTTP/1. Between requests, up to `head_bytes` of them are kept as the next head.
    pub fn record_read(&self, bytes: &[u8], head_bytes: usize) {
        let now = self.now();
        self.last.store(now, Ordering::Relaxed);
        if self.has_requests() {
            return;
        }
        if self.head_since.load(Ordering::Relaxed) == 0 {
            self.head_since.store(now, Ordering::Relaxed);
        }
        let mut head = self.head.lock().unwrap_or_else(PoisonError::into_inner);
        let room = head_bytes.saturating_sub(head.len());
        head.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    /// Clears the recorded head. If the request has a `Transfer-Encoding` (`coded`), returns whether the head also had
    /// a `Content-Length`.
    pub fn take_head(&self, coded: bool) -> bool {
        let mut head = self.head.lock().unwrap_or_else(PoisonError::into_inner);
        let end =
            if coded { head.windows(4).position(|w| w == b"\r\n\r\n").unwrap_or(head.len()) } else { 0 };
        let found = head[..end].windows(16).any(|w| w.eq_ignore_ascii_case(b"\ncontent-length:"));
        if head.capacity() > 4096 {
            *head = Vec::new();
        } else {
            head.clear();
        }
        found
    }

    /// Returns the bytes received since the last response.
    pub fn head(&self) -> Vec<u8> {
        self.head.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the result of a write: progress, or that the socket is blocked.
    pub fn record_write(&self, written: &Poll<std::io::Result<usize>>) {
        if let Poll::Ready(count) = written {
            if matches!(count, Ok(CONTROL_FRAME_BYTES..)) || !self.multiplexed.load(Ordering::Relaxed) {
                self.last.store(self.now(), Ordering::Relaxed);
            }
            self.blocked_since.store(0, Ordering::Relaxed);
        } else if self.blocked_since.load(Ordering::Relaxed) == 0 {
            self.blocked_since.store(self.now(), Ordering::Relaxed);
        }
    }

    /// Marks the connection as HTTP/2 before its first request.
    pub fn mark_http2(&self) {
        self.multiplexed.store(true, Ordering::Relaxed);
    }

    /// Stops the header timeout. The HTTP/2 preface counts as a head: gRPC clients connect long before their first call.
    pub fn head_received(&self) {
        self.head_since.store(0, Ordering::Relaxed);
    }

    pub fn has_requests(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    fn now(&self) -> u64 {
        self.monitor.now.load(Ordering::Relaxed)
    }

    /// Returns the command that the timeouts currently call for.
    fn due_command(&self) -> ConnectionCommand {
        let ConnectionMonitor { period, header_timeout, idle_timeout, .. } = &*self.monitor;
        let head = header_timeout.as_millis();
        let idle = idle_timeout.as_millis();
        // An event stamped with one sweep's time may have happened just before the next sweep.
        let slack = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        let over = |since: &AtomicU64, limit: u64| {
            let since = since.load(Ordering::Relaxed);
            since > 0 && self.now().saturating_sub(since) > limit.saturating_add(slack)
        };

        let rests = |since, limit| !self.has_requests() && over(since, limit);
        // HTTP/2 gets a GOAWAY first, so that a request in transit is not lost.
        let notice = if self.multiplexed.load(Ordering::Relaxed) { head } else { 0 };
        if over(&self.blocked_since, idle)
            || rests(&self.head_since, head.saturating_add(notice))
            || rests(&self.last, idle.saturating_add(notice))
        {
            ConnectionCommand::Close
        } else if rests(&self.last, idle) || rests(&self.head_since, head) {
            ConnectionCommand::Drain
        } else {
            ConnectionCommand::Continue
        }
    }
}

/// Refers to a connection's state without keeping the connection registered.
#[derive(Debug, Clone)]
pub struct ActivityHandle(Weak<ConnectionActivity>);

impl ActivityHandle {
    pub fn of(activity: &Arc<ConnectionActivity>) -> Self {
        Self(Arc::downgrade(activity))
    }

    /// Keeps the connection open when memory is needed, because closing it could cost a lock.
    pub fn spare(&self) {
        if let Some(activity) = self.0.upgrade() {
            activity.is_spared.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
