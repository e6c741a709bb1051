//! Counts the rows that each thread reads, writes or skips, so that tests can measure how an operation's cost grows.
//!
//! Counting needs the `steps` feature, which tests and examples enable. Without it the counter is compiled out.

/// The work that the current thread has done so far.
#[cfg(feature = "steps")]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Steps {
    /// The number of rows, watchers and index entries visited.
    pub rows: u64,
    /// Bytes of the values of those rows.
    pub bytes: u64,
}

#[cfg(feature = "steps")]
mod counter {
    #![allow(clippy::disallowed_types, reason = "the counter never affects the state")]

    use std::cell::Cell;

    use super::Steps;

    thread_local! {
        static TAKEN: Cell<Steps> = const { Cell::new(Steps { rows: 0, bytes: 0 }) };
    }

    /// Returns the totals for the current thread.
    #[must_use]
    pub fn taken() -> Steps {
        TAKEN.get()
    }

    pub(crate) fn step(bytes: usize) {
        let Steps { rows, bytes: before } = TAKEN.get();
        TAKEN.set(Steps { rows: rows + 1, bytes: before + bytes as u64 });
    }

    /// Runs `work` without counting its steps.
    pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
        let before = TAKEN.get();
        let result = work();
        TAKEN.set(before);
        result
    }
}

#[cfg(feature = "steps")]
pub use counter::taken;

#[cfg(feature = "steps")]
pub(crate) use counter::{step, uncounted};

#[cfg(not(feature = "steps"))]
pub(crate) fn step(_: usize) {}

#[cfg(not(feature = "steps"))]
pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    work()
}
