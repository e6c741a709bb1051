//! Converts the rejections of lock operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::lock::{self, ClosureRule, Hold, LockClosure, Mode, Rejection};
use coracle_store::Timestamp;

use super::claim::{Blocker, ClaimConflict, blocker_name, stale_token, wait_queue_full};
use crate::calendar::instant;
use crate::{ApiError, DeadlockEdge};

/// Converts a lock rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::Gone => ApiError::new(
            ErrorCode::NotReady,
            "the object stored under this unnormalized name was just removed; retry the request",
        ),
        Rejection::Held(holders, waiting) => {
            let blockers: Vec<_> = holders.iter().map(blocker).collect();
            let detail = format!("held by={} waiting={waiting}", blocker_name(&blockers));
            ApiError::new(ErrorCode::LockHeld, detail).with("blockers", blockers).with("waiting", waiting)
        }
        Rejection::Closed(until, waiting) => unnamed_closed_error(*until, *waiting),
        Rejection::NotHolder => ApiError::new(
            ErrorCode::NotHolder,
            "the session does not hold the lock, or the fencing token does not match",
        ),
        Rejection::FenceStale(current) => stale_token(*current),
        Rejection::ModeMismatch(mode) => {
            let mode = mode_name(*mode);
            let detail =
                format!("the session already holds or waits for the lock in a different mode mode={mode}");
            ApiError::new(ErrorCode::WouldDeadlock, detail).with("mode", mode)
        }
        Rejection::OtherClaim(lock) => {
            let detail = format!("the session already has a different claim on the lock lock={lock}");
            ApiError::new(ErrorCode::WouldDeadlock, detail).with("lock", lock)
        }
        Rejection::WouldDeadlock(cycle) => {
            let step = |link: &lock::DeadlockLink| DeadlockEdge {
                session: link.session,
                owner: link.owner.to_string(),
                lock: link.lock.to_string(),
            };
            let cycle: Vec<_> = cycle.iter().map(step).collect();
            let names = cycle.iter().map(|step| step.lock.as_str()).collect::<Vec<_>>().join(", ");
            ApiError::new(
                ErrorCode::WouldDeadlock,
                format!("waiting would deadlock: the sessions wait for each other's locks locks={names}"),
            )
            .with("cycle", cycle)
        }
        Rejection::TooManyWaiters(limit) => wait_queue_full(*limit),
        Rejection::NotFound => ApiError::new(ErrorCode::LockNotFound, "the lock has no holder and no waiter"),
    }
}

pub fn blocker(hold: &Hold) -> Blocker {
    Blocker { mode: Some(hold.terms), ..Blocker::of(hold) }
}

/// The API name of a lock mode.
fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Exclusive => "exclusive",
        Mode::Shared => "shared",
    }
}

/// The error for a lock that has no holder but is closed by `min_hold` or `lock_delay`. It names the setting and the
/// previous holder if `closure` is known, and says how to open the lock.
pub fn closed_error(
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

    let until = instant(until);
    let waiting = conflict.waiting;
    let advice = "wait, or reopen it with `coracle lock break` or a DELETE request for the lock";
    let detail = format!("{what} is closed by {why}: {advice} closed_until={until} waiting={waiting}");
    conflict.into_error_with(ErrorCode::LockHeld, detail)
}

/// The error for a closed lock whose name is not known.
fn unnamed_closed_error(until: Timestamp, waiting: u64) -> ApiError {
    closed_error(
        ClaimConflict { closed_until: Some(until), ..ClaimConflict::immediate(waiting, Vec::new()) },
        until,
        None,
        "the lock",
    )
}
