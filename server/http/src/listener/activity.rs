//! Tracks the activity of client connections and enforces their timeouts with one periodic sweep.
//!
//! A timer per connection or request would have to be polled and re-armed for every request. So timestamps here are
//! those of the last sweep, and a timeout is accurate to within two sweep periods.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use coracle_api::Span;
use coracle_app::request::body_budget::{PendingResponse, SMALL};
use coracle_host::Config;
use futures::Stream;
use http::{HeaderValue, Version, header};
use http_body::Frame;
use tokio::time::Instant;

use crate::message::delegate::DelegatedBody;
use crate::message::{OutgoingBody, OutgoingResponse};
use crate::state::HttpState;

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

    fn sweep(&self) {
        let mut connections = self.lock();
        let has_room = connections.len() <= self.keep_idle_up_to;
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

/// Counts a request as in progress on its connection until dropped.
pub struct InFlightRequest(Arc<ConnectionActivity>);

impl InFlightRequest {
    pub fn new(activity: Arc<ConnectionActivity>, version: Version) -> Self {
        activity.open.fetch_add(1, Ordering::Relaxed);
        activity.head_received();
        if version == Version::HTTP_2 {
            activity.multiplexed.store(true, Ordering::Relaxed);
        }
        Self(activity)
    }

    /// Prepares a response for sending. A stream stays in progress until its body is dropped, and any other response
    /// ends here. Large bodies and frames are held in [`coracle_app::request::body_budget`] until the client reads them.
    pub fn track_response(self, mut response: OutgoingResponse, state: HttpState) -> OutgoingResponse {
        // HTTP/2 has no `Connection` header, so send a GOAWAY instead.
        if self.0.multiplexed.load(Ordering::Relaxed) && response.headers().contains_key(header::CONNECTION) {
            self.0.command(ConnectionCommand::Drain);
        }

        let body = match std::mem::take(response.body_mut()) {
            OutgoingBody::Streamed(frames) => {
                let frames = frames.into_data_stream();
                OutgoingBody::Streamed(axum::body::Body::from_stream(TrackedBody {
                    frames,
                    rest: None,
                    state,
                    open: Some(self),
                }))
            }
            // gRPC reports an error in a head that ends the stream.
            OutgoingBody::Delegated(body) if http_body::Body::is_end_stream(&body) => OutgoingBody::Empty,
            OutgoingBody::Delegated(body) => OutgoingBody::Streamed(axum::body::Body::new(RelayedBody {
                body,
                rest: None,
                state,
                _open: self,
            })),
            // A shared buffer is a stored value, which stays in memory whether or not the client reads it.
            OutgoingBody::Whole(bytes) if bytes.len() > SMALL && bytes.is_unique() => {
                response
                    .headers_mut()
                    .entry(header::CONTENT_LENGTH)
                    .or_insert(HeaderValue::from(bytes.len()));
                budgeted_body(state.body_budget.keep(bytes, 0), state)
            }
            OutgoingBody::Packed(json) => budgeted_body(state.body_budget.keep_packed(json, 0), state),
            small => small,
        };

        *response.body_mut() = body;
        response
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.last.store(self.0.now(), Ordering::Relaxed);
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A body that sends a complete response from the body budget in pieces. Its request is no longer in progress.
fn budgeted_body(response: PendingResponse, state: HttpState) -> OutgoingBody {
    let body = TrackedBody { frames: futures::stream::empty(), rest: Some(response), state, open: None };
    OutgoingBody::Streamed(axum::body::Body::from_stream(body))
}

/// A response body that sends large frames in pieces, and keeps its request in progress until dropped.
struct TrackedBody<S> {
    frames: S,
    /// The unsent part of a large frame.
    rest: Option<PendingResponse>,
    state: HttpState,
    open: Option<InFlightRequest>,
}

impl<S: Stream<Item = Result<Bytes, axum::Error>> + Unpin> Stream for TrackedBody<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(PendingResponse::next_chunk) {
                return Poll::Ready(Some(piece.map_err(axum::Error::new)));
            }
            self.rest = None;

            match ready!(Pin::new(&mut self.frames).poll_next(context)) {
                Some(Ok(frames)) if frames.len() > SMALL => {
                    self.rest = Some(self.state.body_budget.keep(frames, 0));
                }
                None if !self.state.can_serve() => {
                    // The client must resume on another node, which behind a load balancer requires a new connection.
                    if let Some(InFlightRequest(activity)) = &self.open {
                        activity.command(ConnectionCommand::Drain);
                    }
                    return Poll::Ready(None);
                }
                other => return Poll::Ready(other),
            }
        }
    }
}

/// The body of a delegated response, including trailers. Large frames are held in [`coracle_app::request::body_budget`] until the
/// client reads them.
struct RelayedBody {
    body: DelegatedBody,
    rest: Option<PendingResponse>,
    state: HttpState,
    _open: InFlightRequest,
}

impl http_body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(PendingResponse::next_chunk) {
                return Poll::Ready(Some(piece.map(Frame::data).map_err(Into::into)));
            }
            self.rest = None;
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(bytes) if bytes.len() > SMALL => {
                    self.rest = Some(self.state.body_budget.keep(bytes.clone(), 0));
                }
                _ => return Poll::Ready(frame),
            }
        }
    }
}

#[cfg(test)]
mod tests;
