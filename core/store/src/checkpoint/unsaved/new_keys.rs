//! Holds the keys that were created most recently, in the order of their creation.
//!
//! Most keys of messages and claims are deleted moments later. Appending them to a list, and striking them out again,
//! costs far less than a stay in an ordered map.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::ids::{Key, Revision};
use crate::mvcc::record::{Event, Record};

/// The most entries, including those that are struck out. Taking a delta moves the others to the map, under the state lock.
const CAPACITY: usize = if cfg!(test) { 32 } else { 8_192 };

/// Sorted by [`NewKey::order`].
#[derive(Default)]
pub(super) struct NewKeys(VecDeque<NewKey>);

struct NewKey {
    revision: Revision,
    suffix: u64,
    key: Key,
    /// `None` once the key has changed again.
    record: Option<Arc<Record>>,
}

impl NewKey {
    fn order(&self) -> (Revision, u64, &Key) {
        (self.revision, self.suffix, &self.key)
    }
}

impl NewKeys {
    /// Adds the keys that one revision has created. It must be newer than all others.
    pub fn extend<'a>(&mut self, revision: Revision, created: impl Iterator<Item = &'a Event>) {
        let start = self.0.len();
        self.0.extend(created.map(|Event { key, record, .. }| NewKey {
            revision,
            suffix: suffix(key),
            key: key.clone(),
            record: record.clone(),
        }));

        // The new entries wrap around the end of the buffer only once per pass through it.
        let count = self.0.len() - start;
        let (_, back) = self.0.as_slices();
        if !back.is_empty() && back.len() < count {
            self.0.make_contiguous();
        }
        let (front, back) = self.0.as_mut_slices();
        let end = if back.is_empty() { front } else { back };
        let first = end.len() - count;
        end[first..].sort_unstable_by(|one, other| one.order().cmp(&other.order()));
    }

    /// Strikes out the key whose record was `previous`. Returns whether the list had it.
    pub fn remove(&mut self, key: &Key, previous: &Record) -> bool {
        if self.0.front().is_none_or(|oldest| previous.mod_revision < oldest.revision) {
            return false;
        }

        let wanted = (previous.mod_revision, suffix(key), key);
        let found = self.0.binary_search_by(|entry| entry.order().cmp(&wanted));
        found.is_ok_and(|index| self.0[index].record.take().is_some())
    }

    /// Removes the oldest key, if the list is too long.
    pub fn pop_excess(&mut self) -> Option<(Key, Arc<Record>)> {
        loop {
            if self.0.front()?.record.is_some() && self.0.len() <= CAPACITY {
                return None;
            }
            if let NewKey { key, record: Some(record), .. } = self.0.pop_front()? {
                return Some((key, record));
            }
        }
    }

    pub fn into_entries(self) -> impl Iterator<Item = (Key, Arc<Record>)> {
        self.0.into_iter().filter_map(|entry| Some((entry.key, entry.record?)))
    }
}

/// The keys of one revision mostly differ in their last bytes, which are quicker to compare than the whole keys.
fn suffix(key: &Key) -> u64 {
    key.as_bytes().last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
