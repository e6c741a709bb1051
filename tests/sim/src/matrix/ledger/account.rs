//! What the ledger knows about one message, and how a value carries its label.

use coracle_recipes::queue::MessageId;
use coracle_store::{Revision, Value};

/// The number that identifies a message in a cell.
pub type Label = u64;

/// A value starts with its label and its length.
const HEADER_BYTES: usize = 16;
/// The reply that is stored for a retry omits values of this size, and keeps shorter ones.
const MIN_BYTES: usize = 100;

/// What a producer has said about a message.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    /// The dedup ID, or the ID of a barrier queue's item.
    pub id: Option<Box<str>>,
    pub generation: Option<u64>,
    pub group: Option<Box<str>>,
}

/// Where a message was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub revision: Revision,
    /// The seq in a topic, or the index in a send.
    pub seq: u64,
}

/// A message, or an item of a batch, as its consumer sees it.
#[derive(Debug, Clone)]
pub struct Part {
    pub label: Label,
    pub is_whole: bool,
    pub generation: Option<u64>,
    pub group: Option<Box<str>>,
    /// The ID in the queue, if the message was forwarded.
    pub arrival: Option<MessageId>,
}

#[derive(Debug)]
pub(super) struct Account {
    pub offer: Offer,
    /// `None` while the response is outstanding.
    pub position: Option<Position>,
    /// How often the message must end. It is 0 if an operator has removed it, and grows with a seek.
    pub owed: u64,
    /// How often it may end.
    pub allowed: u64,
    pub handled: u64,
    pub dead: u64,
    pub is_delivered: bool,
    /// Whether a gap is enough of a report, because `lost` does not count how the message may end.
    pub may_end_in_gap: bool,
    /// The ID with which a forwarded message was first seen.
    pub arrival: Option<MessageId>,
}

impl Account {
    pub fn new(offer: Offer) -> Self {
        Self {
            offer,
            position: None,
            owed: 1,
            allowed: 1,
            handled: 0,
            dead: 0,
            is_delivered: false,
            may_end_in_gap: false,
            arrival: None,
        }
    }

    /// How often the message has been handled or dead-lettered.
    pub fn ended(&self) -> u64 {
        self.handled + self.dead
    }
}

impl Part {
    pub fn of(value: &[u8]) -> Self {
        let (words, _) = value.as_chunks::<8>();
        let word = |index: usize| words.get(index).map_or(0, |bytes| u64::from_be_bytes(*bytes));
        let is_whole = word(1) == value.len() as u64;
        Self { label: word(0), is_whole, generation: None, group: None, arrival: None }
    }
}

pub(super) fn value_of(label: Label, size: usize) -> Value {
    let size = size.max(MIN_BYTES);
    let mut value = vec![0; size];
    value[..8].copy_from_slice(&label.to_be_bytes());
    value[8..HEADER_BYTES].copy_from_slice(&(size as u64).to_be_bytes());
    value.into()
}
