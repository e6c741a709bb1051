//! The operations of the etcd v3 API, with etcd's semantics. They share keys, revisions and sessions with the native
//! API (ADR 0029).
//!
//! An etcd member responds to a write after applying it, and clients rely on that when they then start a watch or a
//! serializable read. A Coracle node may respond sooner. It therefore remembers the newest revision that it has
//! returned, and such requests wait until it has applied that revision.

pub mod calls;
pub mod concurrency;
pub mod dump;
mod gap;
pub mod kv;
pub mod lease;
pub mod watch;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coracle_raft::node::Unavailable;
use coracle_store::etcd::{EtcdCommand, FIRST_REVISION};
use coracle_store::{Action, FeatureLevel, Outcome, Reply, Revision, Selection};

use crate::request::backoff::Backoff;
use crate::request::read::Freshness;
use crate::request::write::AppReply;
use crate::wait::wakeup::EvictionReason;
use crate::{ApiError, App, Caller, ConcurrencyLimit};

/// The etcd version whose behavior this API reproduces. Clients select features by it.
pub const VERSION: &str = "3.7.0";

/// etcd's clients reopen a rejected watch almost without a pause, also while no node can serve.
const WATCH_REJECTION_DELAY: Duration = Duration::from_millis(250);

/// etcd ends streams that require a leader 3 to 5 seconds after it has lost contact with one.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(5);

/// This node's state for etcd clients.
pub struct EtcdState {
    /// The newest revision that this node has returned for a write.
    returned_revision: AtomicU64,
    /// A request has reached a leader since this node started.
    has_had_leader: AtomicBool,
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
            has_had_leader: AtomicBool::new(false),
            watches: ConcurrencyLimit::new(max_watches),
            compacted_watches: AtomicU64::new(0),
            calls: calls::CallCounts::default(),
        }
    }

    fn note_leader(&self) {
        if !self.has_had_leader.load(Ordering::Relaxed) {
            self.has_had_leader.store(true, Ordering::Relaxed);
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

/// Whether streams that require a leader end with `no leader`, which clients treat as final.
///
/// Never at a node that is stopping or has had no leader since it started: etcd serves no clients at those times.
#[must_use]
pub fn has_lost_leader(app: &App) -> bool {
    app.is_cut_off()
        && !app.is_draining()
        && has_had_leader(app)
        && app.node.staleness() >= app.node.timing().scale(LEADER_LOST_AFTER)
}

/// Whether a wait or a stream ends for this reason. One that began before this node's first leader keeps waiting for it.
#[must_use]
pub fn ends_wait(app: &App, why: EvictionReason) -> bool {
    why != EvictionReason::CutOff || !app.is_cut_off() || has_had_leader(app)
}

/// Rejects a new watch or wait that an outage would end anyway.
pub(crate) async fn check_can_wait(app: &App) -> Result<(), ApiError> {
    if app.can_serve() || !ends_wait(app, EvictionReason::CutOff) {
        return Ok(());
    }
    Box::pin(tokio::time::sleep(WATCH_REJECTION_DELAY)).await;
    Err(EvictionReason::CutOff.into())
}

fn has_had_leader(app: &App) -> bool {
    // Staleness is measured four times a second, and is the maximum until the first measurement succeeds.
    app.etcd.has_had_leader.load(Ordering::Relaxed) || app.node.staleness() < Duration::MAX
}

/// Waits for the end of an election, for a call that requires a leader.
///
/// # Errors
/// `no_leader` after the request timeout, or when a node that had a leader is cut off (for a stream, see
/// [`has_lost_leader`]). `shutting_down` for a stream.
pub async fn await_leader(app: &App, is_stream: bool) -> Result<(), ApiError> {
    let deadline = app.deadline();
    let mut backoff = Backoff::UNTIL_DEADLINE;
    while app.leader().is_none() {
        if is_stream && app.is_draining() {
            return Err(EvictionReason::Draining.into());
        }
        let is_lost = if is_stream { has_lost_leader(app) } else { app.is_cut_off() && has_had_leader(app) };
        if is_lost || !backoff.pause(deadline).await {
            return Err(Unavailable::NoLeader.into());
        }
    }
    Ok(())
}

/// etcd accepts no calls before its first leader, and its clients wait for that. They would not retry a rejected write.
async fn await_first_leader(app: &App) -> Result<(), ApiError> {
    if has_had_leader(app) { Ok(()) } else { Box::pin(await_leader(app, false)).await }
}

/// Ensures that all members support the etcd API, and that the revision is not 0, which etcd clients treat as unset.
///
/// # Errors
/// A member runs an older version, or the leader cannot be reached in time.
pub async fn ensure_ready(app: &App, caller: &Caller) -> Result<(), ApiError> {
    if app.etcd.returned_revision.load(Ordering::Acquire) == 0 {
        Box::pin(initialize(app, caller)).await
    } else {
        Ok(())
    }
}

async fn initialize(app: &App, caller: &Caller) -> Result<(), ApiError> {
    app.require_rule(FeatureLevel::etcd_commands, caller.deadline).await?;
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
    await_first_leader(app).await?;
    ensure_ready(app, &caller).await?;
    // etcd accepts any burst of writes, and its clients do not retry them.
    let reply = app.propose_with(caller, action, Backoff::UNTIL_DEADLINE).await?;
    app.etcd.note_leader();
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
    if !is_local {
        await_first_leader(app).await?;
    }
    ensure_ready(app, caller).await?;
    let min_revision = is_local.then(|| Revision(app.etcd.returned_revision.load(Ordering::Acquire)));
    app.prepare_read(caller, what, Freshness { stale: is_local, max_stale: None, min_revision }).await?;
    if !is_local {
        app.etcd.note_leader();
    }
    Ok(())
}

/// Prepares a read that operators need when the cluster is broken. It is linearizable if possible, and falls back to
/// this node's state without a majority.
///
/// # Errors
/// Even the local read cannot be prepared.
pub async fn prepare_read_or_local(app: &App, caller: &Caller, what: &Selection) -> Result<(), ApiError> {
    if app.can_serve() && prepare_read(app, caller, what, false).await.is_ok() {
        return Ok(());
    }
    prepare_read(app, &caller.clone().with_deadline(app.deadline()), what, true).await
}
