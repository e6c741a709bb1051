//! Records when the newest entries were queued and when they became durable, for request traces.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// How many appends are remembered. Each covers a whole batch of entries, so few happen between an entry and its reply.
const MAX_RECORDS: usize = 1024;

/// The times of entries that were appended together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendTimes {
    pub queued: Instant,
    pub durable: Option<Instant>,
}

#[derive(Debug)]
struct AppendRecord {
    first: u64,
    batch: u64,
    times: AppendTimes,
}

/// The times of the most recent appends.
#[derive(Debug, Default)]
pub struct RecentAppends(Mutex<VecDeque<AppendRecord>>);

impl RecentAppends {
    /// Records that the entries from index `first` on were queued in the batch with this number.
    pub(super) fn record_queued(&self, first: u64, batch: u64) {
        let mut kept = self.lock();
        if kept.len() == MAX_RECORDS {
            kept.pop_front();
        }
        kept.push_back(AppendRecord {
            first,
            batch,
            times: AppendTimes { queued: Instant::now(), durable: None },
        });
    }

    pub(super) fn record_durable(&self, batch: u64) {
        let mut kept = self.lock();
        let now = Instant::now();
        let recent = kept.iter_mut().rev().take_while(|append| append.batch >= batch);
        recent.filter(|append| append.batch == batch).for_each(|append| append.times.durable = Some(now));
    }

    /// Returns the times of an entry in the log. It searches from the newest append, so truncated entries are not
    /// matched.
    pub(crate) fn times_of(&self, index: u64) -> Option<AppendTimes> {
        self.lock().iter().rev().find(|append| append.first <= index).map(|append| append.times)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<AppendRecord>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_is_durable_with_its_latest_batch() {
        let appends = RecentAppends::default();
        let is_durable = |index| appends.times_of(index).map(|append| append.durable.is_some());
        for (first, batch) in [(5, 1), (7, 1), (9, 2)] {
            appends.record_queued(first, batch);
        }
        appends.record_durable(1);
        assert_eq!([4, 5, 8, 9].map(is_durable), [None, Some(true), Some(true), Some(false)]);
        appends.record_queued(8, 2);
        assert_eq!([7, 8].map(is_durable), [Some(true), Some(false)], "8 was truncated and appended again");
        (10..).take(MAX_RECORDS).for_each(|first| appends.record_queued(first, 3));
        assert_eq!([9, 10].map(is_durable), [None, Some(false)]);
    }
}
