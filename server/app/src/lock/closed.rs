//! Builds the error for a lock that has no holder but is closed by `min_hold` or `lock_delay`. The error names the
//! setting and the previous holder, and says how to open the lock.

use coracle_api::{Code, Instant};
use coracle_recipes::lock::{self, Closure, Rule};
use coracle_store::Timestamp;

use super::blocker;
use crate::claim::{Missed, held_by};
use crate::{App, Fault};

/// The error for a claim on these locks that was not granted. `what` names the locks in the message.
pub fn missed(app: &App, missed: Missed, names: &[impl AsRef<str>], what: &str) -> Fault {
    let is_held = missed.blockers.iter().any(|by| by.token.is_some());
    let Some(until) = missed.closed_until.filter(|_| !is_held) else {
        return missed.fault(Code::LockHeld, what);
    };
    let closure = app.node.read(|store| {
        names
            .iter()
            .filter_map(|name| lock::closure(store.view(), name.as_ref()))
            .find(|it| it.until == until)
    });
    fault(missed, until, closure, what)
}

/// The error for a closed lock whose name is not known.
pub fn refused(until: Timestamp, waiting: u64) -> Fault {
    fault(Missed { closed_until: Some(until), ..Missed::now(waiting, Vec::new()) }, until, None, "the lock")
}

fn fault(mut missed: Missed, until: Timestamp, closure: Option<Closure>, what: &str) -> Fault {
    let why = closure.map_or("min_hold or lock_delay".to_owned(), |Closure { rule, after, .. }| {
        missed.blockers.insert(0, blocker(&after));
        let who = held_by(&missed.blockers);
        match rule {
            Rule::MinHold => format!("min_hold after an early release by {who}"),
            Rule::LockDelay => format!("lock_delay after the session of {who} expired"),
        }
    });
    let (until, waiting) = (Instant::from_unix_ms(until.0), missed.waiting);
    let advice = "wait, or reopen it with `coracle lock break` or a DELETE request for the lock";
    let detail = format!("{what} is closed by {why}: {advice} closed_until={until} waiting={waiting}");
    missed.saying(Code::LockHeld, detail)
}
