//! Keeps the bounded record of lost messages (ADR 0068).
//!
//! An empty, unconfigured queue remains for its count of dropped messages. The record lists those queues, the oldest
//! loss first. When they outgrow their space, the oldest are removed and their counts are added to the [`Overflow`], so
//! a name can be forgotten but a loss cannot. The record never asks for space, so it also works at a full quota.

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{Cause, ContentType, Key, ResourceType, Timestamp, Txn, Value, View};
use minicbor::{Decode, Encode};

use crate::encode_value;

pub(crate) const RESOURCE_TYPE: ResourceType = ResourceType(b'x');
/// The key of the [`Totals`].
const TOTALS: u8 = b'h';
/// Precedes the time of a queue's latest loss (8 bytes, big endian) and the queue's name.
const ENTRY: u8 = b'e';

/// The listed queues take at most this fraction of the quota, within the following bounds.
const QUOTA_DIVISOR: u64 = 32;
const MIN_BYTES: u64 = 64 * 1024;
const MAX_BYTES: u64 = 8 * 1024 * 1024;

/// The losses for which the record had no space. The counts never decrease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Overflow {
    #[n(0)]
    pub queues: u64,
    #[n(1)]
    pub messages: u64,
    /// When the counts last rose.
    #[n(2)]
    pub updated: Timestamp,
}

#[derive(Default, PartialEq, Eq, Encode, Decode)]
struct Totals {
    /// The sum of [`Entry::bytes`].
    #[n(0)]
    bytes: u64,
    #[n(1)]
    overflow: Option<Overflow>,
}

/// A listed queue.
pub(crate) struct Entry {
    pub queue: String,
    pub latest_loss: Timestamp,
}

impl Entry {
    /// Adds the entry, unless the record has it. Returns whether it was added.
    pub fn insert(&self, txn: &mut Txn<'_>) -> bool {
        let key = self.key();
        if txn.get(&key).is_some() {
            return false;
        }

        txn.put(key, Value::from(&[][..]), ContentType::Binary, None);
        update_totals(txn, |totals| totals.bytes += self.bytes());
        true
    }

    pub fn remove(&self, txn: &mut Txn<'_>) {
        if txn.delete(&self.key(), Cause::Command) {
            update_totals(txn, |totals| totals.bytes -= self.bytes());
        }
    }

    fn key(&self) -> Key {
        Key::new(RESOURCE_TYPE, &[ENTRY])
            .extended(&[&self.latest_loss.0.to_be_bytes(), self.queue.as_bytes()])
    }

    /// Estimates the size of this entry, the queue's counts and their timer.
    fn bytes(&self) -> u64 {
        3 * (KEY_OVERHEAD + self.queue.len() + 32) as u64
    }
}

/// Returns `None` if the record has always had enough space.
#[must_use]
pub fn overflow(view: View<'_>) -> Option<Overflow> {
    totals(view).overflow
}

/// Returns the oldest entry, if the record exceeds its space.
pub(crate) fn next_to_evict(view: View<'_>) -> Option<Entry> {
    if totals(view).bytes <= (view.quota_bytes() / QUOTA_DIVISOR).clamp(MIN_BYTES, MAX_BYTES) {
        return None;
    }

    let (key, _) = view.forward_from_prefix(Key::new(RESOURCE_TYPE, &[ENTRY])).next()?;
    let (time, queue) = key.name()[1..].split_first_chunk()?;
    Some(Entry {
        queue: String::from_utf8(queue.to_vec()).ok()?,
        latest_loss: Timestamp(u64::from_be_bytes(*time)),
    })
}

/// Records the dropped messages of a queue that is being removed for lack of space.
pub(crate) fn add_to_overflow(txn: &mut Txn<'_>, messages: u64) {
    let now = txn.now();
    update_totals(txn, |totals| {
        let overflow = totals.overflow.get_or_insert(Overflow { queues: 0, messages: 0, updated: now });
        overflow.queues += 1;
        overflow.messages += messages;
        overflow.updated = now;
    });
}

fn totals(view: View<'_>) -> Totals {
    let record = view.get(&Key::new(RESOURCE_TYPE, &[TOTALS]));
    record.map(|it| minicbor::decode(&it.value).expect("the stored totals must decode")).unwrap_or_default()
}

fn update_totals(txn: &mut Txn<'_>, change: impl FnOnce(&mut Totals)) {
    let mut totals = totals(txn.view());
    change(&mut totals);

    let key = Key::new(RESOURCE_TYPE, &[TOTALS]);
    if totals == Totals::default() {
        txn.delete(&key, Cause::Command);
    } else {
        txn.put(key, encode_value(&totals), ContentType::Binary, None);
    }
}
