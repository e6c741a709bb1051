//! Barrier queues, which hold items until a condition is met and then deliver all of them in order.
//!
//! Items accumulate in a *generation*. The entry that makes the condition true releases the generation at one revision,
//! and its items get the ordinals 0..n-1 in arrival order. Later items belong to the next generation. A generation goes
//! from filling to released, draining and done, unless it is broken. Released generations are drained one after
//! another.
//!
//! The items of a generation occupy one *slot* of the ready keys, so a release only moves a pointer and touches no item
//! ([`QueueTxn::release`]). An item that is withdrawn before the release leaves a *hole* in the arrival numbers. An
//! item's ordinal is the number of earlier arrivals minus the holes among them ([`ordinal`]).
//!
//! | Key after the name | Value | Notes |
//! |---|---|---|
//! | `n` slot | [`Generation`] | From the first arrival until the generation is done |
//! | `m` slot | empty | Written by the release. Clients that wait for the release watch it |
//! | `y` slot, ID | the message ID | An item that its producer named |
//! | `e` ID | empty | An ID that `contains` waits for |
//! | `i` | the finalizer's content | Only if a finalizer is configured |
//! | `x` slot, block | a bitmap | The holes among 1,024 arrivals |

mod breaking;
pub(crate) mod control;
mod drain;
pub(crate) mod generation;
pub(crate) mod progress;
pub(super) mod rerun;
mod resend;
mod sweep;

use coracle_store::{ContentType, Millis, Revision, Timestamp, Value, View};
use minicbor::{Decode, Encode};

use super::Header;
use super::keys::QueueKeys;
use super::txn::QueueTxn;

/// Maximum number of items in one generation.
pub const MAX_ITEMS: u64 = 100_000;
/// Maximum number of IDs in `contains`.
pub const MAX_DECLARED_IDS: usize = 1_000;
/// Maximum number of IDs in `absent`, and of names in `signals`.
pub const MAX_CONDITION_NAMES: usize = 16;
/// Maximum size of a finalizer's value, in bytes.
pub const MAX_FINALIZER_BYTES: usize = 64 * 1024;
/// The number of arrivals covered by one bitmap of holes.
const BLOCK: u64 = 1024;

/// When a generation is released, and how it is delivered. Without a condition, only `open` or the deadline releases
/// it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct BarrierQueueConfig {
    /// If true, one condition is enough. Otherwise all must be met.
    #[n(0)]
    pub any: bool,
    /// Condition: the generation has at least this many items.
    #[n(1)]
    pub size: Option<u64>,
    /// Condition: the generation has items with all of these IDs.
    #[n(2)]
    pub contains: Vec<Box<str>>,
    /// Condition: the generation has no item with any of these IDs.
    #[n(3)]
    pub absent: Vec<Box<str>>,
    /// Condition: each of these signals was sent in this generation.
    #[n(4)]
    pub signals: Vec<Box<str>>,
    #[n(5)]
    pub deadline: Option<Deadline>,
    #[n(6)]
    pub delivery: DeliveryMode,
    /// Whether an item is delivered only after the previous one is settled.
    #[n(7)]
    pub strict: bool,
    #[n(8)]
    pub finalizer: Option<Finalizer>,
    /// What happens to the items of a broken generation.
    #[n(9)]
    pub on_break: OnBreak,
    /// If set, only the holder of this lock or the leader of this election may signal, open and break.
    #[n(10)]
    pub guard: Option<ControlGuard>,
}

/// A time limit for a generation, measured from its first item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Deadline {
    #[n(0)]
    pub after: Millis,
    /// If true, the deadline breaks the generation. Otherwise it releases the items that have arrived.
    #[n(1)]
    pub breaks: bool,
}

/// How the items of a released generation are delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DeliveryMode {
    /// Receivers get the items one message at a time.
    #[default]
    #[n(0)]
    Work,
    /// One receiver gets a single message that represents the whole generation.
    #[n(1)]
    Batch,
    /// Each producer gets its own item, with its ordinal.
    #[n(2)]
    Own,
    /// Any client can read all items, until the next generation is released.
    #[n(3)]
    Broadcast,
}

/// A message that is delivered after the last item of a generation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Finalizer {
    /// The message's value. If `None`, it is the generation's counts as JSON.
    #[n(0)]
    pub value: Option<Value>,
    #[n(1)]
    pub content_type: ContentType,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum OnBreak {
    /// The items move to the next generation. Those that named their generation are dead-lettered instead.
    #[default]
    #[n(0)]
    CarryOver,
    #[n(1)]
    DeadLetter,
    #[n(2)]
    Drop,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ControlGuard {
    #[n(0)]
    Lock(#[n(0)] Box<str>),
    #[n(1)]
    Election(#[n(0)] Box<str>),
}

/// A control operation on the generation that is filling.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Control {
    #[n(0)]
    pub queue: Box<str>,
    /// The fencing token of the guard, if the queue has one.
    #[n(1)]
    pub token: Option<Revision>,
    #[n(2)]
    pub act: ControlAction,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ControlAction {
    #[n(0)]
    Signal(#[n(0)] Box<str>),
    /// Releases the generation now, regardless of the conditions. Does nothing if it has no items.
    #[n(1)]
    Open,
    /// Breaks the generation with a reason. The second field overrides the configured `on_break`.
    #[n(2)]
    Break(#[n(0)] Box<str>, #[n(1)] Option<OnBreak>),
}

/// The state of a generation, stored from its first arrival or signal until it is done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Generation {
    /// The generation's number, starting at 1.
    #[n(0)]
    pub number: u64,
    #[n(1)]
    pub stage: GenerationStage,
    /// The number of items that have arrived, including those that were later withdrawn.
    #[n(2)]
    pub arrivals: u64,
    /// The number of items that are present and not settled.
    #[n(3)]
    pub live: u64,
    /// The number of IDs in `contains` that have not arrived.
    #[n(4)]
    pub missing: u64,
    /// The signals that have been sent.
    #[n(5)]
    pub signals: Vec<Box<str>>,
    /// When the first item arrived.
    #[n(6)]
    pub since: Option<Timestamp>,
    /// When the deadline timer fires.
    #[n(7)]
    pub deadline: Option<Timestamp>,
    /// Set once the generation is released.
    #[n(8)]
    pub released: Option<GenerationRelease>,
    #[n(9)]
    pub acked: u64,
    #[n(10)]
    pub dead: u64,
    /// The number of items that were deleted, expired or lost with their producer after the release.
    #[n(11)]
    pub dropped: u64,
    /// Whether the finalizer has been sent and is not yet settled.
    #[n(12)]
    pub finalizing: bool,
    /// If the previous generation was broken and carried over into this one, the reason.
    #[n(13)]
    pub broken: Option<Box<str>>,
    /// Set once a send has named this generation. Its item IDs are then remembered after the items are settled.
    #[n(14)]
    pub remembers_items: Option<bool>,
    /// Set if the generation consists of [redriven items](rerun).
    #[n(15)]
    pub is_rerun: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub enum GenerationStage {
    #[default]
    #[n(0)]
    Filling,
    #[n(1)]
    Released,
    /// The items are being removed, one batch per entry.
    #[n(2)]
    Sweeping(#[n(0)] SweepReason),
}

/// How the items that a sweep removes are accounted for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SweepReason {
    /// They were acknowledged as a batch.
    #[n(0)]
    Acked,
    /// They are dead-lettered with this reason.
    #[n(1)]
    Dead(#[n(0)] Box<str>),
    #[n(2)]
    Dropped,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GenerationRelease {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub at: Timestamp,
    /// The number of items at the release. All ordinals are less than this.
    #[n(2)]
    pub size: u64,
    /// What caused the release: `condition`, `open` or `deadline`.
    #[n(3)]
    pub cause: Box<str>,
}

/// How an item ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ItemOutcome {
    Acked,
    Dead,
    Dropped,
}

impl BarrierQueueConfig {
    /// Returns the part that is stored in the configuration key. `contains` and `finalizer` have their own keys.
    pub(super) fn without_large_fields(&self) -> Self {
        Self { contains: Vec::new(), finalizer: None, ..self.clone() }
    }
}

/// Returns an item's ordinal: the number of earlier arrivals minus the holes. Costs one lookup per 1,024 arrivals.
pub(super) fn ordinal(view: View<'_>, keys: &QueueKeys, slot: u64, arrival: u64) -> u64 {
    let block = arrival / BLOCK;
    let bit = arrival % BLOCK;
    let mut holes = 0;
    for (key, record) in view.with_prefix(keys.all_holes(slot)) {
        let bytes = key.as_bytes();
        let number = bytes.last_chunk().map_or(u64::MAX, |number| u64::from_be_bytes(*number));
        if number > block {
            break;
        }
        let upto = if number < block { BLOCK } else { bit };
        holes += ones(&record.value, upto);
    }
    arrival - holes
}

/// Counts the set bits below the index `upto`.
fn ones(bits: &[u8], upto: u64) -> u64 {
    let upto = usize::try_from(upto).unwrap_or(0);
    let whole: u32 = bits[..upto / 8].iter().map(|byte| byte.count_ones()).sum();
    let rest = bits.get(upto / 8).map_or(0, |byte| (byte & ((1u8 << (upto % 8)) - 1)).count_ones());
    u64::from(whole + rest)
}

impl QueueTxn<'_, '_> {
    /// Records that the item with this arrival number was withdrawn before the release.
    pub fn add_hole(&mut self, slot: u64, arrival: u64) {
        let key = self.keys.holes(slot, arrival / BLOCK);
        let bytes = usize::try_from(BLOCK / 8).unwrap_or(0);
        let mut bits = self.txn.get(&key).map_or_else(|| vec![0; bytes], |record| record.value.to_vec());
        let bit = usize::try_from(arrival % BLOCK).unwrap_or(0);
        bits[bit / 8] |= 1 << (bit % 8);
        self.put(key, bits.into());
    }

    /// Deletes the holes of a slot.
    pub fn clear_holes(&mut self, slot: u64) {
        let view = self.txn.view();
        let keys: Vec<_> = view.with_prefix(self.keys.all_holes(slot)).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.delete(&key);
        }
    }
}

/// Returns a generation's counts as headers and as JSON, for its finalizer or batch message.
pub(super) fn counts(generation: &Generation) -> ([Header; 5], String) {
    let size = generation.released.as_ref().map_or(0, |released| released.size);
    let numbers = [
        ("generation", generation.number),
        ("size", size),
        ("acked", generation.acked),
        ("dead", generation.dead),
        ("dropped", generation.dropped),
    ];
    let json: Vec<String> = numbers.iter().map(|(name, number)| format!("\"{name}\":{number}")).collect();
    let header = |(name, number): (&str, u64)| Header { name: name.into(), value: number.to_string().into() };
    (numbers.map(header), format!("{{{}}}", json.join(",")))
}
