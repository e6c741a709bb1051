//! Defines [`App`], the handle to a node that all protocols share: its state and log, admission control, and shutdown.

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

/// A handle to the node, through which protocols call this crate. Clones are cheap.
#[derive(Clone)]
pub struct App(Arc<Shared>);

/// The state that all clones of an [`App`] share.
pub struct Shared {
    /// The Raft node. Protocols reach its state and log only through functions of this crate.
    pub(crate) node: Node,
    pub config: Config,
    /// Renewals acknowledged through this node.
    pub renewals: Renewals,
    pub aliases: Aliases,
    /// Cached pools from which service instances are picked.
    pub pools: Pools,
    /// Cached assignments of slots to group members.
    pub divisions: Divisions,
    /// Receivers that wait on this node, by subscription.
    pub receivers: Lines,
    pub requests: Bound,
    /// Requests in [`App::admit_queued`], and the signal that a request slot has become free.
    queued: Bound,
    freed: Notify,
    pub waiters: Bound,
    pub streams: Bound,
    /// The memory budget for large request and response bodies.
    pub unsent: Arc<Unsent>,
    pub backups: Backups,
    pub etcd: Clients,
    pub gate: Gate,
    pub rejections: Rejections,
    /// Counters for etcd's v2 API.
    pub(crate) v2: Tally,
    /// Limits repeated log lines about rejected membership changes.
    pub refusals: Reminder,
    /// Tracing spans of requests, until they are exported.
    pub spans: Arc<otlp::Queue>,
    /// Has one receiver for each undo task in progress.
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

    /// Admits a request, or returns `None` at the limit. A request that `frees` resources is always admitted. `frees`
    /// is called only at the limit.
    pub fn admit(&self, frees: impl FnOnce() -> bool) -> Option<Admitted> {
        if !self.requests.try_add() {
            if !frees() {
                return None;
            }
            self.requests.add();
        }
        Some(Admitted { app: self.clone(), kind: Kind::Request })
    }

    /// Waits until a request can be admitted, for protocols whose clients do not retry. The caller must bound the
    /// memory of the waiting requests.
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
                let detail = format!(
                    "too many concurrent requests; retry later, or raise --max-requests max={}",
                    self.requests.max
                );
                let place = self.admit(|| false).ok_or_else(|| Fault::new(Code::Overloaded, detail));
                return place.inspect_err(|fault| self.rejections.count(fault.code));
            }
        }
    }

    /// Admits a request that waits.
    ///
    /// # Errors
    /// `too_many_waiters`.
    pub fn park(&self) -> Result<Admitted, Fault> {
        self.bounded(&self.waiters, Kind::Waiter, Code::TooManyWaiters)
    }

    /// Admits a stream.
    ///
    /// # Errors
    /// `too_many_streams`, or `shutting_down` while the node drains, when the stream would end with its first frame.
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
        let detail = format!(
            "this node has reached its limit of concurrent waits or streams; retry later or use another node max={}",
            bound.max
        );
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

    /// Whether this node is draining or about to drain.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Makes the readiness check fail from now on. Requests are still served.
    pub fn give_notice(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Starts draining: the readiness check fails, streams send `bye`, and waits end.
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

    /// The ID of this node.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.node.id()
    }

    /// The ID of the leader, if one is known.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.node.leader()
    }

    /// The newest revision that this node knows.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.node.read(Store::revision)
    }

    /// The deadline of a request that starts now.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.config.request_timeout.as_duration()
    }

    /// A session's remaining TTL: from renewals through this node, otherwise from the leader, otherwise zero.
    pub async fn valid_for(&self, session: SessionId) -> Span {
        if let Some(left) = self.renewals.valid_for(session, Instant::now()) {
            return left.into();
        }
        let left = self.node.validity(&[session], self.deadline()).await;
        left.first().copied().flatten().unwrap_or(Duration::ZERO).into()
    }

    /// The remaining TTL of several sessions, for display. It comes from the leader if reachable, otherwise from
    /// renewals through this node.
    pub async fn validity(&self, sessions: &[SessionId]) -> Vec<Option<Duration>> {
        if sessions.is_empty() {
            return Vec::new();
        }
        // A read that needs no leader must not wait for one here.
        let deadline = if self.is_cut_off() { Instant::now() } else { self.deadline() };
        let (asked, now) = (self.node.validity(sessions, deadline).await, Instant::now());
        let known = sessions.iter().map(|session| self.renewals.valid_for(*session, now));
        asked.into_iter().zip(known).map(|(asked, known)| asked.or(known)).collect()
    }
}

/// Generates a random session ID.
#[must_use]
pub fn draw_session(epoch: Epoch) -> SessionId {
    epoch.session(world::random())
}

/// Counts concurrent requests of one kind against a maximum.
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

/// A slot under a [`ConcurrencyLimit`]. It is released on drop.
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
