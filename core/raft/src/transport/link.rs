//! One outgoing connection to one peer for one class of traffic, and the requests that are multiplexed on it.
//!
//! The first request starts a task, which exists only while the connection is open or being opened. That one task
//! reads, writes and enforces the deadlines of all requests, each of which is a map entry and a frame in a buffer. A
//! request that fails before its frame reaches the socket is [`CallError::Unreachable`]. After that, its effect is
//! unknown.

use std::io;
use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::address::PeerAddress;
use super::client::CallError;
use super::counters::ConnectionCounters;
use super::dial::{DialError, PeerConnection, PeerDialer};
use super::handshake::hello::ConnectionClass;
use super::handshake::reject::RejectReason;
use super::link_state::{LinkPhase, LinkState, PendingRequest, ResponseCallback};
use super::peer_addresses::PeerAddresses;
use super::presence::Endpoints;
use super::service::LocalNode;
use super::tls::negotiation::describe_error;
use super::wire::{FrameKind, PeerFrame, Reader, put_frame};
use super::write_buffer::{drain, lock};
use crate::runtime;
use crate::timing::Timing;

pub struct Link {
    to: Arc<PeerAddresses>,
    class: ConnectionClass,
    state: Mutex<LinkState>,
    /// Notified when there is something to write.
    wake: Notify,
    /// Notified when the earliest deadline has changed.
    deadline_changed: Notify,
    pub counters: Arc<ConnectionCounters>,
}

impl Link {
    pub fn new(to: Arc<PeerAddresses>, class: ConnectionClass, timing: Timing) -> Arc<Self> {
        let wake = Notify::new();
        let hurry = Notify::new();
        Arc::new(Self {
            to,
            class,
            state: Mutex::new(LinkState::new(timing)),
            wake,
            deadline_changed: hurry,
            counters: Arc::default(),
        })
    }

    /// Queues a request. `done` is called exactly once, and before this returns if nothing can be sent.
    pub fn call(
        self: &Arc<Self>,
        (runtime, dial): (&Handle, &Arc<PeerDialer>),
        kind: FrameKind,
        deadline: Instant,
        encode: impl FnOnce(&mut Vec<u8>),
        done: ResponseCallback,
    ) {
        let now = Instant::now();
        let mut state = lock(&self.state);
        let id = state.next;
        let queued = state.admit(now).and_then(|()| {
            let too_large = |_| CallError::Unreachable("the request is too large".into());
            put_frame(&mut state.buffer, kind, id, encode).map_err(too_large)
        });
        if let Err(error) = queued {
            drop(state);
            return done(Err(error));
        }

        state.next += 1;
        if state.pending.is_empty() || deadline < state.earliest {
            state.earliest = deadline;
            self.deadline_changed.notify_one();
        }
        state.pending.insert(id, PendingRequest { deadline, done });

        if matches!(state.phase, LinkPhase::Idle | LinkPhase::Down { .. }) {
            let stop = Arc::new(Notify::new());
            state.phase = LinkPhase::Connecting(stop.clone());
            let _entered = runtime.enter();
            self.clone().spawn(dial.clone(), stop);
        }

        drop(state);
        self.counters.queued();
        self.wake.notify_one();
    }

    // Not inlined, because otherwise every crate that sends a request would compile dialing and the handshake again.
    #[inline(never)]
    fn spawn(self: Arc<Self>, dial: Arc<PeerDialer>, stop: Arc<Notify>) {
        runtime::spawn(self.run(dial, stop));
    }

    /// Queues a frame that has no response. Returns `false` if the connection is not open.
    pub fn send_one_way(&self, kind: FrameKind, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = lock(&self.state);
        let open = matches!(state.phase, LinkPhase::Open(..)) && state.admit(Instant::now()).is_ok();
        if !open || put_frame(&mut state.buffer, kind, 0, encode).is_err() {
            return false;
        }
        drop(state);
        self.counters.queued();
        self.wake.notify_one();
        true
    }

    /// Makes the pending requests time out at `deadline` at the latest.
    pub fn limit_deadlines(&self, deadline: Instant) {
        let mut state = lock(&self.state);
        for pending in state.pending.values_mut() {
            pending.deadline = pending.deadline.min(deadline);
        }
        state.earliest = state.earliest.min(deadline);
        self.deadline_changed.notify_one();
    }

    /// Called when the peer's addresses have changed. Reconnects, unless the connected address is still one of them.
    pub fn redirect(&self) {
        let mut state = lock(&self.state);
        match &state.phase {
            LinkPhase::Open(_, peer_address) if self.to.contains(peer_address) => {}
            LinkPhase::Connecting(stop) | LinkPhase::Open(stop, _) => stop.notify_one(),
            LinkPhase::Down { .. } => state.phase = LinkPhase::Idle,
            LinkPhase::Idle | LinkPhase::Closed => {}
        }
    }

    pub fn close(&self) {
        let mut state = lock(&self.state);
        if let LinkPhase::Connecting(stop) | LinkPhase::Open(stop, _) =
            std::mem::replace(&mut state.phase, LinkPhase::Closed)
        {
            stop.notify_one();
        }
    }

    /// Returns the address of the open connection, if there is one.
    pub fn connected_address(&self) -> Option<Arc<PeerAddress>> {
        match &lock(&self.state).phase {
            LinkPhase::Open(_, peer_address) => Some(peer_address.clone()),
            _ => None,
        }
    }

    /// Returns a message that explains why the connection is not open.
    pub fn connection_error(&self) -> Option<String> {
        lock(&self.state).last_error.as_ref().map(|error| match error {
            CallError::Unreachable(reason) => reason.to_string(),
            // These messages are worded for the rejected node, which may be either side here.
            CallError::Refused(
                RejectReason::Removed
                | RejectReason::RolledBack { .. }
                | RejectReason::DuplicateProcess { .. },
            ) => "one of the two nodes rejects the other's data directory; see the logs of both".to_owned(),
            CallError::Refused(reject) => reject.to_string(),
            other => other.to_string(),
        })
    }

    /// Returns whether the connection is open, or `None` if that is not known yet.
    pub fn is_connected(&self) -> Option<bool> {
        match lock(&self.state).phase {
            LinkPhase::Open(..) => Some(true),
            LinkPhase::Down { .. } => Some(false),
            LinkPhase::Idle | LinkPhase::Connecting(_) | LinkPhase::Closed => None,
        }
    }

    async fn run(self: Arc<Self>, dial: Arc<PeerDialer>, stop: Arc<Notify>) {
        let end = tokio::select! {
            biased;
            () = stop.notified() => CallError::Unreachable("the connection is no longer wanted".into()),
            error = self.connect_and_serve(&dial, &stop) => error,
            silent = self.enforce_deadlines() => silent,
        };
        tracing::debug!(to = self.to.id, class = ?self.class, "no connection: {end}");
        self.counters.disconnected();
        let failed = lock(&self.state).end(&stop, &end);
        for (pending, error) in failed {
            (pending.done)(Err(error));
        }
    }

    /// Connects, then exchanges frames until the connection ends.
    async fn connect_and_serve(&self, dial: &PeerDialer, stop: &Arc<Notify>) -> CallError {
        let PeerConnection { reader, address: peer_address, process, ends } =
            match dial.dial(&self.to, self.class).await {
                Ok(reached) => reached,
                Err(DialError::Refused(reject) | DialError::Rejected(reject)) => {
                    return CallError::Refused(reject);
                }
                Err(DialError::Io(e)) => return unreachable(&e),
            };
        if !lock(&self.state).opened(stop, &peer_address, self.counters.bytes()) {
            return CallError::Unreachable("the connection is no longer wanted".into());
        }

        self.counters.connected();
        let (mut reader, mut writer) = reader.split(&self.counters);

        // Appends are batches already. If they waited, followers would learn of a commit only after the leader had served
        // all of its watchers.
        let waiting =
            || if self.class == ConnectionClass::Append { 0 } else { lock(&self.state).buffer.len() };
        let take = |batch: &mut Vec<u8>| {
            let mut state = lock(&self.state);
            state.sent_below = state.next;
            std::mem::swap(&mut state.buffer, batch);
            true
        };

        tokio::select! {
            biased;
            error = self.read(&mut reader, &dial.local, ends) => error,
            () = self.to.replaced(process) => CallError::Unreachable("the peer was restarted".into()),
            end = drain(&mut writer, &self.wake, waiting, take) => match end {
                Ok(()) => unreachable(&io::ErrorKind::BrokenPipe.into()),
                Err(e) => unreachable(&e),
            },
        }
    }

    async fn read(&self, reader: &mut Reader, local: &Arc<dyn LocalNode>, ends: Endpoints) -> CallError {
        loop {
            match reader.next().await {
                Ok(Some(PeerFrame { kind: FrameKind::Reject, body, .. })) => {
                    return match RejectReason::read(&body) {
                        Ok(reject) => {
                            local.on_rejected(self.to.id, &reject);
                            CallError::Refused(reject)
                        }
                        Err(e) => unreachable(&e.into()),
                    };
                }
                Ok(Some(frame)) => {
                    self.counters.received();
                    if frame.kind == FrameKind::Pong {
                        self.to.presence.record_pong(&frame.body, ends);
                    }
                    self.receive(frame);
                }
                Ok(None) => return CallError::Unreachable("the peer closed the connection".into()),
                Err(e) => return unreachable(&e),
            }
        }
    }

    fn receive(&self, frame: PeerFrame) {
        // A response after its deadline has no pending request, and neither has the pong to a keep-alive ping.
        let pending = lock(&self.state).pending.remove(&frame.id);
        let Some(pending) = pending else { return };
        (pending.done)(match frame.kind {
            FrameKind::Failed => Err(CallError::Failed(String::from_utf8_lossy(&frame.body).into())),
            _ => Ok(frame.body),
        });
    }

    /// Expires overdue requests and pings a quiet peer. Returns when the peer has stopped responding.
    async fn enforce_deadlines(&self) -> CallError {
        loop {
            let due = match lock(&self.state).tick(Instant::now(), self.counters.bytes()) {
                Ok(due) => due,
                Err(error) => return error,
            };

            if due.ping {
                self.wake.notify_one();
            }
            self.counters.timed_out(due.expired.len());
            for (pending, error) in due.expired {
                (pending.done)(Err(error));
            }

            tokio::select! {
                biased;
                () = self.deadline_changed.notified() => {}
                () = sleep_until(due.next) => {}
            }
        }
    }
}

fn unreachable(e: &io::Error) -> CallError {
    CallError::Unreachable(describe_error(e).into())
}
