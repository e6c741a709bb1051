//! Liveness and readiness checks, and the node's figures for metrics.

use std::time::Duration;

use coracle_host::budget;
use coracle_raft::node::{HistoryStatus, NodeMetrics, Unavailable};
use coracle_raft::runtime;
use coracle_raft::runtime::files::{self, DiskSpace};
use coracle_store::{ResourceType, Store, Timestamp};
use tokio::time::Instant;

use crate::App;

/// Health checks by name, each with its failure message if it failed.
pub type HealthChecks = Vec<(&'static str, Option<String>)>;

/// The liveness check, which fails if the node has stopped itself.
#[must_use]
pub fn liveness(app: &App) -> HealthChecks {
    vec![("stopped", app.node.status().stopped.map(|reason| reason.to_string()))]
}

/// Whether a linearizable read works now, the node has rejoined its cluster, there is space, and it is not shutting
/// down.
pub async fn readiness(app: &App, deadline: Instant) -> HealthChecks {
    let status = app.node.status();
    let read = if status.stopped.is_some() || app.is_shutting_down() {
        None
    } else {
        app.node.read_barrier(deadline).await.err().map(|unavailable| read_failure(app, &unavailable))
    };
    // A failed read already explains why the node has not rejoined.
    let member = app.node.why_not_rejoined().filter(|_| read.is_none());

    let is_enabling = app.requires_authentication() && !app.is_auth_enabled();
    let read = read.or_else(|| {
        is_enabling
            .then(|| "the new cluster has no administrator yet; see the node's log for the reason".to_owned())
    });

    let space = match (status.full, status.state_full) {
        (true, _) => Some("no disk space for the log".to_owned()),
        (false, true) => Some("no disk space for checkpoints".to_owned()),
        (false, false) => {
            let reason = "the history cannot be written; see the node's log for the reason";
            app.node.archive().is_behind().then(|| reason.to_owned())
        }
    };

    vec![
        ("draining", app.is_shutting_down().then(|| "shutting down".to_owned())),
        ("stopped", status.stopped.map(|reason| reason.to_string())),
        ("space", space),
        (
            "hash",
            status
                .lacks_hash_majority
                .then(|| "replicas have diverged, and no majority shares this node's state hash".to_owned()),
        ),
        ("read", read),
        ("member", member),
    ]
}

/// Whether writes of keys are rejected because a disk or the storage quota is full.
#[must_use]
pub fn is_full(app: &App) -> bool {
    let status = app.node.status();
    status.full || status.state_full || app.node.read(|store| store.is_full() && !store.has_reserve())
}

/// Whether the storage quota is used up, or still has no room for the last write that it rejected.
#[must_use]
pub fn is_quota_full(app: &App) -> bool {
    app.node.read(Store::is_full)
}

/// Describes how this node's memory falls short of the quota that it has applied, if it does.
#[must_use]
pub fn memory_shortage(app: &App) -> Option<String> {
    budget::shortage(app.node.read(|store| store.settings().quota_bytes), app.config.budget.memory?)
}

/// Explains why a linearizable read failed.
fn read_failure(app: &App, unavailable: &Unavailable) -> String {
    match unavailable {
        Unavailable::Behind => format!("catching up with the cluster applied={}", app.node.status().applied),
        Unavailable::NoLeader => app.node.why_no_leader().unwrap_or_else(|| unavailable.to_string()),
        other => other.to_string(),
    }
}

/// The size of this node's state.
pub struct StateSize {
    pub keys: usize,
    pub sessions: usize,
    pub versioned_prefixes: usize,
    pub history: HistoryStatus,
    /// The age of the oldest change in the history.
    pub history_age: Duration,
    /// Live bytes per resource type.
    pub families: Vec<(ResourceType, u64)>,
}

#[must_use]
pub fn state_size(app: &App) -> StateSize {
    let history = app.node.history_status();
    let age = history.oldest.map_or(0, |oldest| app.node.log_time().0.saturating_sub(oldest.0));
    app.node.read(|store| StateSize {
        keys: store.key_count(),
        sessions: store.sessions().len(),
        versioned_prefixes: store.versions().policies().count(),
        history,
        history_age: Duration::from_millis(age),
        families: store.live_bytes_by_type().collect(),
    })
}

/// The space on the data directory's disk. `None` if it is unavailable or takes more than two seconds to get.
pub async fn disk(app: &App) -> Option<DiskSpace> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let data = app.config.data.clone();
    let space_query = runtime::spawn_blocking(move || files::current().space(&data));
    tokio::time::timeout(TIMEOUT, space_query).await.ok()?.ok()?
}

/// Records when the certificate that is loaded for `setting` expires, for the summaries of all members.
pub fn set_certificate_expiry(app: &App, setting: &'static str, unix_seconds: u64) {
    app.node.set_certificate_expiry(setting, Timestamp(unix_seconds.saturating_mul(1000)));
}

/// This node's counters since it started.
#[must_use]
pub fn figures(app: &App) -> NodeMetrics {
    app.node.metrics()
}
