//! Batches session renewals, and acknowledges each batch after one read-index round has confirmed the leader.
//!
//! A deposed leader cannot complete the round, so it never acknowledges a renewal that its successor would not honor.
//! The successor gives every session its full TTL when it takes over, which is after any acknowledged renewal. The
//! exception is a session that the log counts down, whose renewal is therefore logged first (`session_countdown`).
//!
//! A write can carry a renewal, which then needs no round: every successor has the committed entry, so it was elected after
//! that renewal arrived.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{InjectedBug, Millis, Reply, SessionId};
use tokio::time::Instant;

use crate::messages::{PeerFailure, PeerResponse};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::state::queues::PendingRenewal;
use crate::state::read_barrier::ROUND_SPACING;
use crate::state::session_deadlines::{RenewalOutcome, SessionDeadlines};
use crate::state::shared::AppliedState;
use crate::timing::millis;

/// How soon to retry the renewal of a session that waits for a log entry.
const PENDING_PAUSE: Duration = Duration::from_millis(20);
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

/// Applies the renewal that came with a write, once this node has applied that write as the leader. Returns the session's
/// TTL, or `None` if an ordinary renewal has to decide.
pub fn renew_with_write(
    node: &NodeInner,
    session: SessionId,
    arrival: Instant,
    reply: &Reply,
) -> Option<Millis> {
    // Only a write that took effect shows that its caller may use the session.
    if reply.replayed || reply.result.is_err() || !node.is_leader() {
        return None;
    }

    let applied = node.shared.read();
    let mut deadlines = node.deadlines();
    match renew(&applied, &mut deadlines, session, arrival)? {
        PeerResponse::Renewed(ttl) => Some(ttl),
        _ => None,
    }
}

/// Applies one confirmed renewal. Returns `None` while it waits for a log entry.
fn renew(
    applied: &AppliedState,
    deadlines: &mut Option<SessionDeadlines>,
    id: SessionId,
    arrival: Instant,
) -> Option<PeerResponse> {
    let Some(session) = applied.store.session(id) else { return Some(PeerResponse::SessionExpired) };
    let term = applied.position.map(|position| position.leader_id.term);
    let Some(table) = deadlines.as_mut().filter(|table| Some(table.term) == term) else {
        return Some(PeerResponse::Failed(PeerFailure::NotLeader));
    };

    // The session may have been created a moment ago and not be in the table yet.
    table.arm(session, Instant::now());
    match table.renew(id, arrival) {
        RenewalOutcome::Renewed(ttl) => Some(PeerResponse::Renewed(millis(ttl))),
        RenewalOutcome::Unknown => Some(PeerResponse::Failed(PeerFailure::NotLeader)),
        RenewalOutcome::Pending => None,
    }
}

fn apply_renewals(node: &Arc<NodeInner>, batch: Vec<PendingRenewal>) {
    let mut later = Vec::new();
    let mut responses = Vec::with_capacity(batch.len());
    {
        let applied = node.shared.read();
        let mut deadlines = node.deadlines();
        for renewal in batch {
            match renew(&applied, &mut deadlines, renewal.session, renewal.arrival) {
                Some(response) => responses.push((renewal.done, response)),
                None if Instant::now() < renewal.deadline => later.push(renewal),
                None => responses.push((renewal.done, PeerResponse::Failed(PeerFailure::Unknown))),
            }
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
