//! Records the keys of a topic's lost messages, so that a subscription with a filter is only told about relevant gaps.
//!
//! Nothing is recorded until some subscription has a filter. A topic remembers its [`BUCKETS`] × [`KEYS_PER_BUCKET`]
//! most recently lost keys. For all others, only the newest position is kept, and it is assumed to match any filter. A
//! deleted topic keeps a single row with fewer keys, for as long as it has a tombstone.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coracle_store::{Cause, Key, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{Log, Position, Topic, decoded, put, put_number, whole};
use super::{FAMILY, losses, subject};
use crate::names;

/// The tag of the global key that exists once any subscription has had a filter.
const FILTERS: u8 = b'i';
/// The tag of the lost keys. They are stored under the empty name and then by topic, because a deleted topic has no
/// keys.
const LOST_KEYS: u8 = b'd';
const BUCKETS: u8 = 64;
const OF_BUCKET: usize = 16;
/// The extra bucket that holds the lost keys of a topic's earlier incarnations.
const FORMER: u8 = BUCKETS;
/// Maximum size of that bucket, in bytes.
const FORMER_BYTES: usize = 4_096;

/// The newest lost message with a given key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct LostKey {
    #[n(0)]
    key: Box<str>,
    #[n(1)]
    place: Position,
    #[n(2)]
    number: u64,
}

impl LostKey {
    /// Estimates the encoded size of this entry, in bytes.
    fn size(&self) -> usize {
        self.key.len() + 24
    }
}

/// The newest position and loss number among the lost messages whose keys are not recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Nameless {
    #[n(0)]
    place: Position,
    #[n(1)]
    number: u64,
}

impl Nameless {
    fn add(&mut self, lost: &LostKey) {
        (self.place, self.number) = (self.place.max(lost.place), self.number.max(lost.number));
    }
}

/// Starts to record lost keys, because a subscription has a filter.
pub(super) fn begin(txn: &mut Txn<'_>) {
    let key = whole(FILTERS, &[]);
    if txn.get(&key).is_none() {
        put_number(txn, key, 1);
    }
}

/// Records the key of a message that retention removed.
pub(super) fn lose(txn: &mut Txn<'_>, topic: &Topic<'_>, log: &mut Log, key: Option<&str>, place: Position) {
    if txn.get(&whole(FILTERS, &[])).is_none() {
        return;
    }
    let before = Nameless { place: log.floor_place(), number: log.number_lost() };
    let nameless = log.nameless.get_or_insert(before);
    let Some(key) = key else { return };
    let row = row(topic.name, &[bucket(key)]);
    let mut lost: Vec<LostKey> = txn.get(&row).map(|record| decoded(&record.value)).unwrap_or_default();
    lost.retain(|lost| *lost.key != *key);
    if lost.len() == OF_BUCKET {
        nameless.add(&lost.remove(0));
    }
    lost.push(LostKey { key: key.into(), place, number: losses::heard(txn.view()) + 1 });
    put(txn, row, &lost);
}

/// Compacts a deleted topic's most recently lost keys into one row.
pub(super) fn fold(txn: &mut Txn<'_>, topic: &Topic<'_>, log: &mut Log) {
    let Some(nameless) = &mut log.nameless else { return };
    let rows = txn.view().scan(FAMILY, row(topic.name, &[]).name());
    let rows: Vec<_> = rows.map(|(key, record)| (key.clone(), record.clone())).collect();
    if rows.iter().all(|(key, _)| *key == row(topic.name, &[FORMER])) {
        return;
    }
    let mut lost: Vec<LostKey> = rows.iter().flat_map(|(_, row)| decoded::<Vec<_>>(&row.value)).collect();
    for (key, _) in rows {
        txn.delete(&key, Cause::Command);
    }
    lost.sort_by_key(|lost| Reverse((lost.number, lost.place)));
    let mut keys = BTreeSet::new();
    // Keep only the newest loss of each key.
    lost.retain(|lost| keys.insert(lost.key.clone()));
    let mut bytes = 0;
    lost.retain(|lost| {
        bytes += lost.size();
        if bytes > FORMER_BYTES {
            nameless.add(lost);
        }
        bytes <= FORMER_BYTES
    });
    put(txn, row(topic.name, &[FORMER]), &lost);
}

/// Deletes a topic's lost keys when its tombstone is evicted.
pub(super) fn forget(txn: &mut Txn<'_>, topic: &str) {
    txn.delete(&row(topic, &[FORMER]), Cause::Command);
}

/// Returns the newest lost message of a topic that is ahead of a reader, was lost after the loss number `heard`, and
/// may have had a key that matches the filter.
pub(super) fn newest(
    view: View<'_>,
    topic: &Topic<'_>,
    log: &Log,
    filter: &str,
    is_ahead: impl Fn(Position) -> bool,
    heard: u64,
) -> Option<Position> {
    let Some(Nameless { place, number }) = log.nameless else { return Some(log.floor_place()) };
    let one = (!subject::is_pattern(filter)).then(|| bucket(filter));
    let rows = view.scan(FAMILY, row(topic.name, one.as_slice()).name()).map(|(_, record)| record);
    let former = one.and_then(|_| view.get(&row(topic.name, &[FORMER])));
    let lost = rows.chain(former).flat_map(|record| decoded::<Vec<LostKey>>(&record.value));
    let lost = lost.filter(|lost| subject::covers(filter, &lost.key)).map(|lost| (lost.place, lost.number));
    let lost = lost.chain([(place, number)]).filter(|(place, number)| is_ahead(*place) && *number > heard);
    lost.map(|(place, _)| place).max()
}

fn row(topic: &str, bucket: &[u8]) -> Key {
    whole(LOST_KEYS, &[&names::closed(topic)[..], bucket].concat())
}

fn bucket(key: &str) -> u8 {
    losses::folded(key) % BUCKETS
}
