//! Defines [`App`], the handle to a node that all protocols share: its state and log, admission control, and shutdown.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_host::log_throttle::LogReminder;
use coracle_host::{Config, otlp};
use coracle_raft::node::{Node, Outage};
use coracle_raft::runtime;
use coracle_store::{Epoch, Revision, SessionId, Store};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use crate::auth::AuthState;
use crate::cache::assignments::AssignmentCache;
use crate::cache::pools::PoolCache;
use crate::cache::service_lists::ServiceListCache;
use crate::cluster::backup::Backups;
use crate::cluster::summary::SummaryState;
use crate::dns::DnsState;
use crate::error::ApiError;
use crate::etcd::EtcdState;
use crate::etcd_v2::V2Counters;
use crate::metrics::capacity::CapacityRejections;
use crate::request::body_budget::BodyBudget;
use crate::request::client_memory::{ClientMemory, MemoryCharge, Purpose, REQUEST_BYTES};
use crate::resources::backlog::LargestBacklog;
use crate::resources::queue::KeptPositions;
use crate::wait::local_queue::LocalWaitQueues;
use crate::wait::wakeup::EvictionReason;

/// The limit on the etcd watches of all streams together.
const MAX_ETCD_WATCHES: usize = 1_000_000;

tokio::task_local! {
    /// Set within [`without_waiting`].
    static MUST_NOT_WAIT: ();
}

/// Runs a request whose connection exceeds the limit. It is rejected as `overloaded` where it would wait or stream.
pub fn without_waiting<F: Future>(request: F) -> impl Future<Output = F::Output> {
    MUST_NOT_WAIT.scope((), request)
}

/// Whether the current request runs within [`without_waiting`].
pub(crate) fn must_not_wait() -> bool {
    MUST_NOT_WAIT.try_with(|()| ()).is_ok()
}

/// A handle to the node, through which protocols call this crate. Clones are cheap.
#[derive(Clone)]
pub struct App(Arc<AppState>);

/// The state that all clones of an [`App`] share.
pub struct AppState {
    /// The Raft node. Protocols reach its state and log only through functions of this crate.
    pub(crate) node: Node,
    pub config: Config,
    /// Cached pools from which service instances are picked.
    pub pools: PoolCache,
    /// Encoded instance lists of large services.
    pub service_lists: ServiceListCache,
    /// Cached assignments of slots to group members.
    pub assignments: AssignmentCache,
    /// Receivers that wait on this node, by subscription.
    pub receivers: LocalWaitQueues,
    pub(crate) kept_positions: KeptPositions,
    pub requests: ConcurrencyLimit,
    /// Requests in [`App::admit_queued`], and the signal that a request slot has become free.
    queued: ConcurrencyLimit,
    freed: Notify,
    waiters: ConcurrencyLimit,
    /// Long polls of sessions. Released clients keep one open for each held claim, which must not displace waiters.
    session_polls: ConcurrencyLimit,
    pub streams: ConcurrencyLimit,
    /// The memory that clients occupy.
    pub memory: Arc<ClientMemory>,
    /// The part of it that request and response bodies take.
    pub body_budget: Arc<BodyBudget>,
    pub backups: Backups,
    pub etcd: EtcdState,
    pub dns: DnsState,
    pub auth: AuthState,
    pub(crate) rejections: CapacityRejections,
    pub(crate) summary: SummaryState,
    pub(crate) largest_backlog: LargestBacklog,
    /// Counters for etcd's v2 API.
    pub(crate) v2: V2Counters,
    /// Limits repeated log lines about rejected membership changes.
    pub membership_warnings: LogReminder,
    /// Tracing spans of requests, until they are exported.
    pub spans: Arc<otlp::SpanQueue>,
    /// Has one receiver for each undo task in progress.
    pub(crate) undo_tasks: watch::Sender<()>,
    shutting_down: AtomicBool,
    draining: AtomicBool,
    drain: watch::Sender<bool>,
}

impl Deref for App {
    type Target = AppState;
    fn deref(&self) -> &AppState {
        &self.0
    }
}

impl App {
    #[must_use]
    pub fn new(node: Node, config: Config) -> Self {
        let memory = ClientMemory::new(&config.budget);
        let max_unsent = config.max_unsent.map_or(u64::MAX, |max| max.0);
        if let Some(bytes) = config.budget.memory {
            node.set_memory_bytes(bytes);
        }

        Self(Arc::new(AppState {
            node,
            pools: PoolCache::new(config.budget.pool_cache),
            service_lists: ServiceListCache::new(config.budget.service_list_cache),
            assignments: AssignmentCache::default(),
            receivers: LocalWaitQueues::default(),
            kept_positions: KeptPositions::default(),
            requests: ConcurrencyLimit::new(config.max_requests),
            queued: ConcurrencyLimit::new(usize::MAX),
            freed: Notify::new(),
            waiters: ConcurrencyLimit::new(config.max_waiters),
            session_polls: ConcurrencyLimit::new(config.max_waiters),
            streams: ConcurrencyLimit::new(config.max_streams),
            body_budget: BodyBudget::new(memory.clone(), max_unsent, config.body_timeout.as_duration()),
            memory,
            backups: Backups::default(),
            etcd: EtcdState::new(MAX_ETCD_WATCHES),
            dns: DnsState::default(),
            auth: AuthState::default(),
            rejections: CapacityRejections::default(),
            summary: SummaryState::default(),
            largest_backlog: LargestBacklog::default(),
            v2: V2Counters::default(),
            membership_warnings: LogReminder::default(),
            spans: Arc::default(),
            undo_tasks: watch::Sender::new(()),
            shutting_down: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            drain: watch::Sender::new(false),
            config,
        }))
    }

    /// Admits a request, or returns `None` at the limit. A request that `frees` resources is always admitted. `frees`
    /// is called only at the limit.
    pub fn admit(&self, frees: impl FnOnce() -> bool) -> Option<AdmissionSlot> {
        if !self.memory.has_room(Purpose::Requests, REQUEST_BYTES) || !self.requests.try_add() {
            if !frees() {
                return None;
            }
            self.requests.add();
        }
        Some(self.slot(SlotKind::Request, self.memory.charge(Purpose::Requests, REQUEST_BYTES)))
    }

    /// Whether a claim may exceed the limits of requests, so that a flood of other requests does not stop coordination.
    #[must_use]
    pub fn has_room_for_claim(&self) -> bool {
        let with_extra = |limit: usize| limit.saturating_add(limit / 8);
        self.requests.current() < with_extra(self.requests.max)
            && self.memory.used(Purpose::Requests) < with_extra(self.memory.limit(Purpose::Requests))
    }

    /// Waits until a request can be admitted, for protocols whose clients do not retry. The caller must bound the
    /// memory of the waiting requests.
    ///
    /// # Errors
    /// `overloaded` after the request timeout.
    pub async fn admit_queued(&self) -> Result<AdmissionSlot, ApiError> {
        let _queued = self.admit_within(&self.queued, SlotKind::Queued, 0, ErrorCode::Overloaded)?;
        let deadline = self.deadline();
        loop {
            let mut freed = std::pin::pin!(self.freed.notified());
            freed.as_mut().enable();
            if let Some(slot) = self.admit(|| false) {
                return Ok(slot);
            }
            if timeout_at(deadline, freed).await.is_err() {
                let detail = format!(
                    "too many concurrent requests; retry later, or raise --max-requests max={}",
                    self.requests.max
                );
                let slot = self.admit(|| false).ok_or_else(|| ApiError::new(ErrorCode::Overloaded, detail));
                return slot.inspect_err(|error| self.count_rejection(error.code));
            }
        }
    }

    /// Admits a request that waits.
    ///
    /// # Errors
    /// `too_many_waiters`.
    pub fn admit_waiter(&self) -> Result<AdmissionSlot, ApiError> {
        self.admit_within(&self.waiters, SlotKind::Waiter, REQUEST_BYTES, ErrorCode::TooManyWaiters)
    }

    pub(crate) fn admit_session_poll(&self) -> Result<AdmissionSlot, ApiError> {
        self.admit_within(
            &self.session_polls,
            SlotKind::SessionPoll,
            REQUEST_BYTES,
            ErrorCode::TooManyWaiters,
        )
    }

    /// The number of requests that wait, of any kind.
    #[must_use]
    pub fn parked_requests(&self) -> usize {
        self.waiters.current() + self.session_polls.current()
    }

    /// Admits a stream.
    ///
    /// # Errors
    /// `too_many_streams`, or `shutting_down` while the node drains, when the stream would end with its first frame.
    pub fn admit_stream(&self) -> Result<AdmissionSlot, ApiError> {
        if self.is_draining() {
            return Err(EvictionReason::Draining.into());
        }
        self.admit_within(&self.streams, SlotKind::Stream, REQUEST_BYTES, ErrorCode::TooManyStreams)
    }

    /// Admits a stream that renews existing sessions. These may exceed the limit by a quarter, and need no room in
    /// memory, so that watches cannot cost a client its locks.
    ///
    /// # Errors
    /// As [`Self::admit_stream`].
    pub fn admit_renewal_stream(&self) -> Result<AdmissionSlot, ApiError> {
        let max = self.streams.max.saturating_add(self.streams.max / 4);
        if !self.is_draining() && self.streams.try_add_up_to(max) {
            return Ok(self.slot(SlotKind::Stream, self.memory.charge(Purpose::Connections, REQUEST_BYTES)));
        }
        self.admit_stream()
    }

    /// Admits an etcd watch that takes `bytes` of memory.
    pub(crate) fn admit_etcd_watch(&self, bytes: usize) -> Result<AdmissionSlot, ApiError> {
        self.admit_within(&self.etcd.watches, SlotKind::EtcdWatch, bytes, ErrorCode::TooManyStreams)
    }

    fn admit_within(
        &self,
        bound: &ConcurrencyLimit,
        kind: SlotKind,
        bytes: usize,
        code: ErrorCode,
    ) -> Result<AdmissionSlot, ApiError> {
        if must_not_wait() {
            return Err(self.too_many_connections());
        }

        if bytes > 0 && !self.memory.has_room(Purpose::Connections, bytes) {
            self.count_rejection(code);
            let detail =
                "this node has no memory for another wait or stream; retry later or use another node";
            return Err(ApiError::new(code, detail).with("max", bound.current()));
        }
        if bound.try_add() {
            return Ok(self.slot(kind, self.memory.charge(Purpose::Connections, bytes)));
        }

        self.count_rejection(code);
        let detail = format!(
            "this node has reached its limit of concurrent waits or streams; retry later or use another node max={}",
            bound.max
        );
        Err(ApiError::new(code, detail).with("max", bound.max))
    }

    fn slot(&self, kind: SlotKind, charge: MemoryCharge) -> AdmissionSlot {
        AdmissionSlot { app: self.clone(), kind, charge }
    }

    /// Counts and returns the error for a request that cannot be served beyond the connection limit.
    #[must_use]
    pub fn too_many_connections(&self) -> ApiError {
        self.count_rejection(ErrorCode::Overloaded);
        let max = self.config.max_connections;
        let detail = format!(
            "too many connections are open for --max-connections or the memory; retry later or use another node max={max}"
        );
        ApiError::new(ErrorCode::Overloaded, detail)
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
    pub fn is_shutting_down(&self) -> bool {
        self.shutting_down.load(Ordering::Relaxed)
    }

    /// Makes the readiness check fail from now on. Requests are still served.
    pub fn mark_unready(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
        self.node.mark_shutting_down();
    }

    /// Starts draining: the readiness check fails, streams send `bye`, and waits end.
    pub fn drain(&self) {
        self.mark_unready();
        self.draining.store(true, Ordering::Release);
        self.drain.send_replace(true);
    }

    /// Resolves when the node begins to drain.
    pub async fn drained(&self) {
        let mut receiver = self.drain.subscribe();
        // The sender lives as long as `self`.
        let _ = receiver.wait_for(|drain| *drain).await;
    }

    /// Whether this node can serve. Otherwise it sends clients to other nodes: see [`Node::outage`].
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.node.outage().is_none()
    }

    /// Whether this node is behind other members. Progress frames would then make a stream look healthy.
    #[must_use]
    pub fn is_lagging(&self) -> bool {
        self.node.is_lagging()
    }

    /// Whether this node cannot serve because it has no working leader. Its state may then be the best that there is.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.node.outage().is_some_and(Outage::is_cut_off)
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

    /// The remaining TTL of several sessions, if the leader is reachable. See [`Node::remaining_ttls`].
    pub async fn remaining_ttls(&self, sessions: &[SessionId]) -> Vec<Option<Duration>> {
        if sessions.is_empty() {
            return Vec::new();
        }
        self.node.remaining_ttls(sessions, self.deadline()).await
    }
}

/// Generates a random session ID.
#[must_use]
pub fn generate_session_id(epoch: Epoch) -> SessionId {
    epoch.session_id(runtime::random())
}

/// Counts concurrent requests of one kind against a maximum.
pub struct ConcurrencyLimit {
    current: AtomicUsize,
    pub max: usize,
}

impl ConcurrencyLimit {
    pub(crate) fn new(max: usize) -> Self {
        Self { current: AtomicUsize::new(0), max }
    }

    #[must_use]
    pub fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    fn add(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }

    fn try_add(&self) -> bool {
        self.try_add_up_to(self.max)
    }

    fn try_add_up_to(&self, max: usize) -> bool {
        if self.current.fetch_add(1, Ordering::Relaxed) < max {
            return true;
        }
        self.current.fetch_sub(1, Ordering::Relaxed);
        false
    }

    fn sub(&self) {
        self.current.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A slot under a [`ConcurrencyLimit`], and the memory of what holds it. It is released on drop.
pub struct AdmissionSlot {
    app: App,
    kind: SlotKind,
    charge: MemoryCharge,
}

#[derive(Clone, Copy)]
enum SlotKind {
    Request,
    Queued,
    Waiter,
    SessionPoll,
    Stream,
    EtcdWatch,
}

impl Drop for AdmissionSlot {
    fn drop(&mut self) {
        match self.kind {
            SlotKind::Request => {
                self.app.requests.sub();
                // The request that is woken needs the memory too.
                self.charge.resize(0);
                if self.app.queued.current() > 0 {
                    self.app.freed.notify_one();
                }
            }
            SlotKind::Queued => self.app.queued.sub(),
            SlotKind::Waiter => self.app.waiters.sub(),
            SlotKind::SessionPoll => self.app.session_polls.sub(),
            SlotKind::Stream => self.app.streams.sub(),
            SlotKind::EtcdWatch => self.app.etcd.watches.sub(),
        }
    }
}
