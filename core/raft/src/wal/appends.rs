//! Records when the newest entries were queued and when they became durable, for request traces.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// How many appends are remembered. Each covers a whole batch of entries, so few happen between an entry and its reply.
const KEPT: usize = 1024;

/// The times of entries that were appended together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Append {
    pub taken: Instant,
    pub durable: Option<Instant>,
}

#[derive(Debug)]
struct Kept {
    first: u64,
    batch: u64,
    times: Append,
}

/// The times of the most recent appends.
#[derive(Debug, Default)]
pub struct Appends(Mutex<VecDeque<Kept>>);

impl Appends {
    /// Records that the entries from index `first` on were queued in the batch with this number.
    pub(super) fn taken(&self, first: u64, batch: u64) {
        let mut kept = self.kept();
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back(Kept { first, batch, times: Append { taken: Instant::now(), durable: None } });
    }

    pub(super) fn durable(&self, batch: u64) {
        let (mut kept, now) = (self.kept(), Instant::now());
        let recent = kept.iter_mut().rev().take_while(|append| append.batch >= batch);
        recent.filter(|append| append.batch == batch).for_each(|append| append.times.durable = Some(now));
    }

    /// Returns the times of an entry in the log. It searches from the newest append, so truncated entries are not
    /// matched.
    pub(crate) fn of(&self, index: u64) -> Option<Append> {
        self.kept().iter().rev().find(|append| append.first <= index).map(|append| append.times)
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_durable_with_the_batch_that_has_it_last() {
        let appends = Appends::default();
        let is_durable = |index| appends.of(index).map(|append| append.durable.is_some());
        for (first, batch) in [(5, 1), (7, 1), (9, 2)] {
            appends.taken(first, batch);
        }
        appends.durable(1);
        assert_eq!([4, 5, 8, 9].map(is_durable), [None, Some(true), Some(true), Some(false)]);
        appends.taken(8, 2);
        assert_eq!([7, 8].map(is_durable), [Some(true), Some(false)], "8 was truncated and appended again");
        (10..).take(KEPT).for_each(|first| appends.taken(first, 3));
        assert_eq!([9, 10].map(is_durable), [None, Some(false)]);
    }
}
