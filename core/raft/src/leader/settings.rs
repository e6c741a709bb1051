//! Changes the cluster settings. A value that all voters set by flag takes effect automatically. Any other change needs
//! a command.
//!
//! Only the leader proposes settings, one change at a time, so that concurrent changes do not overwrite each other.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Principal, Reply, Revision, Settings};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::errors::{SettingsError, Unavailable};
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::options::{PartialSettings, SettingsChange};
use crate::state::inner::NodeInner;

const TICK: Duration = Duration::from_secs(1);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new cluster's first writes may wait for its settings.
const ELECTION_WAIT: Duration = Duration::from_secs(2);
/// How long each voter has to report its flags during that wait.
const FIRST_QUERY_TIMEOUT: Duration = Duration::from_millis(300);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// A flag that differs from the cluster's setting for this long is logged. Unanimous flags take effect sooner.
const WARN_AFTER: Duration = Duration::from_secs(3);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_logged = Vec::new();
    let mut seen = Vec::new();
    let mut since = Instant::now();
    let mut has_logged_inherited = false;

    while !node.shared.stopping() {
        tick.tick().await;
        if !has_logged_inherited && node.leader().is_some() {
            has_logged_inherited = node.read_barrier(Instant::now() + node.timing.scale(TICK)).await.is_ok();
            if has_logged_inherited {
                log_inherited(&node);
            }
        }

        if node.is_leader() {
            let _ = apply_flags(&node, node.timing.with_round_trips(TICK, 2), false).await;
        }

        let now = differences(&node);
        if now != seen {
            seen = now;
            since = Instant::now();
        } else if now != last_logged
            && since.elapsed() >= node.timing.scale(WARN_AFTER)
            // A node that has not caught up does not know the current settings.
            && node.read_barrier(Instant::now() + node.timing.scale(TICK)).await.is_ok()
            && now == differences(&node)
        {
            log_mismatches(&now);
            last_logged = now;
        }
    }
}

/// Runs before a new leader accepts requests, and applies the flags in two cases: a new cluster, which has no
/// client writes yet, and a single node, which has no peers to wait for.
pub async fn on_elected(node: &NodeInner) {
    let at_first = node.timing.with_round_trips(ELECTION_WAIT, 6);
    let query_timeout = node.timing.with_round_trips(FIRST_QUERY_TIMEOUT, 2);

    let settled = async {
        if catch_up(node, Instant::now() + at_first).await.is_err() {
            return;
        }

        let is_new_cluster = {
            let applied = node.shared.read();
            let store = &applied.store;
            store.revision() == Revision(0) && *store.settings() == Settings::default_at(store.level())
        };

        // The first entry of a term may be refused for a moment.
        while (is_new_cluster || node.peers.is_empty())
            && apply_flags(node, query_timeout, is_new_cluster).await.is_err()
        {
            sleep(RETRY_INTERVAL).await;
        }
    };

    let _ = timeout(at_first, settled).await;
}

/// Applies the values that all voters set by flag. A new cluster uses the flags of the voters that respond, and
/// the memory-based bootstrap settings for the rest.
async fn apply_flags(node: &NodeInner, max_wait: Duration, is_new_cluster: bool) -> Result<(), Unavailable> {
    let collected = collect_flags(node, max_wait).await;
    if is_new_cluster && collected.responses <= collected.voters / 2 {
        return Err(Unavailable::NoLeader);
    }

    let wanted = || {
        let store = &node.shared.read().store;
        let mut settings = store.settings().clone();
        if is_new_cluster {
            settings = node.bootstrap_settings.apply_to(&settings);
        }
        collected.common.apply_to(&settings)
    };
    let is_settled = || wanted() == *node.shared.read().store.settings();
    if is_settled() || !is_new_cluster && collected.responses < collected.voters {
        return Ok(());
    }

    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    let guard = lock_settings(node, deadline).await?;
    if is_settled() {
        return Ok(());
    }

    let principal = Principal("cluster".into());
    let idempotency = None;
    let guards = Vec::new();
    let command = Command { principal, idempotency, guards, action: Action::Configure(wanted()) };
    propose(node, guard, &command, deadline).await.map(drop)
}

/// Makes the requested change on the leader, unless the flags of all voters would revert it.
pub async fn change_on_leader(node: &NodeInner, change: SettingsChange, deadline: Instant) -> PeerResponse {
    let SettingsChange { principal, idempotency, guards, values: requested } = change;
    let flags = collect_flags(node, node.timing.with_round_trips(TICK, 2)).await.common;
    let guard = match lock_settings(node, deadline).await {
        Ok(guard) => guard,
        Err(cause) => return PeerResponse::Failed(PeerFailure::from(&cause)),
    };
    let present = node.shared.read().store.settings().clone();
    let opposed = flags.differing_from(&requested.apply_to(&flags.apply_to(&present)));
    if opposed != PartialSettings::default() {
        return PeerResponse::Settings(opposed);
    }
    let action = Action::Configure(requested.apply_to(&present));
    let command = Command { principal, idempotency, guards, action };
    match propose(node, guard, &command, deadline).await {
        Ok(reply) => PeerResponse::Reply(reply, None),
        Err(cause) => PeerResponse::Failed(PeerFailure::from(&cause)),
    }
}

/// The settings flags that the voters have reported.
struct VoterFlags {
    /// The values that all responding voters set identically.
    common: PartialSettings,
    responses: usize,
    voters: usize,
}

async fn collect_flags(node: &NodeInner, max_wait: Duration) -> VoterFlags {
    let deadline = Instant::now() + max_wait;
    let query = PeerRequest::Query(PeerQuery::Settings(None));
    let membership = node.raft.server_metrics().borrow_watched().membership_config.clone();

    let responses = join_all(membership.voter_ids().map(async |voter| {
        if voter == node.id {
            return Some(node.settings_flags.clone());
        }
        match node.call_peer(voter, &query, deadline).await {
            Ok(PeerResponse::Settings(flags)) => Some(flags),
            _ => None,
        }
    }));
    let responses = responses.await;

    let common =
        responses.iter().flatten().cloned().reduce(|all, one| all.intersection(&one)).unwrap_or_default();
    VoterFlags { common, responses: responses.iter().flatten().count(), voters: responses.len() }
}

/// Waits until every entry in the log has been applied.
async fn catch_up(node: &NodeInner, deadline: Instant) -> Result<(), Unavailable> {
    let last = node.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
    node.shared.index.wait(last, deadline).await.map_err(|_| Unavailable::NoLeader)
}

/// Takes the settings lock and catches up with the log, so that the caller sees all earlier changes.
async fn lock_settings(node: &NodeInner, deadline: Instant) -> Result<OwnedMutexGuard<()>, Unavailable> {
    let guard = timeout_at(deadline, node.settings_lock.clone().lock_owned()).await;
    let guard = guard.map_err(|_| Unavailable::Overloaded)?;
    catch_up(node, deadline).await?;
    Ok(guard)
}

/// Proposes a settings change. The lock is held until the entry completes, even if the caller stops waiting.
async fn propose(
    node: &NodeInner,
    guard: OwnedMutexGuard<()>,
    command: &Command,
    deadline: Instant,
) -> Result<Reply, Unavailable> {
    let (done, reply) = oneshot::channel();
    node.submit(command.encode().into(), move |result, _| {
        drop(guard);
        let _ = done.send(result);
    });

    let reply = timeout_at(deadline, reply).await.map_err(|_| Unavailable::CommitTimeout)?;
    let reply = reply.unwrap_or(Err(Unavailable::Lost))?;

    if reply.result.is_ok()
        && !reply.replayed
        && let Action::Configure(settings) = &command.action
    {
        tracing::info!(
            by = &*command.principal.0,
            quota = settings.quota_bytes,
            history_age = ?Duration::from_millis(settings.history_age.0),
            history_count = settings.history_count,
            history_bytes = settings.history_bytes,
            history_memory = settings.history_memory(),
            "cluster settings changed"
        );
    }

    Ok(reply)
}

impl NodeInner {
    /// Asks the leader to change cluster settings.
    pub async fn configure(
        self: &Arc<Self>,
        change: SettingsChange,
        deadline: Instant,
    ) -> Result<Reply, SettingsError> {
        match self.query_leader(PeerQuery::Settings(Some(Box::new(change))), deadline).await {
            Ok(PeerResponse::Reply(reply, _)) => Ok(reply),
            Ok(PeerResponse::Settings(flags)) => Err(SettingsError::Flags(flags)),
            Ok(_) => Err(SettingsError::Unavailable(Unavailable::Lost)),
            Err(cause) => Err(SettingsError::Unavailable(cause)),
        }
    }
}

/// A flag of this node, its value, and the cluster's current value.
type FlagMismatch = (&'static str, String, String);

/// Returns each setting's flag, and its value as text.
fn describe(settings: &Settings) -> [(&'static str, String); 5] {
    let limit = |limit: u64| if limit == u64::MAX { "unlimited".to_owned() } else { limit.to_string() };
    [
        ("--quota", settings.quota_bytes.to_string()),
        ("--history-age", format!("{:?}", Duration::from_millis(settings.history_age.0))),
        ("--history-count", limit(settings.history_count)),
        ("--history-bytes", limit(settings.history_bytes)),
        ("--history-memory", settings.history_memory().to_string()),
    ]
}

/// Returns the flags whose values differ between two sets of settings.
fn compare(one: &Settings, other: &Settings) -> Vec<FlagMismatch> {
    let pairs = describe(one).into_iter().zip(describe(other));
    pairs.filter(|(one, other)| one != other).map(|((flag, one), (_, other))| (flag, one, other)).collect()
}

fn differences(node: &NodeInner) -> Vec<FlagMismatch> {
    let settings = node.shared.read().store.settings().clone();
    compare(&node.settings_flags.apply_to(&settings), &settings)
}

/// Logs the settings that differ from their defaults although this node has no flag for them.
fn log_inherited(node: &NodeInner) {
    let (settings, level) = {
        let applied = node.shared.read();
        (applied.store.settings().clone(), applied.store.level())
    };
    let defaults = node.bootstrap_settings.apply_to(&Settings::default_at(level));
    // A setting that has a flag is equal on both sides.
    let flags = &node.settings_flags;
    for (flag, in_force, default) in compare(&flags.apply_to(&settings), &flags.apply_to(&defaults)) {
        tracing::info!(
            flag,
            in_force,
            default,
            "a stored cluster setting stays in force without its flag; change it with `coracle cluster set`"
        );
    }
}

fn log_mismatches(differences: &[FlagMismatch]) {
    for (flag, here, in_force) in differences {
        tracing::warn!(
            flag,
            here,
            in_force,
            "this node's flag differs from the cluster setting and has no effect: start all voters with the same value, or use `coracle cluster set` and remove the flag"
        );
    }
    if differences.is_empty() {
        tracing::info!("the cluster settings now match this node's flags");
    }
}
