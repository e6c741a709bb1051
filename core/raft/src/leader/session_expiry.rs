//! Expires sessions: the leader tracks every session's deadline, and proposes the expiry of those that have run out.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{
    Action, Command, Event, InjectedBug, Outcome, Principal, ResourceType, Revision, Selection, Session,
    limits,
};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::session_countdown;
use crate::state::inner::NodeInner;
use crate::state::session_deadlines::{DueSessions, SessionDeadlines};
use crate::types::{CommittedLeaderId, Payload, WriteResponder, WriteResult};

/// How often deadlines are checked. This is the δ in "a session expires at most TTL + δ after its last renewal".
const TICK: Duration = Duration::from_millis(100);
/// The limit on entries in flight. One is replicated while another is applied, and client writes are not crowded out.
const MAX_IN_FLIGHT: usize = 4;

/// Runs session expiry during each term in which this node is the leader.
pub async fn run(node: Arc<NodeInner>) {
    let mut changes = node.shared.leader_changes();
    loop {
        let leading = node.raft.as_leader().ok().map(|leader| leader.to_committed_leader_id());
        if let Some(term) = leading
            && node.is_leader()
        {
            run_term(&node, term).await;
            *node.deadlines() = None;
        } else if timeout(TICK, changes.changed()).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

/// Takes over the sessions, and expires them until this node stops being the leader of `term`. It runs once per term,
/// because a second table would not know which sessions the log counts down.
async fn run_term(node: &Arc<NodeInner>, term: CommittedLeaderId) {
    if !wait_for_entry_of_term(node, term).await {
        return;
    }

    let mut watch = node.shared.hub.watch(Selection::Prefix(vec![ResourceType::SESSION.0]));
    let (mut seen, mut leases, to_list) = {
        let applied = node.shared.read();
        let (table, to_list) = session_countdown::inherit(node, &applied, term);
        *node.deadlines() = Some(table);
        (applied.store.revision(), applied.store.lease_events_after(0).0, to_list)
    };

    let mut countdown = pin!(session_countdown::run(node, term, to_list).fuse());
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut in_flight = FuturesUnordered::new();
    let mut probe = FuturesUnordered::new();
    let mut is_due = false;

    while leads(node, term) {
        tokio::select! {
            biased;
            first = watch.changed() => {
                // The revisions before the first change of a session need not be read, and may have left the tail.
                if watch.imprecise_up_to() <= seen {
                    seen = seen.max(Revision(first.0.saturating_sub(1)));
                }
                seen = sync_sessions(node, seen);
            }
            // Watchers are notified before replies are sent, so the entry's changes are read before the next tick.
            Some(()) = in_flight.next() => {}
            _ = &mut countdown => {}
            Some(_) = probe.next() => is_due = true,
            _ = tick.tick() => {
                is_due = true;
                // Time counts only once a probe has confirmed it, and the monitor's next one may be too late.
                if probe.is_empty() && has_due(node) {
                    probe.push(confirm(node));
                }
            }
            () = ready(()), if is_due && in_flight.len() < MAX_IN_FLIGHT => {
                leases = sync_leases(node, leases);
                let DueSessions { expired, suspect, renewed } = take_due(node);
                is_due = [expired.len(), suspect.len(), renewed.len()].contains(&limits::EXPIRE_BATCH);
                if !suspect.is_empty() || !renewed.is_empty() {
                    in_flight.push(propose_and_update(node, term, Action::MarkSuspect(suspect, renewed)));
                }
                if !expired.is_empty() {
                    in_flight.push(propose_and_update(node, term, Action::Expire(expired)));
                }
            }
        }
    }
}

fn leads(node: &NodeInner, term: CommittedLeaderId) -> bool {
    node.raft.as_leader().is_ok_and(|leader| leader.to_committed_leader_id() == term)
}

/// Waits until an entry of `term` has been applied. Returns false if this node stops being its leader first.
async fn wait_for_entry_of_term(node: &NodeInner, term: CommittedLeaderId) -> bool {
    while node.shared.read().position.is_none_or(|position| position.leader_id != term) {
        if !leads(node, term) {
            return false;
        }
        let _ = node.shared.index.wait(node.shared.index.reached() + 1, Instant::now() + TICK).await;
    }
    true
}

fn has_due(node: &NodeInner) -> bool {
    node.deadlines().as_ref().is_some_and(|table| table.has_due(Instant::now()))
}

async fn confirm(node: &NodeInner) -> Option<bool> {
    let began = Instant::now();
    Some(node.probe_applying(node.probe_read_index().await?, began).await)
}

fn take_due(node: &NodeInner) -> DueSessions {
    let mut deadlines = node.deadlines();
    let Some(table) = deadlines.as_mut() else { return DueSessions::default() };
    let now =
        if InjectedBug::OutageCountsAgainstSessions.is_on() { Instant::now() } else { table.confirmed() };
    table.due(now, limits::EXPIRE_BATCH)
}

/// Updates the deadline table with the changes after revision `seen`. Returns the current revision.
fn sync_sessions(node: &NodeInner, seen: Revision) -> Revision {
    let applied = node.shared.read();
    let mut guard = node.deadlines();
    let Some(table) = guard.as_mut() else { return seen };
    let now = Instant::now();
    if let Ok(changes) = applied.store.changes_after(seen) {
        for event in changes.flat_map(|change| change.events.iter()) {
            apply_event(table, event, now);
        }
    } else {
        // Some of the changes have left the tail, so compare the table with all live sessions instead.
        table.retain(|id| applied.store.session(id).is_some());
        applied.store.sessions().for_each(|session| table.arm(session, now));
    }
    applied.store.revision()
}

/// Updates the deadline table with etcd leases, which are not recorded as changes.
fn sync_leases(node: &NodeInner, seen: u64) -> u64 {
    let applied = node.shared.read();
    let mut guard = node.deadlines();
    let Some(table) = guard.as_mut() else { return seen };

    let now = Instant::now();
    let (count, news) = applied.store.lease_events_after(seen);
    let Some(news) = news else {
        applied.store.sessions().for_each(|session| table.arm(session, now));
        return count;
    };

    for (id, lives) in news {
        // The ID may have been granted again and that lease renewed. Its TTL then starts over.
        if !lives {
            table.remove(id);
        }
        if let Some(session) = applied.store.session(id) {
            table.arm(session, now);
        }
    }

    count
}

fn apply_event(table: &mut SessionDeadlines, event: &Event, now: Instant) {
    if event.key.resource_type() != ResourceType::SESSION {
        return;
    }
    let of = |record: &coracle_store::Record| minicbor::decode::<Session>(record.value.as_bytes()).ok();
    match (&event.record, &event.previous) {
        (Some(record), _) => {
            if let Some(session) = of(record) {
                table.arm(&session, now);
            }
        }
        (None, Some(previous)) => {
            if let Some(session) = of(previous) {
                table.remove(session.id);
            }
        }
        (None, None) => {}
    }
}

/// Proposes an action in this term only, waits for the result, and then lets its sessions be checked again.
async fn propose_and_update(node: &NodeInner, term: CommittedLeaderId, action: Action) {
    let outcome = propose(node, term, action.clone()).await;
    let Action::Expire(due) = action else { return };
    if let Some(Outcome::Expired(count)) = outcome {
        node.sessions_expired.fetch_add(count, Ordering::Relaxed);
        tracing::debug!(count, "sessions expired");
    }
    let applied = node.shared.read();
    if let Some(table) = node.deadlines().as_mut() {
        table.finish_expiry(&due, Instant::now());
        // These sessions ended in history that this task never saw. Remove them, or they would be proposed forever.
        for expiry in due.iter().filter(|expiry| applied.store.session(expiry.session).is_none()) {
            table.remove(expiry.session);
        }
    }
}

/// Appends an action to the log, in this term only. Returns its outcome if it is applied.
///
/// It has no timeout. However long the disks stall, an expiry can still commit, so its sessions must not be renewed.
pub async fn propose(node: &NodeInner, term: CommittedLeaderId, action: Action) -> Option<Outcome> {
    let principal = Principal("cluster".into());
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    let (done, decided) = oneshot::channel();
    let respond = WriteResponder::new(move |result: WriteResult| {
        let _ = done.send(result);
    });
    node.raft.write(payload).with_leader(term).responder(respond).await.ok()?;
    decided.await.ok()?.ok()?.data.result.ok()
}
