//! Logs the remaining TTLs of inherited sessions while leaders keep changing, so that a dead holder still expires.
//!
//! `coracle_store::Countdown` explains why that is safe. A single failover in a long-running cluster logs nothing, and
//! neither do sessions with short TTLs.

use std::time::Duration;

use coracle_store::{Action, Countdown, InjectedBug, ListedSession, Millis};
use tokio::time::{Instant, sleep, timeout};

use super::session_expiry::propose;
use crate::state::inner::NodeInner;
use crate::state::session_deadlines::SessionDeadlines;
use crate::state::shared::AppliedState;
use crate::timing::millis;
use crate::types::CommittedLeaderId;

/// A shorter TTL restarts with each new leader. The renewal of a listed session waits for the disks, and only the holder
/// of a long TTL has the time for that.
const MIN_TTL: Duration = Duration::from_mins(1);
/// A session is listed if the previous leader took over less than its TTL plus this time ago.
const RECENT_ELECTION: Duration = Duration::from_mins(10);
/// The most sessions that one entry lists, and the most that it removes from the list.
const BATCH: usize = 4096;
/// The elapsed time is logged at this interval, or after it has grown by a fifth if that takes longer.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Builds a new leader's table, once it has applied the entries of earlier terms. Also returns the sessions to list.
pub fn inherit(
    node: &NodeInner,
    applied: &AppliedState,
    term: CommittedLeaderId,
) -> (SessionDeadlines, Vec<ListedSession>) {
    let now = Instant::now();
    let store = &applied.store;
    let previous = node.shared.previous_term();
    let can_list = !InjectedBug::FlappingRenewsSessions.is_on();

    let mut table = SessionDeadlines::new(term.term, node.timing, now);
    let mut to_list = Vec::new();
    for session in store.sessions() {
        let ttl = Duration::from_millis(session.ttl.0);
        if ttl < MIN_TTL {
            table.inherit(session, ttl);
            continue;
        }

        // An older list is void, because the leaders in between have not logged their renewals.
        let remaining = previous.and_then(|it| store.remaining_ttl_after(it.term, session));
        table.inherit(session, Duration::from_millis(remaining.unwrap_or(session.ttl).0));

        if can_list && previous.is_some_and(|it| it.began.elapsed() < ttl + RECENT_ELECTION) {
            to_list.push(ListedSession {
                id: session.id,
                opened: session.opened,
                generation: session.generation,
                ends: Millis(0),
            });
        }
    }

    (table, to_list)
}

/// Lists the sessions, and keeps the list current until it is empty.
pub async fn run(node: &NodeInner, term: CommittedLeaderId, mut to_list: Vec<ListedSession>) -> Option<()> {
    let mut logged = Duration::ZERO;
    loop {
        let update = {
            let mut deadlines = node.deadlines();
            let table = deadlines.as_mut()?;
            if to_list.is_empty() && !table.has_listed() {
                return Some(());
            }
            let batch = to_list.drain(to_list.len().saturating_sub(BATCH)..);
            let list = |it: ListedSession| Some(ListedSession { ends: table.list(it.id)?, ..it });
            let listed: Vec<_> = batch.filter_map(list).collect();

            let renewed = table.renewals_to_log(BATCH);
            let is_due = table.elapsed() >= logged + MIN_INTERVAL.max(logged / 5);
            (is_due || !listed.is_empty() || !renewed.is_empty()).then(|| {
                logged = table.elapsed();
                Countdown { term: term.term, elapsed: millis(logged), listed, renewed }
            })
        };

        let Some(update) = update else {
            if to_list.is_empty() {
                let _ = timeout(MIN_INTERVAL / 2, node.renewal_to_log.notified()).await;
            }
            continue;
        };

        while propose(node, term, Action::CountDown(update.clone())).await.is_none() {
            sleep(RETRY_INTERVAL).await;
        }

        node.deadlines().as_mut()?.unlist(&update.renewed);
    }
}
