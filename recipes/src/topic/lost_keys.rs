//! Records the keys of a topic's lost messages, so that a subscription with a filter is only told about relevant gaps.
//!
//! From feature level 11, [interests](super::interests) take its place, and only clusters that had a filter before still
//! record keys. Nothing is recorded until some subscription has a filter. A topic remembers its [`BUCKETS`] × [`KEYS_PER_BUCKET`]
//! most recently lost keys. For all others, only the newest position is kept, and it is assumed to match any filter. A
//! deleted topic keeps a single row with fewer keys, for as long as it has a tombstone.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coracle_store::{Cause, Key, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{TopicHandle, TopicState, decoded, global_key, put, put_number};
use super::position::MessagePosition;
use super::{RESOURCE_TYPE, losses, subject};
use crate::shared::names;

/// The tag of the global key that exists once any subscription has had a filter.
const FILTERS: u8 = b'i';
/// The tag of the lost keys. They are stored under the empty name and then by topic, because a deleted topic has no
/// keys.
const LOST_KEYS: u8 = b'd';
const BUCKETS: u8 = 64;
const KEYS_PER_BUCKET: usize = 16;
/// The extra bucket that holds the lost keys of a topic's earlier incarnations.
const TOMBSTONE_BUCKET: u8 = BUCKETS;
/// Maximum size of that bucket, in bytes.
const MAX_TOMBSTONE_BYTES: usize = 4_096;

/// The newest lost message with a given key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct LostKey {
    #[n(0)]
    key: Box<str>,
    #[n(1)]
    position: MessagePosition,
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
pub struct UnknownKeyLoss {
    #[n(0)]
    position: MessagePosition,
    #[n(1)]
    number: u64,
}

impl UnknownKeyLoss {
    fn add(&mut self, lost: &LostKey) {
        self.position = self.position.max(lost.position);
        self.number = self.number.max(lost.number);
    }
}

/// Starts to record lost keys, because a subscription has a filter.
pub(super) fn enable(txn: &mut Txn<'_>) {
    let key = global_key(FILTERS, &[]);
    if txn.get(&key).is_none() {
        put_number(txn, key, 1);
    }
}

/// Records the key of a message that retention removed.
pub(super) fn record_loss(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    key: Option<&str>,
    position: MessagePosition,
) {
    if txn.get(&global_key(FILTERS, &[])).is_none() {
        return;
    }

    let before = UnknownKeyLoss { position: log.floor_position(), number: log.loss_number() };
    let nameless = log.unknown_key_loss.get_or_insert(before);
    let Some(key) = key else { return };

    let row = bucket_key(topic.name, &[bucket(key)]);
    let mut lost: Vec<LostKey> = txn.get(&row).map_or_default(|record| decoded(&record.value));
    lost.retain(|lost| *lost.key != *key);
    if lost.len() == KEYS_PER_BUCKET {
        nameless.add(&lost.remove(0));
    }
    lost.push(LostKey { key: key.into(), position, number: losses::latest_loss_number(txn.view()) + 1 });
    put(txn, row, &lost);
}

/// Compacts a deleted topic's most recently lost keys into one row.
pub(super) fn compact_for_tombstone(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState) {
    let Some(nameless) = &mut log.unknown_key_loss else { return };
    let rows = txn.view().scan(RESOURCE_TYPE, bucket_key(topic.name, &[]).name());
    let rows: Vec<_> = rows.map(|(key, record)| (key.clone(), record.clone())).collect();
    if rows.iter().all(|(key, _)| *key == bucket_key(topic.name, &[TOMBSTONE_BUCKET])) {
        return;
    }

    let mut lost: Vec<LostKey> = rows.iter().flat_map(|(_, row)| decoded::<Vec<_>>(&row.value)).collect();
    for (key, _) in rows {
        txn.delete(&key, Cause::Command);
    }

    lost.sort_by_key(|lost| Reverse((lost.number, lost.position)));
    let mut keys = BTreeSet::new();
    // Keep only the newest loss of each key.
    lost.retain(|lost| keys.insert(lost.key.clone()));

    let mut bytes = 0;
    lost.retain(|lost| {
        bytes += lost.size();
        if bytes > MAX_TOMBSTONE_BYTES {
            nameless.add(lost);
        }
        bytes <= MAX_TOMBSTONE_BYTES
    });

    put(txn, bucket_key(topic.name, &[TOMBSTONE_BUCKET]), &lost);
}

/// Deletes a topic's lost keys when its tombstone is evicted.
pub(super) fn forget(txn: &mut Txn<'_>, topic: &str) {
    txn.delete(&bucket_key(topic, &[TOMBSTONE_BUCKET]), Cause::Command);
}

/// Returns the newest lost message of a topic that is ahead of a reader, was lost after the loss number `heard`, and
/// may have had a key that matches the filter.
pub(super) fn newest(
    view: View<'_>,
    topic: &TopicHandle<'_>,
    log: &TopicState,
    filter: &str,
    is_ahead: impl Fn(MessagePosition) -> bool,
    last_loss_seen: u64,
) -> Option<MessagePosition> {
    let Some(UnknownKeyLoss { position, number }) = log.unknown_key_loss else {
        return Some(log.floor_position());
    };

    let one = (!subject::is_pattern(filter)).then(|| bucket(filter));
    let rows =
        view.scan(RESOURCE_TYPE, bucket_key(topic.name, one.as_slice()).name()).map(|(_, record)| record);
    let legacy = one.and_then(|_| view.get(&bucket_key(topic.name, &[TOMBSTONE_BUCKET])));
    let lost = rows.chain(legacy).flat_map(|record| decoded::<Vec<LostKey>>(&record.value));

    let lost =
        lost.filter(|lost| subject::covers(filter, &lost.key)).map(|lost| (lost.position, lost.number));
    let lost = lost
        .chain([(position, number)])
        .filter(|(position, number)| is_ahead(*position) && *number > last_loss_seen);
    lost.map(|(position, _)| position).max()
}

fn bucket_key(topic: &str, bucket: &[u8]) -> Key {
    global_key(LOST_KEYS, &[&names::encode(topic)[..], bucket].concat())
}

fn bucket(key: &str) -> u8 {
    losses::hash_to_byte(key) % BUCKETS
}
