//! Batches session renewals, and acknowledges each batch after one read-index round has confirmed the leader.
//!
//! A deposed leader cannot complete the round, so it never acknowledges a renewal that its successor would not honor.
//! The successor gives every session its full TTL when it takes over, which is after any acknowledged renewal. The
//! exception is a session that the log counts down, whose renewal is therefore logged first (`session_countdown`). If the
//! disks are too slow for that, the renewal is valid only for as long as the successor would grant.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::InjectedBug;
use tokio::time::Instant;

use crate::messages::{PeerFailure, PeerResponse};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::state::queues::PendingRenewal;
use crate::state::read_barrier::ROUND_SPACING;
use crate::state::session_deadlines::RenewalOutcome;
use crate::timing::millis;

/// How soon to retry the renewal of a session that waits for a log entry.
const PENDING_PAUSE: Duration = Duration::from_millis(20);
/// How long a renewal waits to be logged, if it can be acknowledged with a shorter validity instead.
const LOG_TIMEOUT: Duration = Duration::from_millis(500);
/// How long applying up to the read index may take.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Processes batches of renewals until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let node = &node;
    let round = |batch: Vec<PendingRenewal>| async move {
        if InjectedBug::RenewalWithoutRound.is_on() || confirm(node).await {
            apply_renewals(node, batch);
        } else {
            for renewal in batch {
                (renewal.done)(PeerResponse::Failed(PeerFailure::NotLeader));
            }
        }
    };
    node.renewals.run_rounds(ROUND_SPACING, round).await;
}

/// Returns whether this node is the leader and has applied everything that was committed when the round began.
async fn confirm(node: &NodeInner) -> bool {
    match node.barrier.join().await {
        Some(Ok(index)) => {
            node.is_leader() && node.shared.index.wait(index, Instant::now() + APPLY_TIMEOUT).await.is_ok()
        }
        _ => false,
    }
}

fn apply_renewals(node: &Arc<NodeInner>, batch: Vec<PendingRenewal>) {
    let mut later = Vec::new();
    let mut responses = Vec::with_capacity(batch.len());
    {
        let applied = node.shared.read();
        let mut deadlines = node.deadlines();
        let term = applied.position.map(|position| position.leader_id.term);
        let mut table = deadlines.as_mut().filter(|table| Some(table.term) == term);

        for renewal in batch {
            let response = match (applied.store.session(renewal.session), table.as_mut()) {
                (None, _) => PeerResponse::SessionExpired,
                (Some(_), None) => PeerResponse::Failed(PeerFailure::NotLeader),
                (Some(session), Some(table)) => {
                    // The session may have been created a moment ago and not be in the table yet.
                    table.arm(session, Instant::now());
                    match table.renew(renewal.session, renewal.arrival) {
                        RenewalOutcome::Renewed(ttl) => PeerResponse::Renewed(millis(ttl)),
                        RenewalOutcome::Unknown => PeerResponse::Failed(PeerFailure::NotLeader),
                        RenewalOutcome::Unlogged(valid_for)
                            if renewal.arrival.elapsed() >= node.timing.scale(LOG_TIMEOUT) =>
                        {
                            PeerResponse::Renewed(millis(valid_for))
                        }
                        RenewalOutcome::Pending | RenewalOutcome::Unlogged(_)
                            if Instant::now() < renewal.deadline =>
                        {
                            later.push(renewal);
                            continue;
                        }
                        RenewalOutcome::Pending | RenewalOutcome::Unlogged(_) => {
                            PeerResponse::Failed(PeerFailure::Unknown)
                        }
                    }
                }
            };
            responses.push((renewal.done, response));
        }
    }

    for (done, response) in responses {
        done(response);
    }

    if !later.is_empty() {
        node.renewal_to_log.notify_one();
        let node = node.clone();
        runtime::spawn(async move {
            tokio::time::sleep(PENDING_PAUSE).await;
            for renewal in later {
                node.renewals.push(renewal);
            }
        });
    }
}
