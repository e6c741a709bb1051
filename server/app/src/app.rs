//! The handle to a node that all protocols share: its state and log, the bounds on work in progress, the end of it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use coracle_api::{Code, Span};
use coracle_host::reminder::Reminder;
use coracle_host::{Config, otlp};
use coracle_raft::node::Node;
use coracle_raft::world;
use coracle_store::{Epoch, Revision, SessionId, Store};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use crate::access::Gate;
use crate::aliases::Aliases;
use crate::backup::Backups;
use crate::etcd::Clients;
use crate::fault::Fault;
use crate::group::Divisions;
use crate::lines::Lines;
use crate::rejections::Rejections;
use crate::renewals::Renewals;
use crate::rest::Leave;
use crate::service::Pools;
use crate::unsent::Unsent;
use crate::v2::Tally;

/// See the module; clones are cheap.
#[derive(Clone)]
pub struct App(Arc<Shared>);

/// See [`App`].
pub struct Shared {
    /// State and log: what protocols ask of them is a function of this crate.
    pub(crate) node: Node,
    pub config: Config,
    /// Renewals acknowledged through this node.
    pub renewals: Renewals,
    pub aliases: Aliases,
    /// What picks come from.
    pub pools: Pools,
    /// Whose share of a group's work is what.
    pub divisions: Divisions,
    /// Receivers that wait, by what they receive from.
    pub receivers: Lines,
    pub requests: Bound,
    /// Requests in [`App::admit_queued`], and the signal that a place has become free.
    queued: Bound,
    freed: Notify,
    pub waiters: Bound,
    pub streams: Bound,
    /// Large bodies on their way.
    pub unsent: Arc<Unsent>,
    pub backups: Backups,
    pub etcd: Clients,
    pub gate: Gate,
    pub rejections: Rejections,
    /// Calls of etcd's v2 API.
    pub(crate) v2: Tally,
    /// Changes of members that were refused.
    pub refusals: Reminder,
    /// Spans of calls, until they are exported.
    pub spans: Arc<otlp::Queue>,
    /// Has a receiver for each withdrawal that is under way.
    pub(crate) withdrawals: watch::Sender<()>,
    leaving: AtomicBool,
    draining: AtomicBool,
    drain: watch::Sender<bool>,
}

impl Deref for App {
    type Target = Shared;
    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl App {
    #[must_use]
    pub fn new(node: Node, config: Config) -> Self {
        Self(Arc::new(Shared {
            node,
            renewals: Renewals::default(),
            aliases: Aliases::default(),
            pools: Pools::default(),
            divisions: Divisions::default(),
            receivers: Lines::default(),
            requests: Bound::new(config.max_requests),
            queued: Bound::new(usize::MAX),
            freed: Notify::new(),
            waiters: Bound::new(config.max_waiters),
            streams: Bound::new(config.max_streams),
            unsent: Unsent::new(config.max_unsent.map_or(u64::MAX, |max| max.0)),
            backups: Backups::default(),
            etcd: Clients::default(),
            gate: Gate::default(),
            rejections: Rejections::default(),
            v2: Tally::default(),
            refusals: Reminder::default(),
            spans: Arc::default(),
            withdrawals: watch::Sender::new(()),
            leaving: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            drain: watch::Sender::new(false),
            config,
        }))
    }

    /// Take a place among the requests worked on; `None`: there is no more. What frees resources is always taken, and
    /// whether it does is only asked when there is no place.
    pub fn admit(&self, frees: impl FnOnce() -> bool) -> Option<Admitted> {
        if !self.requests.try_add() {
            if !frees() {
                return None;
            }
            self.requests.add();
        }
        Some(Admitted { app: self.clone(), kind: Kind::Request })
    }

    /// Waits for a place among the requests worked on, for protocols whose clients do not retry. The caller bounds the
    /// memory of the requests that wait.
    ///
    /// # Errors
    /// `overloaded` after the request timeout.
    pub async fn admit_queued(&self) -> Result<Admitted, Fault> {
        let _queued = self.bounded(&self.queued, Kind::Queued, Code::Overloaded)?;
        let deadline = self.deadline();
        loop {
            let mut freed = std::pin::pin!(self.freed.notified());
            freed.as_mut().enable();
            if let Some(place) = self.admit(|| false) {
                return Ok(place);
            }
            if timeout_at(deadline, freed).await.is_err() {
                let detail = format!("too many requests at once max={}", self.requests.max);
                let place = self.admit(|| false).ok_or_else(|| Fault::new(Code::Overloaded, detail));
                return place.inspect_err(|fault| self.rejections.count(fault.code));
            }
        }
    }

    /// Take a place among those who wait.
    ///
    /// # Errors
    /// `too_many_waiters`.
    pub fn park(&self) -> Result<Admitted, Fault> {
        self.bounded(&self.waiters, Kind::Waiter, Code::TooManyWaiters)
    }

    /// Take a place among the open streams.
    ///
    /// # Errors
    /// `too_many_streams`, or `shutting_down` for a stream that would end with its first frame.
    pub fn open_stream(&self) -> Result<Admitted, Fault> {
        if self.is_draining() {
            return Err(Leave::Draining.into());
        }
        self.bounded(&self.streams, Kind::Stream, Code::TooManyStreams)
    }

    pub(crate) fn open_etcd_watch(&self) -> Result<Admitted, Fault> {
        self.bounded(&self.etcd.watches, Kind::EtcdWatch, Code::TooManyStreams)
    }

    fn bounded(&self, bound: &Bound, kind: Kind, code: Code) -> Result<Admitted, Fault> {
        if bound.try_add() {
            return Ok(Admitted { app: self.clone(), kind });
        }
        self.rejections.count(code);
        let detail = format!("this node has no place for another max={}", bound.max);
        Err(Fault::new(code, detail).with("max", bound.max))
    }

    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.node.read(Store::epoch)
    }

    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Acquire)
    }

    /// Whether this node drains, or is about to.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// From now on readiness is refused; all else goes on.
    pub fn give_notice(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// From now on readiness is refused, streams say good-bye, waits are answered.
    pub fn drain(&self) {
        self.give_notice();
        self.draining.store(true, Ordering::Release);
        self.drain.send_replace(true);
    }

    /// Resolves when the node begins to drain.
    pub async fn drained(&self) {
        let mut receiver = self.drain.subscribe();
        // The sender lives as long as `self`.
        let _ = receiver.wait_for(|drain| *drain).await;
    }

    /// Whether this node has lost contact with its cluster.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.node.is_cut_off()
    }

    /// Id of this node.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.node.id()
    }

    /// Id of the node that leads, if one is known.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.node.leader()
    }

    /// The newest revision that this node knows.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.node.read(Store::revision)
    }

    /// Until when a request that begins now is owed an answer.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.config.request_timeout.as_duration()
    }

    /// Time a session is good for: from the renewals seen here, else as the leader counts it, else zero.
    pub async fn valid_for(&self, session: SessionId) -> Span {
        if let Some(left) = self.renewals.valid_for(session, Instant::now()) {
            return left.into();
        }
        let left = self.node.validity(&[session], self.deadline()).await;
        left.first().copied().flatten().unwrap_or(Duration::ZERO).into()
    }

    /// The same for many, as the leader counts it where it can be asked; for people.
    pub async fn validity(&self, sessions: &[SessionId]) -> Vec<Option<Duration>> {
        if sessions.is_empty() {
            return Vec::new();
        }
        // Whoever reads without a leader does not wait for one.
        let deadline = if self.is_cut_off() { Instant::now() } else { self.deadline() };
        let (asked, now) = (self.node.validity(sessions, deadline).await, Instant::now());
        let known = sessions.iter().map(|session| self.renewals.valid_for(*session, now));
        asked.into_iter().zip(known).map(|(asked, known)| asked.or(known)).collect()
    }
}

/// A new random session id.
#[must_use]
pub fn draw_session(epoch: Epoch) -> SessionId {
    epoch.session(world::random())
}

/// A counter with a bound.
pub struct Bound {
    now: AtomicUsize,
    pub max: usize,
}

impl Bound {
    pub(crate) fn new(max: usize) -> Self {
        Self { now: AtomicUsize::new(0), max }
    }

    #[must_use]
    pub fn now(&self) -> usize {
        self.now.load(Ordering::Relaxed)
    }

    fn add(&self) {
        self.now.fetch_add(1, Ordering::Relaxed);
    }

    fn try_add(&self) -> bool {
        if self.now.fetch_add(1, Ordering::Relaxed) < self.max {
            return true;
        }
        self.now.fetch_sub(1, Ordering::Relaxed);
        false
    }

    fn sub(&self) {
        self.now.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A place under a bound; given back on drop.
pub struct Admitted {
    app: App,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Request,
    Queued,
    Waiter,
    Stream,
    EtcdWatch,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        match self.kind {
            Kind::Request => {
                self.app.requests.sub();
                if self.app.queued.now() > 0 {
                    self.app.freed.notify_one();
                }
            }
            Kind::Queued => self.app.queued.sub(),
            Kind::Waiter => self.app.waiters.sub(),
            Kind::Stream => self.app.streams.sub(),
            Kind::EtcdWatch => self.app.etcd.watches.sub(),
        }
    }
}
