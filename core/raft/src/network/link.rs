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

use super::client::CallError;
use super::counters::Counters;
use super::dial::{Dial, DialError, Reached};
use super::handshake::in_words;
use super::hello::Class;
use super::link_state::{Done, Pending, Phase, State};
use super::out::{drain, lock};
use super::reject::Reject;
use super::service::Local;
use super::whereabouts::Whereabouts;
use super::wire::{Frame, Kind, Reader, put_frame};
use crate::timing::Timing;
use crate::world;

pub struct Link {
    to: Arc<Whereabouts>,
    class: Class,
    state: Mutex<State>,
    /// Notified when there is something to write.
    wake: Notify,
    /// Notified when the earliest deadline has changed.
    hurry: Notify,
    pub counters: Arc<Counters>,
}

impl Link {
    pub fn new(to: Arc<Whereabouts>, class: Class, timing: Timing) -> Arc<Self> {
        let (wake, hurry) = (Notify::new(), Notify::new());
        Arc::new(Self {
            to,
            class,
            state: Mutex::new(State::new(timing)),
            wake,
            hurry,
            counters: Arc::default(),
        })
    }

    /// Queues a request. `done` is called exactly once, and before this returns if nothing can be sent.
    pub fn call(
        self: &Arc<Self>,
        (runtime, dial): (&Handle, &Arc<Dial>),
        kind: Kind,
        deadline: Instant,
        encode: impl FnOnce(&mut Vec<u8>),
        done: Done,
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
            self.hurry.notify_one();
        }
        state.pending.insert(id, Pending { deadline, done });
        if matches!(state.phase, Phase::Idle | Phase::Down { .. }) {
            let stop = Arc::new(Notify::new());
            state.phase = Phase::Connecting(stop.clone());
            let _entered = runtime.enter();
            world::spawn(self.clone().run(dial.clone(), stop));
        }
        drop(state);
        self.counters.queued();
        self.wake.notify_one();
    }

    /// Queues a frame that has no response. Returns `false` if the connection is not open.
    pub fn tell(&self, kind: Kind, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = lock(&self.state);
        let open = matches!(state.phase, Phase::Open(..)) && state.admit(Instant::now()).is_ok();
        if !open || put_frame(&mut state.buffer, kind, 0, encode).is_err() {
            return false;
        }
        drop(state);
        self.counters.queued();
        self.wake.notify_one();
        true
    }

    /// Called when the peer's addresses have changed. Reconnects, unless the connected address is still one of them.
    pub fn redirect(&self) {
        let mut state = lock(&self.state);
        match &state.phase {
            Phase::Open(_, place) if self.to.knows(place) => {}
            Phase::Connecting(stop) | Phase::Open(stop, _) => stop.notify_one(),
            Phase::Down { .. } => state.phase = Phase::Idle,
            Phase::Idle | Phase::Closed => {}
        }
    }

    pub fn close(&self) {
        let mut state = lock(&self.state);
        if let Phase::Connecting(stop) | Phase::Open(stop, _) =
            std::mem::replace(&mut state.phase, Phase::Closed)
        {
            stop.notify_one();
        }
    }

    /// Returns the address of the open connection, if there is one.
    pub fn at(&self) -> Option<String> {
        match &lock(&self.state).phase {
            Phase::Open(_, place) => Some(place.address.to_string()),
            _ => None,
        }
    }

    /// Returns a message that explains why the connection is not open.
    pub fn trouble(&self) -> Option<String> {
        lock(&self.state).trouble.as_ref().map(|error| match error {
            CallError::Unreachable(reason) => reason.to_string(),
            // These messages are worded for the rejected node, which may be either side here.
            CallError::Refused(Reject::Removed | Reject::RolledBack { .. } | Reject::Twin { .. }) => {
                "one of the two nodes rejects the other's data directory; see the logs of both".to_owned()
            }
            CallError::Refused(reject) => reject.to_string(),
            other => other.to_string(),
        })
    }

    /// Returns whether the connection is open, or `None` if that is not known yet.
    pub fn works(&self) -> Option<bool> {
        match lock(&self.state).phase {
            Phase::Open(..) => Some(true),
            Phase::Down { .. } => Some(false),
            Phase::Idle | Phase::Connecting(_) | Phase::Closed => None,
        }
    }

    async fn run(self: Arc<Self>, dial: Arc<Dial>, stop: Arc<Notify>) {
        let end = tokio::select! {
            biased;
            () = stop.notified() => CallError::Unreachable("the connection is no longer wanted".into()),
            error = self.converse(&dial, &stop) => error,
            silent = self.watch() => silent,
        };
        tracing::debug!(to = self.to.id, class = ?self.class, "no connection: {end}");
        self.counters.disconnected();
        let failed = lock(&self.state).end(&stop, &end);
        for (pending, error) in failed {
            (pending.done)(Err(error));
        }
    }

    /// Connects, then exchanges frames until the connection ends.
    async fn converse(&self, dial: &Dial, stop: &Arc<Notify>) -> CallError {
        let Reached { reader, place, process } = match dial.dial(&self.to, self.class).await {
            Ok(reached) => reached,
            Err(DialError::Refused(reject) | DialError::Rejected(reject)) => {
                return CallError::Refused(reject);
            }
            Err(DialError::Io(e)) => return unreachable(&e),
        };
        if !lock(&self.state).opened(stop, &place, self.counters.bytes()) {
            return CallError::Unreachable("the connection is no longer wanted".into());
        }
        self.counters.connected();
        let (mut reader, mut writer) = reader.split(&self.counters);
        let take = |batch: &mut Vec<u8>| {
            let mut state = lock(&self.state);
            state.taken = state.next;
            std::mem::swap(&mut state.buffer, batch);
            true
        };
        tokio::select! {
            biased;
            error = self.read(&mut reader, &dial.local) => error,
            () = self.to.replaced(process) => CallError::Unreachable("the peer was restarted".into()),
            end = drain(&mut writer, &self.wake, || lock(&self.state).buffer.len(), take) => match end {
                Ok(()) => unreachable(&io::ErrorKind::BrokenPipe.into()),
                Err(e) => unreachable(&e),
            },
        }
    }

    async fn read(&self, reader: &mut Reader, local: &Arc<dyn Local>) -> CallError {
        loop {
            match reader.next().await {
                Ok(Some(Frame { kind: Kind::Reject, body, .. })) => {
                    return match Reject::read(&body) {
                        Ok(reject) => {
                            local.refused(self.to.id, &reject);
                            CallError::Refused(reject)
                        }
                        Err(e) => unreachable(&e.into()),
                    };
                }
                Ok(Some(frame)) => {
                    self.counters.received();
                    self.receive(frame);
                }
                Ok(None) => return CallError::Unreachable("the peer closed the connection".into()),
                Err(e) => return unreachable(&e),
            }
        }
    }

    fn receive(&self, frame: Frame) {
        // A response after its deadline has no pending request, and neither has the pong to a keep-alive ping.
        let pending = lock(&self.state).pending.remove(&frame.id);
        let Some(pending) = pending else { return };
        (pending.done)(match frame.kind {
            Kind::Failed => Err(CallError::Failed(String::from_utf8_lossy(&frame.body).into())),
            _ => Ok(frame.body),
        });
    }

    /// Expires overdue requests and pings a quiet peer. Returns when the peer has stopped responding.
    async fn watch(&self) -> CallError {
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
                () = self.hurry.notified() => {}
                () = sleep_until(due.next) => {}
            }
        }
    }
}

fn unreachable(e: &io::Error) -> CallError {
    CallError::Unreachable(in_words(e).into())
}
