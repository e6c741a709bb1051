//! Deletes plain keys when their deadlines pass (`docs/internals/design/time.md`). Requires feature level 10.
//!
//! A deadline is part of its key's record, so it is replicated, hashed and backed up with the key. The index by time is
//! derived from the records. [`crate::Action::Advance`] deletes a key for its deadline, unless an entry that uses the
//! key comes first (see [`overdue`]).

mod overdue;

use std::fmt;
use std::ops::Bound;

use minicbor::{Decode, Encode};

use crate::command::reply::Rejection;
use crate::ids::{Key, Millis, ResourceType, Timestamp};
use crate::limits::DEADLINE_MS;
use crate::mvcc::packed::PackedMap;
use crate::mvcc::record::{Cause, Record};
use crate::store::State;
use crate::txn::Txn;

/// The [cost](Txn::cost) of the keys that one entry expires. Other entries wait for about a millisecond.
const EXPIRY_COST: usize = 512;

/// When a written key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Deadline {
    /// This long after the write, within [`DEADLINE_MS`].
    #[n(0)]
    After(#[n(0)] Millis),
    /// At this calendar time, which must be in the future. It is converted to log time once, by the write.
    #[n(1)]
    At(#[n(0)] Timestamp),
}

impl Record {
    /// Returns whether the key's deadline has passed at the log time `now`.
    pub(crate) fn is_overdue(&self, now: Timestamp) -> bool {
        self.deadline().is_some_and(|at| at <= now)
    }
}

/// The keys that have a deadline, the earliest first.
#[derive(Default)]
pub(crate) struct DeadlineIndex(PackedMap<(Timestamp, Key), ()>);

impl DeadlineIndex {
    /// Updates the index after one key has changed.
    #[inline]
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let before = previous.and_then(Record::deadline);
        let after = record.and_then(Record::deadline);
        if before == after {
            return;
        }
        if let Some(at) = before {
            self.0.remove(&(at, key.clone()));
        }
        if let Some(at) = after {
            self.0.insert((at, key.clone()), ());
        }
    }

    fn due(&self, now: Timestamp) -> impl DoubleEndedIterator<Item = &Key> {
        let end = (now.after(Millis(1)), Key::new(ResourceType::KV, &[]));
        self.0.range(Bound::Unbounded, Bound::Excluded(&end)).map(|((_, key), ())| key)
    }
}

impl PartialEq for DeadlineIndex {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().eq(other.0.iter())
    }
}

impl fmt::Debug for DeadlineIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(entry, ())| entry)).finish()
    }
}

impl State {
    /// Returns when [`Txn::expire_keys`] next has work to do.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        // A restored state must not change before its epoch begins.
        self.deadlines.0.iter().next().map(|((at, _), ())| *at).filter(|_| self.lineage.pending.is_none())
    }
}

impl Txn<'_> {
    /// Converts a requested deadline to log time.
    pub(crate) fn resolve_deadline(&self, deadline: Deadline) -> Result<Timestamp, Rejection> {
        let now = self.now();
        let (at, shortest) = match deadline {
            Deadline::After(span) => (now.after(span), *DEADLINE_MS.start()),
            Deadline::At(time) => (self.state.calendar.log_time_at(time), 1),
        };
        if (shortest..=*DEADLINE_MS.end()).contains(&at.since(now).0) {
            Ok(at)
        } else {
            Err(Rejection::DeadlineOutOfRange(self.state.calendar.time_at(now)))
        }
    }

    /// Deletes one batch of the keys whose deadlines have passed. It takes the oldest and the newest in turn, so that a
    /// key that expires shortly after a million others does not wait for them.
    pub(crate) fn expire_keys(&mut self) {
        if self.state.next_deadline().is_none_or(|at| at > self.now()) {
            return;
        }
        let end = self.cost() + EXPIRY_COST;
        let due = &self.state.deadlines;
        let now = self.now();
        let mut batch: Vec<Key> = due.due(now).take(EXPIRY_COST + 1).cloned().collect();
        if batch.len() > EXPIRY_COST {
            let pairs = batch.iter().zip(due.due(now).rev()).take(EXPIRY_COST / 2);
            batch = pairs.flat_map(|(oldest, newest)| [oldest.clone(), newest.clone()]).collect();
        }
        for key in batch {
            if self.cost() >= end {
                break;
            }
            self.delete(&key, Cause::Expired);
        }
    }
}
