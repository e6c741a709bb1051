//! Reads keys at a past revision by merging the current keys with the history.
//!
//! A key that existed at that revision is either unchanged and still current, or was changed later, so that the history
//! has its old record. Both sources are sorted. A read costs the keys it returns plus the events in between, and copies
//! nothing.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::ids::{Key, Revision, SessionId};
use crate::mvcc::RecordRange;
use crate::mvcc::history::{ChangedKeys, History, RangeEnd};
use crate::mvcc::record::Record;
use crate::store::State;

/// A double-ended iterator over a range of keys at a past revision.
pub(crate) struct PastRange<'a> {
    history: &'a History,
    now: RecordRange<'a>,
    touched: ChangedKeys<'a>,
}

impl<'a> PastRange<'a> {
    pub fn new(history: &'a History, touched: ChangedKeys<'a>, now: RecordRange<'a>) -> Self {
        Self { history, now, touched }
    }

    fn take(&mut self, end: RangeEnd) -> Option<(&'a Key, &'a Arc<Record>)> {
        loop {
            let turn = match (peek(&self.now, end), self.touched.peek(end)) {
                (None, None) => return None,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((now, _)), Some(then)) => match end {
                    RangeEnd::Front => now.cmp(then),
                    RangeEnd::Back => then.cmp(now),
                },
            };

            let now = if turn.is_le() { pop(&mut self.now, end) } else { None };
            let then = if turn.is_ge() { self.touched.pop(end) } else { None };
            let key = now.map(|(key, _)| key).or(then.map(|(key, _)| key))?;

            let record = match then {
                Some((_, Some(touch))) => self.history.previous_record(touch),
                Some((_, None)) | None => now.map(|(_, record)| record),
            };
            if let Some(record) = record {
                return Some((key, record));
            }
        }
    }
}

fn peek<'a>(range: &RecordRange<'a>, end: RangeEnd) -> Option<(&'a Key, &'a Arc<Record>)> {
    pop(&mut range.clone(), end)
}

fn pop<'a>(range: &mut RecordRange<'a>, end: RangeEnd) -> Option<(&'a Key, &'a Arc<Record>)> {
    match end {
        RangeEnd::Front => range.next(),
        RangeEnd::Back => range.next_back(),
    }
}

impl<'a> Iterator for PastRange<'a> {
    type Item = (&'a Key, &'a Arc<Record>);

    fn next(&mut self) -> Option<Self::Item> {
        self.take(RangeEnd::Front)
    }
}

impl DoubleEndedIterator for PastRange<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.take(RangeEnd::Back)
    }
}

impl State {
    /// Returns a key's record at revision `at`.
    pub(crate) fn get_at(&self, key: &Key, at: Revision) -> Option<&Arc<Record>> {
        let current = self.keys.get(key);
        if current.is_some_and(|record| record.mod_revision <= at) {
            return current;
        }
        match self.history.first_event_after(key, at) {
            Some(touch) => self.history.previous_record(touch),
            None => current,
        }
    }

    /// Returns the keys under `prefix` that were attached to a session at revision `at`. Each of them is either still
    /// attached or was detached later.
    pub(crate) fn attached_at(&self, id: SessionId, prefix: &[u8], at: Revision) -> Vec<&Key> {
        let still = self.sessions.attached_under(id, prefix);
        let mut keys: Vec<&Key> =
            still.chain(self.history.detached(id, prefix, at).map(|(_, event)| &event.key)).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| self.get_at(key, at).is_some_and(|record| record.session() == Some(id)));
        keys
    }
}

/// Either of two iterators, typically one over the current state and one over a past revision.
pub(crate) enum Either<N, T> {
    Current(N),
    Past(T),
}

impl<N: Iterator, T: Iterator<Item = N::Item>> Iterator for Either<N, T> {
    type Item = N::Item;

    fn next(&mut self) -> Option<N::Item> {
        match self {
            Self::Current(now) => now.next(),
            Self::Past(then) => then.next(),
        }
    }
}

impl<N: DoubleEndedIterator, T: DoubleEndedIterator<Item = N::Item>> DoubleEndedIterator for Either<N, T> {
    fn next_back(&mut self) -> Option<N::Item> {
        match self {
            Self::Current(now) => now.next_back(),
            Self::Past(then) => then.next_back(),
        }
    }
}
