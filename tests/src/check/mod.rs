//! Checks a client history against the event log, for rules C1–C7, C10, C13, L1–L4, L7 and S3 of
//! `docs/internals/guarantee-tests.md`.
//!
//! Each response carries its revision, so no search is needed. A response is correct if it matches the log replayed up
//! to that revision, and the log is a linearization if its revisions respect real-time order.

pub mod elections;
mod locks;
mod members;
pub mod queues;
mod reads;
mod sessions;
mod time;
mod writes;

#[cfg(test)]
mod tests;

use crate::event_log::EventLog;
use crate::history::History;
use crate::replay::Replay;

/// Returns all violations. The log must begin with the first revision.
#[must_use]
pub fn violations(history: &History, log: &EventLog) -> Vec<String> {
    let (replay, mut wrong) = Replay::of(log);
    writes::check(history, log, &replay, &mut wrong);
    reads::check(history, &replay, &mut wrong);
    time::check(history, &mut wrong);
    locks::check(history, log, &mut wrong);
    sessions::check(log, &mut wrong);
    members::check(history, &mut wrong);
    wrong
}

/// Asserts that the history has no violations.
///
/// # Panics
/// If it has any. The message lists the first 20.
pub fn assert_valid(history: &History, log: &EventLog) {
    let wrong = violations(history, log);
    let excerpt = wrong.iter().take(20).cloned().collect::<Vec<_>>().join("\n");
    assert!(wrong.is_empty(), "{} violations:\n{excerpt}", wrong.len());
}

/// Asserts that the run did enough work for its result to be meaningful.
///
/// # Panics
/// If fewer actions of some kind succeeded, or more than a quarter of all have an unknown outcome.
pub fn assert_enough_work(history: &History, each: usize) {
    for kind in ["put", "cas", "delete", "txn", "get", "stale", "list", "acquire", "release"] {
        assert!(history.ok(kind) >= each, "only {} of {kind}: {}", history.ok(kind), history.summary());
    }
    assert!(
        history.unknown() * 4 <= history.ops.len(),
        "too many outcomes are unknown: {}",
        history.summary()
    );
}
