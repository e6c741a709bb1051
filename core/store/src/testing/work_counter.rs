//! Counts the rows that each thread reads, writes or skips, so that tests can measure how an operation's cost grows.
//!
//! All builds count, because it takes only two additions per row.

#![allow(clippy::disallowed_types, reason = "the counter never affects the state")]

use std::cell::Cell;

/// The work that the current thread has done so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Steps {
    /// The number of rows, watchers and index entries visited.
    pub rows: u64,
    /// Bytes of the values of those rows.
    pub bytes: u64,
}

thread_local! {
    static TAKEN: Cell<Steps> = const { Cell::new(Steps { rows: 0, bytes: 0 }) };
    static EVENTS: Cell<u64> = const { Cell::new(0) };
}

/// Returns the totals for the current thread.
#[must_use]
pub fn taken() -> Steps {
    TAKEN.get()
}

#[inline]
pub(crate) fn step(bytes: usize) {
    let Steps { rows, bytes: before } = TAKEN.get();
    TAKEN.set(Steps { rows: rows + 1, bytes: before + bytes as u64 });
}

/// Returns how many events of the history the current thread has scanned, indexed or merged.
#[must_use]
pub fn examined_events() -> u64 {
    EVENTS.get()
}

#[inline]
pub(crate) fn examine_event() {
    EVENTS.set(EVENTS.get() + 1);
}

/// Runs `work` without counting its steps.
pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let before = TAKEN.get();
    let result = work();
    TAKEN.set(before);
    result
}
