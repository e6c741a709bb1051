//! Builds the error for a lock that has no holder but is closed by `min_hold` or `lock_delay`. The error names the
//! setting and the previous holder, and says how to open the lock.

use coracle_api::{Code, Instant};
use coracle_recipes::lock::{self, ClosureRule, LockClosure};
use coracle_store::Timestamp;

use super::blocker;
use crate::claim::{ClaimConflict, blocker_name};
use crate::{ApiError, App};

/// The error for a claim on these locks that was not granted. `what` names the locks in the message.
pub fn not_granted_error(
    app: &App,
    conflict: ClaimConflict,
    names: &[impl AsRef<str>],
    what: &str,
) -> ApiError {
    let is_held = conflict.blockers.iter().any(|by| by.token.is_some());
    let Some(until) = conflict.closed_until.filter(|_| !is_held) else {
        return conflict.into_error(Code::LockHeld, what);
    };
    let closure = app.node.read(|store| {
        names
            .iter()
            .filter_map(|name| lock::closure(store.view(), name.as_ref()))
            .find(|it| it.until == until)
    });
    closed_error(conflict, until, closure, what)
}

/// The error for a closed lock whose name is not known.
pub fn unnamed_closed_error(until: Timestamp, waiting: u64) -> ApiError {
    closed_error(
        ClaimConflict { closed_until: Some(until), ..ClaimConflict::immediate(waiting, Vec::new()) },
        until,
        None,
        "the lock",
    )
}

fn closed_error(
    mut conflict: ClaimConflict,
    until: Timestamp,
    closure: Option<LockClosure>,
    what: &str,
) -> ApiError {
    let why = closure.map_or("min_hold or lock_delay".to_owned(), |LockClosure { rule, after, .. }| {
        conflict.blockers.insert(0, blocker(&after));
        let who = blocker_name(&conflict.blockers);
        match rule {
            ClosureRule::MinHold => format!("min_hold after an early release by {who}"),
            ClosureRule::LockDelay => format!("lock_delay after the session of {who} expired"),
        }
    });
    let (until, waiting) = (Instant::from_unix_ms(until.0), conflict.waiting);
    let advice = "wait, or reopen it with `coracle lock break` or a DELETE request for the lock";
    let detail = format!("{what} is closed by {why}: {advice} closed_until={until} waiting={waiting}");
    conflict.into_error_with(Code::LockHeld, detail)
}
