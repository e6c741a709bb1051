//! The operations of the etcd v3 API, with etcd's semantics. They share keys, revisions and sessions with the native
//! API (`docs/internals/design/etcd-and-dns.md`).
//!
//! An etcd member responds to a write after applying it, and clients rely on that when they then start a watch or a
//! serializable read. A Coracle node may respond sooner. It therefore remembers the newest revision that it has
//! returned, and such requests wait until it has applied that revision.

mod availability;
pub mod calls;
pub mod concurrency;
pub mod dump;
mod gap;
pub mod kv;
pub mod lease;
pub mod watch;

use std::sync::atomic::{AtomicU64, Ordering};

use coracle_store::etcd::{EtcdCommand, FIRST_REVISION};
use coracle_store::{Action, Outcome, Reply, Revision, Selection};
use tokio::time::Instant;

use crate::request::backoff::Backoff;
use crate::request::read::Freshness;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller, ConcurrencyLimit};

pub(crate) use availability::check_can_wait;
pub use availability::{await_catch_up, await_leader, ends_wait, has_lost_leader};

/// The etcd version whose behavior this API reproduces. Clients select features by it.
pub const VERSION: &str = "3.7.0";

/// This node's state for etcd clients.
pub struct EtcdState {
    /// The newest revision that this node has returned for a write.
    returned_revision: AtomicU64,
    started: Instant,
    pub watches: ConcurrencyLimit,
    /// Watches that were canceled because their next revision was no longer in the history.
    pub compacted_watches: AtomicU64,
    pub calls: calls::CallCounts,
}

impl EtcdState {
    /// `max_watches` applies to all streams of this node together.
    pub(crate) fn new(max_watches: usize) -> Self {
        Self {
            returned_revision: AtomicU64::new(0),
            started: Instant::now(),
            watches: ConcurrencyLimit::new(max_watches),
            compacted_watches: AtomicU64::new(0),
            calls: calls::CallCounts::default(),
        }
    }
}

/// The revision at which the current epoch started, or 0 if the cluster was never restored.
#[must_use]
pub fn epoch_start(app: &App) -> Revision {
    app.node.read(|store| store.view().epoch_start())
}

/// The cluster ID, member ID and Raft term for etcd's response header.
#[derive(Debug, Clone, Copy)]
pub struct ResponderInfo {
    pub cluster: u64,
    pub member: u64,
    pub term: u64,
}

#[must_use]
pub fn responder(app: &App) -> ResponderInfo {
    let (cluster, term) = app.node.cluster_and_term();
    ResponderInfo { cluster: u64::try_from(cluster >> 64).unwrap_or_default().max(1), member: app.id(), term }
}

/// The newest revision that this node has applied or returned to a client.
#[must_use]
pub fn revision(app: &App) -> Revision {
    app.node
        .published_revision()
        .max(Revision(app.etcd.returned_revision.load(Ordering::Acquire)))
        .max(FIRST_REVISION)
}

/// Coracle's name for one of etcd's health checks. Other names are returned unchanged.
#[must_use]
pub fn health_check(name: &str) -> &str {
    match name {
        "serializable_read" => "stopped",
        "linearizable_read" => "read",
        "data_corruption" => "hash",
        other => other,
    }
}

/// Ensures that the revision is not 0, which etcd clients treat as unset.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn ensure_ready(app: &App, caller: &Caller) -> Result<(), ApiError> {
    if app.etcd.returned_revision.load(Ordering::Acquire) == 0 {
        Box::pin(initialize(app, caller)).await
    } else {
        Ok(())
    }
}

async fn initialize(app: &App, caller: &Caller) -> Result<(), ApiError> {
    if app.revision() < FIRST_REVISION {
        AppReply::of(
            app.propose(caller.unconditional(), Action::Etcd(EtcdCommand::BumpRevision(FIRST_REVISION)))
                .await?,
        )?;
    }
    app.etcd.returned_revision.fetch_max(FIRST_REVISION.0, Ordering::AcqRel);
    Ok(())
}

async fn propose_request(
    app: &App,
    caller: Caller,
    command: EtcdCommand,
) -> Result<AppReply<Outcome>, ApiError> {
    AppReply::of(propose(app, caller, Action::Etcd(command)).await?)
}

pub(crate) async fn propose(app: &App, caller: Caller, action: Action) -> Result<Reply, ApiError> {
    await_catch_up(app, caller.deadline, false).await?;
    ensure_ready(app, &caller).await?;
    // etcd accepts any burst of writes, and its clients do not retry them.
    let reply = app.propose_with(caller, action, Backoff::UNTIL_DEADLINE).await?;
    app.etcd.returned_revision.fetch_max(reply.revision.0, Ordering::AcqRel);
    Ok(reply)
}

/// Prepares a read: waits for all writes acknowledged by any node, or only by this node if `is_local`.
///
/// # Errors
/// This node cannot reach the required freshness in time.
pub async fn prepare_read(
    app: &App,
    caller: &Caller,
    what: &Selection,
    is_local: bool,
) -> Result<(), ApiError> {
    await_catch_up(app, caller.deadline, is_local).await?;
    ensure_ready(app, caller).await?;
    let min_revision = is_local.then(|| Revision(app.etcd.returned_revision.load(Ordering::Acquire)));
    app.prepare_read(caller, what, Freshness { stale: is_local, max_stale: None, min_revision }).await
}

/// Prepares a read that operators need when the cluster is broken. It is linearizable if possible, and falls back to
/// this node's state without a majority.
///
/// # Errors
/// Even the local read cannot be prepared.
pub async fn prepare_read_or_local(app: &App, caller: &Caller, what: &Selection) -> Result<(), ApiError> {
    await_catch_up(app, caller.deadline, true).await?;
    if app.can_serve() && prepare_read(app, caller, what, false).await.is_ok() {
        return Ok(());
    }
    prepare_read(app, &caller.clone().with_deadline(app.deadline()), what, true).await
}
