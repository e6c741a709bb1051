//! Multi-version key storage. This file holds the current keys, and the submodules hold their history.
//!
//! Every write also updates the live bytes, the key count and the sum of the row hashes, so none of them needs a scan.

pub(crate) mod annotations;
mod charges;
pub(crate) mod detachments;
pub mod excerpt;
pub(crate) mod hash;
pub(crate) mod history;
pub(crate) mod packed;
pub(crate) mod past;
mod pieces;
mod range;
pub mod record;
mod retention;
pub(crate) mod tombstones;
pub mod window;

use std::ops::Bound;
use std::sync::Arc;

use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType};
use crate::mvcc::charges::Charges;
pub(crate) use crate::mvcc::charges::quota_size;
use crate::mvcc::packed::PackedMap;
use crate::mvcc::record::Record;
use crate::program::Program;
use crate::testing::work_counter::step;

/// Records by key.
pub(crate) type Records = PackedMap<Key, Arc<Record>>;
/// An iterator over consecutive keys and their records.
pub(crate) type RecordRange<'a> = packed::Range<'a, Key, Arc<Record>>;

/// The current record of every key, with running totals.
#[derive(Default)]
pub(crate) struct KeyMap {
    records: Records,
    /// Bytes counted against the quota.
    pub live_bytes: u64,
    /// Live bytes per resource type.
    charges: Charges,
    /// The number of plain keys.
    pub kv_count: usize,
    /// Wrapping sum of the row hashes.
    pub sum: u128,
    scratch: Vec<u8>,
}

impl KeyMap {
    /// Computes the totals of `records`.
    pub fn build(records: Records) -> Self {
        let mut keys = Self { records, ..Self::default() };
        for (key, record) in keys.records.iter() {
            keys.sum = keys.sum.wrapping_add(hash::row(key, record, &mut keys.scratch));
            keys.live_bytes += keys.charges.add(key, record);
            keys.kv_count += usize::from(key.resource_type() == ResourceType::KV);
        }
        keys
    }

    /// Builds a map for reading only. The totals are not computed.
    pub fn unaccounted(rows: Vec<(Key, Arc<Record>)>) -> Self {
        Self { records: rows.into_iter().collect(), ..Self::default() }
    }

    /// Counts all present and future keys by the rules of a feature level. The cost does not depend on their number.
    pub fn charge_as_of(&mut self, level: FeatureLevel, program: &dyn Program) {
        self.charges.set_rules(level, program.message_types());
        self.live_bytes = self.bytes_by_type().map(|(_, bytes)| bytes).sum();
    }

    /// Returns the live bytes of each resource type that has any.
    pub fn bytes_by_type(&self) -> impl Iterator<Item = (ResourceType, u64)> + use<'_> {
        let bytes = (0..=u8::MAX).map(ResourceType).map(|it| (it, self.bytes_of(it)));
        bytes.filter(|(_, bytes)| *bytes > 0)
    }

    pub fn bytes_of(&self, resource_type: ResourceType) -> u64 {
        self.charges.of(resource_type)
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        let record = self.records.get(key).map(|(_, record)| record);
        step(record.map_or(0, |record| record.value.len()));
        record
    }

    /// Returns the stored key with its record, so that the caller can share the key's bytes instead of copying them.
    pub fn stored(&self, key: &Key) -> Option<(&Key, &Arc<Record>)> {
        step(0);
        self.records.get(key)
    }

    /// Keys that start with `prefix`, from the first on.
    pub fn forward_from_prefix(&self, prefix: Key) -> impl Iterator<Item = (&Key, &Arc<Record>)> + use<'_> {
        let from = self.records.range(Bound::Included(&prefix), Bound::Unbounded);
        from.take_while(move |(key, _)| key.as_bytes().starts_with(prefix.as_bytes()))
    }

    /// The number of keys of all resource types.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn iter(&self) -> RecordRange<'_> {
        self.records.iter()
    }

    /// Keys of a range.
    pub fn range(&self, (start, end): KeyBounds) -> RecordRange<'_> {
        self.records.range(start.as_ref(), end.as_ref())
    }

    /// Writes the record that `make` derives from the current one. Returns the stored key and both records.
    pub fn write(&mut self, key: Key, make: impl FnOnce(Option<&Record>) -> Record) -> KeyWrite {
        let mut written = None;
        let make = |current: Option<&Arc<Record>>| {
            written.insert(Arc::new(make(current.map(|current| &**current)))).clone()
        };
        let (key, previous) = self.records.write(key, make);
        let record = written.expect("a write always makes a record");
        self.update_totals(&key, previous.as_deref(), Some(&record));
        KeyWrite { key, previous, record }
    }

    /// Sets or removes a key, and returns its previous record.
    pub fn replace(&mut self, key: &Key, record: Option<&Arc<Record>>) -> Option<Arc<Record>> {
        let previous = match record {
            Some(new) => self.records.insert(key.clone(), new.clone()),
            None => self.records.remove(key),
        };
        self.update_totals(key, previous.as_deref(), record.map(|record| &**record));
        previous
    }

    /// Updates the totals after a key has changed from `previous` to `record`.
    fn update_totals(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        let kv = usize::from(key.resource_type() == ResourceType::KV);
        step(record.map_or(0, |record| record.value.len()));
        if let Some(new) = record {
            self.sum = self.sum.wrapping_add(hash::row(key, new, &mut self.scratch));
            self.live_bytes += self.charges.add(key, new);
            self.kv_count += kv;
        }
        if let Some(old) = previous {
            self.sum = self.sum.wrapping_sub(hash::row(key, old, &mut self.scratch));
            self.live_bytes -= self.charges.remove(key, old);
            self.kv_count -= kv;
        }
    }
}

/// The result of a write.
pub(crate) struct KeyWrite {
    /// The stored key, whose bytes are shared with the map.
    pub key: Key,
    pub previous: Option<Arc<Record>>,
    pub record: Arc<Record>,
}

/// The bounds of a key range. They are keys and not byte slices, because keys compare faster (see [`Key`]).
pub(crate) type KeyBounds = (Bound<Key>, Bound<Key>);

/// Returns the bounds of `start..end`, clipped to the resource type of `start`. `None` is the end of that type.
pub(crate) fn range_bounds(start: &Key, end: Option<&Key>) -> KeyBounds {
    let family_end = Key::after_prefix(&[start.resource_type().0]);
    let end = match (end, &family_end) {
        (Some(end), Some(family_end)) => Some(end.min(family_end)),
        (end, family_end) => end.or(family_end.as_ref()),
    };
    // An end before the start gives an empty range, where the map would panic.
    let end = end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(start).clone()));
    (Bound::Included(start.clone()), end)
}

/// Returns the bounds of the keys that start with `prefix`, or of all keys for `None`.
pub(crate) fn prefix_bounds(prefix: Option<Key>) -> KeyBounds {
    let after = prefix.as_ref().and_then(|prefix| Key::after_prefix(prefix.as_bytes()));
    (prefix.map_or(Bound::Unbounded, Bound::Included), after.map_or(Bound::Unbounded, Bound::Excluded))
}
