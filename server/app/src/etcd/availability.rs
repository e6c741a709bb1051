//! Decides when a node serves etcd's clients: after it has started, and while it has no leader.
//!
//! An etcd member accepts no calls until it has caught up with the cluster, and its clients wait for that. So calls wait
//! for this node's first read barrier, and until then the lack of a leader ends no stream.

use std::time::Duration;

use coracle_raft::node::Unavailable;
use tokio::time::Instant;

use crate::request::backoff::Backoff;
use crate::wait::wakeup::EvictionReason;
use crate::{ApiError, App};

/// A node that finds no majority serves its stored state once it has run for this long.
const STARTUP_GRACE: Duration = Duration::from_secs(4);

/// After that, a call still looks for a leader for this long, unless the node knows that it has none.
const LEADER_SEARCH: Duration = Duration::from_secs(1);

/// etcd's clients reopen a rejected watch almost without a pause, also while no node can serve.
const WATCH_REJECTION_DELAY: Duration = Duration::from_millis(250);

/// etcd ends streams that require a leader 3 to 5 seconds after it has lost contact with one.
const LEADER_LOST_AFTER: Duration = Duration::from_secs(5);

/// Waits until this node has everything that was acknowledged before it started. A call that `is_local` stops waiting
/// for a majority after a few seconds.
///
/// # Errors
/// The node does not catch up before the deadline, or is stopping.
pub async fn await_catch_up(app: &App, deadline: Instant, is_local: bool) -> Result<(), ApiError> {
    let grace_end = app.etcd.started + STARTUP_GRACE;
    let mut backoff = Backoff::UNTIL_DEADLINE;

    while !app.node.has_caught_up() {
        let began = Instant::now();
        let patience = if is_local { grace_end.max(began + LEADER_SEARCH).min(deadline) } else { deadline };
        let cause = match Box::pin(app.node.read_barrier(patience)).await {
            Ok(()) => {
                app.node.mark_fresh(began);
                break;
            }
            Err(Unavailable::NoLeader)
                if is_local && Instant::now() >= grace_end && !app.node.has_serving_leader() =>
            {
                break;
            }
            // The call has proposed nothing, so it must not report a committed write.
            Err(Unavailable::Behind) => Unavailable::NoLeader,
            Err(cause) => cause,
        };

        if app.is_draining() || !Box::pin(backoff.pause(deadline)).await {
            return Err(cause.into());
        }
    }
    Ok(())
}

/// Whether this node is cut off from a cluster that it has been part of since it started.
fn has_lost_majority(app: &App) -> bool {
    app.is_cut_off() && app.node.has_caught_up()
}

/// Whether streams that require a leader end with `no leader`, which clients treat as final. That is never the case at a
/// node that is stopping, where etcd serves no clients.
#[must_use]
pub fn has_lost_leader(app: &App) -> bool {
    has_lost_majority(app)
        && !app.is_draining()
        && app.node.staleness() >= app.node.timing().scale(LEADER_LOST_AFTER)
}

/// Whether a wait or a stream ends for this reason.
#[must_use]
pub fn ends_wait(app: &App, why: EvictionReason) -> bool {
    why != EvictionReason::CutOff || !app.is_cut_off() || has_lost_majority(app)
}

/// Rejects a new watch or wait that an outage would end anyway.
pub(crate) async fn check_can_wait(app: &App) -> Result<(), ApiError> {
    if app.can_serve() || !ends_wait(app, EvictionReason::CutOff) {
        return Ok(());
    }
    Box::pin(tokio::time::sleep(WATCH_REJECTION_DELAY)).await;
    Err(EvictionReason::CutOff.into())
}

/// Waits for the end of an election, for a call that requires a leader.
///
/// # Errors
/// `no_leader` after the request timeout, or when the node has lost its majority (for a stream, see
/// [`has_lost_leader`]). `shutting_down` for a stream.
pub async fn await_leader(app: &App, is_stream: bool) -> Result<(), ApiError> {
    let deadline = app.deadline();
    let mut backoff = Backoff::UNTIL_DEADLINE;
    while app.leader().is_none() {
        if is_stream && app.is_draining() {
            return Err(EvictionReason::Draining.into());
        }
        let is_lost = if is_stream { has_lost_leader(app) } else { has_lost_majority(app) };
        if is_lost || !backoff.pause(deadline).await {
            return Err(Unavailable::NoLeader.into());
        }
    }
    Ok(())
}
