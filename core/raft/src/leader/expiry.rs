//! Expires sessions: the leader tracks every session's deadline, and proposes the expiry of those that have run out.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{
    Action, Command, Event, Family, Outcome, Principal, Revision, Selection, Session, limits,
};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::deadlines::{Deadlines, Due};
use crate::inner::Inner;
use crate::types::{CommittedLeaderId, Payload, Respond, WriteResult};

/// How often deadlines are checked. This is the δ in "a session expires at most TTL + δ after its last renewal".
const TICK: Duration = Duration::from_millis(100);
/// The limit on entries in flight. One is replicated while another is applied, and client writes are not crowded out.
const UNDER_WAY: usize = 4;
/// An expiry that is not decided within this time is proposed again.
const DECISION: Duration = Duration::from_secs(5);

/// Runs session expiry during each term in which this node is the leader.
pub async fn run(node: Arc<Inner>) {
    let mut changes = node.shared.leader_changes();
    loop {
        let leading = node.raft.as_leader().ok().map(|leader| leader.to_committed_leader_id());
        if let Some(term) = leading
            && node.leads()
        {
            reign(&node, term).await;
            *node.deadlines() = None;
        } else if timeout(TICK, changes.changed()).await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

/// Gives every session its full TTL, then expires sessions until this node stops being the leader of `term`.
async fn reign(node: &Arc<Inner>, term: CommittedLeaderId) {
    let mut watch = node.shared.hub.watch(Selection::Prefix(vec![Family::SESSION.0]));
    let (mut seen, mut leases) = {
        let applied = node.shared.read();
        let (mut table, now) = (Deadlines::default(), Instant::now());
        applied.store.sessions().for_each(|session| table.arm(session, now));
        *node.deadlines() = Some(table);
        (applied.store.revision(), applied.store.leases_after(0).0)
    };
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut under_way = FuturesUnordered::new();
    while node.leads() && node.raft.as_leader().is_ok_and(|leader| leader.to_committed_leader_id() == term) {
        tokio::select! {
            biased;
            _ = watch.changed() => seen = follow(node, seen),
            Some(()) = under_way.next() => seen = follow(node, seen),
            _ = tick.tick(), if under_way.len() < UNDER_WAY => {
                leases = follow_leases(node, leases);
                let due = node.deadlines().as_mut().map(|table| table.due(Instant::now(), limits::EXPIRE_SLICE));
                let Some(Due { expired, suspect, renewed }) = due else { continue };
                if [expired.len(), suspect.len(), renewed.len()].contains(&limits::EXPIRE_SLICE) {
                    tick.reset_immediately();
                }
                if !suspect.is_empty() || !renewed.is_empty() {
                    under_way.push(decide(node, term, Action::Doubt(suspect, renewed)));
                }
                if !expired.is_empty() {
                    under_way.push(decide(node, term, Action::Expire(expired)));
                }
            }
        }
    }
}

/// Updates the deadline table with the changes after revision `seen`. Returns the current revision.
fn follow(node: &Inner, seen: Revision) -> Revision {
    let applied = node.shared.read();
    let mut guard = node.deadlines();
    let Some(table) = guard.as_mut() else { return seen };
    let now = Instant::now();
    match applied.store.changes_after(seen) {
        Ok(changes) => {
            for event in changes.flat_map(|change| change.events.iter()) {
                note(table, event, now);
            }
        }
        // The history has been compacted past `seen`, so arm all live sessions instead.
        Err(_) => applied.store.sessions().for_each(|session| table.arm(session, now)),
    }
    applied.store.revision()
}

/// Updates the deadline table with etcd leases, which are not recorded as changes.
fn follow_leases(node: &Inner, seen: u64) -> u64 {
    let applied = node.shared.read();
    let mut guard = node.deadlines();
    let Some(table) = guard.as_mut() else { return seen };
    let (now, (count, news)) = (Instant::now(), applied.store.leases_after(seen));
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

fn note(table: &mut Deadlines, event: &Event, now: Instant) {
    if event.key.family() != Family::SESSION {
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
async fn decide(node: &Inner, term: CommittedLeaderId, action: Action) {
    let outcome = propose(node, term, action.clone()).await;
    let Action::Expire(due) = action else { return };
    if let Some(Outcome::Expired(count)) = outcome {
        node.sessions_expired.fetch_add(count, Ordering::Relaxed);
        tracing::debug!(count, "sessions expired");
    }
    let applied = node.shared.read();
    if let Some(table) = node.deadlines().as_mut() {
        table.decided(&due, Instant::now());
        // These sessions ended in history that this task never saw. Remove them, or they would be proposed forever.
        for expiry in due.iter().filter(|expiry| applied.store.session(expiry.session).is_none()) {
            table.remove(expiry.session);
        }
    }
}

/// Appends an action to the log, in this term only. Returns its outcome if it is applied in time.
async fn propose(node: &Inner, term: CommittedLeaderId, action: Action) -> Option<Outcome> {
    let principal = Principal("cluster".into());
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    let payload = Payload { time: node.shared.clock.stamp(), command: command.encode().into() };
    let (done, decided) = oneshot::channel();
    let respond = Respond::new(move |result: WriteResult| {
        let _ = done.send(result);
    });
    node.raft.write(payload).with_leader(term).responder(respond).await.ok()?;
    timeout(DECISION, decided).await.ok()?.ok()?.ok()?.data.result.ok()
}
