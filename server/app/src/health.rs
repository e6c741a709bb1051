//! ② Whether this node works, whether it takes requests, and what it has.

use std::time::Duration;

use coracle_raft::files::{self, Space};
use coracle_raft::node::{Circumstance, Figures};
use coracle_raft::world;
use coracle_store::{Family, HistorySize, Store};
use tokio::time::Instant;

use crate::App;

/// Checks by their names, each with what is wrong, if anything is.
pub type Checks = Vec<(&'static str, Option<String>)>;

/// Whether the node has stopped by itself.
#[must_use]
pub fn is_alive(app: &App) -> Checks {
    vec![("stopped", app.node.status().stopped.map(|reason| reason.to_string()))]
}

/// Whether a linearizable read works now, the node has rejoined its cluster, there is space, and it is not shutting down.
pub async fn is_ready(app: &App, deadline: Instant) -> Checks {
    let status = app.node.status();
    let read = if status.stopped.is_some() || app.is_leaving() {
        None
    } else {
        app.node.read_barrier(deadline).await.err().map(|circumstance| unread(app, &circumstance))
    };
    // A failed read already explains why the node has not rejoined.
    let member = app.node.why_not_rejoined().filter(|_| read.is_none());
    let is_closing = app.turns_strangers_away() && !app.is_closed();
    let read = read.or_else(|| {
        is_closing.then(|| "the new cluster has no administrator yet: the log says why".to_owned())
    });
    let space = match (status.full, status.state_full) {
        (true, _) => Some("no space for the log".to_owned()),
        (false, true) => Some("no space for checkpoints".to_owned()),
        (false, false) => None,
    };
    vec![
        ("draining", app.is_leaving().then(|| "shutting down".to_owned())),
        ("stopped", status.stopped.map(|reason| reason.to_string())),
        ("space", space),
        ("hash", status.doubted.then(|| "replicas differ, and no majority has this state hash".to_owned())),
        ("read", read),
        ("member", member),
    ]
}

/// Whether writes are refused for want of room, on a disk or in the quota.
#[must_use]
pub fn is_full(app: &App) -> bool {
    let status = app.node.status();
    status.full || status.state_full || is_quota_full(app)
}

/// Whether the storage quota is used up, or still has no room for the last write that it rejected.
#[must_use]
pub fn is_quota_full(app: &App) -> bool {
    app.node.read(Store::is_full)
}

/// Why a read has failed.
fn unread(app: &App, circumstance: &Circumstance) -> String {
    match circumstance {
        Circumstance::Behind => format!("catching up with the others applied={}", app.node.status().applied),
        Circumstance::NoLeader => app.node.why_no_leader().unwrap_or_else(|| circumstance.to_string()),
        other => other.to_string(),
    }
}

/// What the state of this node consists of.
pub struct Contents {
    pub keys: usize,
    pub sessions: usize,
    pub history: HistorySize,
    /// Live bytes of each family.
    pub families: Vec<(Family, u64)>,
}

#[must_use]
pub fn contents(app: &App) -> Contents {
    app.node.read(|store| Contents {
        keys: store.key_count(),
        sessions: store.sessions().len(),
        history: store.history(),
        families: store.live_bytes_by_family().collect(),
    })
}

/// The disk of the data directory; `None` if it does not say, or not soon.
pub async fn disk(app: &App) -> Option<Space> {
    const PATIENCE: Duration = Duration::from_secs(2);
    let data = app.config.data.clone();
    let asked = world::spawn_blocking(move || files::current().space(&data));
    tokio::time::timeout(PATIENCE, asked).await.ok()?.ok()?
}

/// What this node has counted since its start.
#[must_use]
pub fn figures(app: &App) -> Figures {
    app.node.figures()
}
