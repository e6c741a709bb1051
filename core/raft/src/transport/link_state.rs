//! The state of one outgoing peer connection: its phase, its pending requests, and when the peer was last heard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::address::PeerAddress;
use super::client::CallError;
use super::wire::{FrameKind, put_frame, retain_frames};
use crate::timing::Timing;

/// The limit on requests that are waiting for a response.
const PENDING_MAX: usize = 8192;
/// The limit on unwritten bytes. The last accepted request may exceed it.
const BUFFER_MAX: usize = 32 << 20;
/// A peer that is silent for this long while requests are pending is pinged.
const PING_AFTER: Duration = Duration::from_millis(500);
/// A connection without requests is pinged this often, which keeps it open.
const IDLE_PING_INTERVAL: Duration = Duration::from_secs(15);
/// A connection is considered dead when a ping is unanswered for this long.
const PING_TIMEOUT: Duration = Duration::from_millis(1500);
/// The ping timeout is extended by the time that the data sent before the ping takes at this rate.
const SLOWEST_BYTES_PER_SECOND: u64 = 1_000_000;
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The backoff after a rejection, which is not a transient error.
const BACKOFF_REJECTED: Duration = Duration::from_secs(2);

pub type ResponseCallback = Box<dyn FnOnce(Result<Bytes, CallError>) + Send>;

/// A request that is waiting for its response.
pub struct PendingRequest {
    pub deadline: Instant,
    pub done: ResponseCallback,
}

/// The result of checking a connection's timers.
pub struct LinkTick {
    /// When to check again.
    pub next: Instant,
    /// A ping was queued.
    pub ping: bool,
    pub expired: Vec<(PendingRequest, CallError)>,
}

pub enum LinkPhase {
    Idle,
    /// Requests are queued until the connection opens.
    Connecting(Arc<Notify>),
    Open(Arc<Notify>, Arc<PeerAddress>),
    /// Requests fail immediately until the backoff ends.
    Down {
        until: Instant,
        error: CallError,
    },
    Closed,
}

pub struct LinkState {
    pub phase: LinkPhase,
    pub buffer: Vec<u8>,
    pub next: u64,
    /// Requests with a lower ID have been handed to the socket.
    pub sent_below: u64,
    pub pending: BTreeMap<u64, PendingRequest>,
    /// No pending request has an earlier deadline.
    pub earliest: Instant,
    /// When data from the peer was last noticed. `heard_at` has the bytes received and sent by then.
    heard: Instant,
    heard_at: (u64, u64),
    pinged: Option<Instant>,
    /// How long a ping may go unanswered.
    stall: Duration,
    failures: u32,
    /// Why the last connection ended or failed to open. Cleared when one opens.
    pub last_error: Option<CallError>,
}

impl LinkState {
    pub fn new(timing: Timing) -> Self {
        let now = Instant::now();
        Self {
            phase: LinkPhase::Idle,
            buffer: Vec::new(),
            next: 1,
            sent_below: 1,
            pending: BTreeMap::new(),
            earliest: now,
            heard: now,
            heard_at: (0, 0),
            pinged: None,
            stall: timing.with_round_trips(PING_TIMEOUT, 2),
            failures: 0,
            last_error: None,
        }
    }

    pub fn admit(&self, now: Instant) -> Result<(), CallError> {
        match &self.phase {
            LinkPhase::Closed => Err(CallError::Unreachable("closed".into())),
            LinkPhase::Down { until, error } if now < *until => Err(error.clone()),
            _ if self.pending.len() >= PENDING_MAX || self.buffer.len() > BUFFER_MAX => {
                Err(CallError::Overloaded)
            }
            _ => Ok(()),
        }
    }

    /// Marks the connection as open. Returns `false` if it is no longer wanted.
    pub fn opened(&mut self, stop: &Arc<Notify>, peer_address: &Arc<PeerAddress>, bytes: (u64, u64)) -> bool {
        if !matches!(&self.phase, LinkPhase::Connecting(current) if Arc::ptr_eq(current, stop)) {
            return false;
        }
        self.phase = LinkPhase::Open(stop.clone(), peer_address.clone());
        self.heard = Instant::now();
        self.heard_at = bytes;
        self.pinged = None;
        self.failures = 0;
        self.last_error = None;
        true
    }

    /// Ends the connection and returns all pending requests with their errors. New requests fail during the backoff.
    pub fn end(&mut self, stop: &Arc<Notify>, error: &CallError) -> Vec<(PendingRequest, CallError)> {
        let now = Instant::now();
        match &self.phase {
            LinkPhase::Connecting(current) | LinkPhase::Open(current, _) if Arc::ptr_eq(current, stop) => {
                let backoff = if matches!(error, CallError::Refused(_)) {
                    BACKOFF_REJECTED
                } else {
                    BACKOFF_MAX.min(BACKOFF_MIN * 2_u32.pow(self.failures.min(10)))
                };
                self.failures += 1;
                self.last_error = Some(error.clone());
                self.phase = LinkPhase::Down { until: now + backoff, error: error.clone() };
            }
            _ => {}
        }

        self.buffer.clear();
        let taken = std::mem::replace(&mut self.sent_below, self.next);
        let failed = std::mem::take(&mut self.pending);
        failed
            .into_iter()
            .map(|(id, p)| (p, if id < taken { CallError::Lost } else { error.clone() }))
            .collect()
    }

    /// Expires requests and queues a ping if needed. `bytes` has the totals received and sent.
    ///
    /// An error means that the peer has stopped responding, and ends the connection.
    pub fn tick(&mut self, now: Instant, bytes: (u64, u64)) -> Result<LinkTick, CallError> {
        let expired = if now >= self.earliest { self.expire(now) } else { Vec::new() };
        let next = if self.pending.is_empty() { now + IDLE_PING_INTERVAL } else { self.earliest };
        if !matches!(self.phase, LinkPhase::Open(..)) {
            return Ok(LinkTick { next, ping: false, expired });
        }

        if bytes.0 != self.heard_at.0 {
            self.heard = now;
            self.heard_at = bytes;
            self.pinged = None;
        }

        let max_wait = if self.pending.is_empty() { IDLE_PING_INTERVAL } else { PING_AFTER };
        let mut ping = false;
        let next_check = match self.pinged {
            None if now < self.heard + max_wait => self.heard + max_wait,
            None => {
                put_frame(&mut self.buffer, FrameKind::Ping, 0, |_| {})
                    .expect("an empty body fits in a frame");
                self.pinged = Some(now);
                ping = true;
                now + self.stall
            }
            Some(at) => {
                let busy = (bytes.1 - self.heard_at.1) * 1_000_000 / SLOWEST_BYTES_PER_SECOND;
                let dead = at + self.stall + Duration::from_micros(busy);
                if now >= dead {
                    return Err(CallError::Unreachable("the peer stopped responding".into()));
                }
                dead
            }
        };

        Ok(LinkTick { next: next.min(next_check), ping, expired })
    }

    fn expire(&mut self, now: Instant) -> Vec<(PendingRequest, CallError)> {
        let taken = self.sent_below;
        let mut unsent = false;
        let mut expired = Vec::new();
        let due: Vec<u64> =
            self.pending.iter().filter(|(_, p)| p.deadline <= now).map(|(id, _)| *id).collect();

        for id in due {
            let Some(pending) = self.pending.remove(&id) else { continue };
            if id < taken {
                expired.push((pending, CallError::Timeout));
            } else {
                unsent = true;
                expired.push((pending, CallError::Unreachable("no connection before the deadline".into())));
            }
        }

        if unsent {
            let Self { buffer, pending, .. } = self;
            retain_frames(buffer, |id| id == 0 || pending.contains_key(&id));
        }

        self.earliest = self.pending.values().map(|p| p.deadline).min().unwrap_or(now + IDLE_PING_INTERVAL);
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an open connection and the time it opened. Its requests have these deadlines, in seconds from then.
    fn open(deadlines: &[u64]) -> (LinkState, Instant) {
        let mut state = LinkState::new(Timing::DEFAULT);
        let stop = Arc::new(Notify::new());
        state.phase = LinkPhase::Connecting(stop.clone());
        assert!(state.opened(&stop, &PeerAddress::new("there"), (0, 0)));
        let now = state.heard;
        for (id, seconds) in (1..).zip(deadlines) {
            let deadline = now + Duration::from_secs(*seconds);
            state.pending.insert(id, PendingRequest { deadline, done: Box::new(|_| {}) });
        }
        state.earliest = now;
        state.next = 100;
        state.sent_below = 100;
        (state, now)
    }

    /// Sending takes longer than the ping timeout, and nothing is received in the meantime.
    #[test]
    fn slow_link_is_not_considered_dead() {
        for (sent, busy) in [(0, 0), (2_500_000, 2500)] {
            let (mut state, began) = open(&[60]);
            assert!(state.tick(began + PING_AFTER, (0, sent)).unwrap().ping);
            let dead = began + PING_AFTER + PING_TIMEOUT + Duration::from_millis(busy);
            let before = dead.checked_sub(Duration::from_millis(1)).unwrap();
            assert_eq!(state.tick(before, (0, sent)).unwrap().next, dead);
            assert!(state.tick(dead, (0, sent)).is_err(), "silent after {sent} bytes");
        }
        let (mut state, began) = open(&[60]);
        assert!(state.tick(began + PING_AFTER, (0, 0)).unwrap().ping);
        assert!(state.tick(began + 2 * PING_TIMEOUT, (1, 0)).is_ok(), "the peer has sent data");
    }

    #[test]
    fn each_request_has_its_own_deadline() {
        let (mut state, began) = open(&[3, 1, 2]);
        for (second, left) in [(1, &[1, 3][..]), (2, &[1]), (3, &[])] {
            let due = state.tick(began + Duration::from_secs(second), (second, 0)).unwrap();
            assert!(matches!(due.expired[..], [(_, CallError::Timeout)]));
            assert!(state.pending.keys().eq(left));
        }
    }
}
