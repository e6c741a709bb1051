//! The ledger of the matrix. It knows only what clients see: responses, listings, `dropped`, `lost` and gaps.
//!
//! Each message has a unique label in its value. Each consumer, which is a queue or a plain subscription, has a [`Book`]
//! with an account for every message that was sent to it. The first violation ends the cell.

mod account;
mod book;
mod closing;

use std::collections::BTreeMap;

use coracle_store::{Revision, Timestamp, Value};

pub use account::{Label, Offer, Part, Position};
pub use book::Book;

use crate::trace;
use crate::verdict::Violation;

/// What the ledger checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// An accepted message is handled, dead-lettered, canceled, or reported as lost.
    Accounted,
    /// If no limit was set, `lost` and `dropped` stay 0.
    Kept,
    /// A message is delivered only if it was accepted, and ends once, unless a seek repeats it.
    Once,
    /// A value or a batch is delivered in full.
    Whole,
    /// A gap or a count of removed messages reports only messages that are really missing.
    TrueLoss,
    /// An item that names its generation counts in no other.
    Generation,
    /// A group is delivered in order, and forwarded messages arrive in order.
    Order,
    /// No more messages run after a cancellation than it reports as remaining.
    Remaining,
    /// A send is a duplicate only of a message that does its work.
    Duplicate,
    /// No write treats a key as alive after its deadline.
    Deadline,
    /// A strict leave fails if another party has failed.
    StrictLeave,
    /// A waiting receiver keeps its position, and gets a message that is available.
    Waiting,
    /// Retention waits only for messages that have yet to be forwarded.
    Retention,
    /// Forwarding stays within the byte limit of the role that set it up.
    Limit,
    /// Another object's backlog causes no rejection.
    Isolation,
    /// The script and the disturbance did what the cell says.
    Script,
}

impl Rule {
    pub fn name(self) -> &'static str {
        match self {
            Self::Accounted => "accounted",
            Self::Kept => "kept",
            Self::Once => "once",
            Self::Whole => "whole",
            Self::TrueLoss => "true loss",
            Self::Generation => "generation",
            Self::Order => "order",
            Self::Remaining => "remaining",
            Self::Duplicate => "duplicate",
            Self::Deadline => "deadline",
            Self::StrictLeave => "strict leave",
            Self::Waiting => "waiting",
            Self::Retention => "retention",
            Self::Limit => "limit",
            Self::Isolation => "isolation",
            Self::Script => "script",
        }
    }

    /// Ends the cell with a violation of this rule, unless the condition holds.
    pub fn require(self, holds: bool, describe: impl FnOnce() -> String) {
        if !holds {
            trace::report_violation(Violation::new(self.name(), "", describe()));
        }
    }
}

/// A successful write of a key with a deadline.
#[derive(Debug)]
pub struct KeyWrite {
    /// The log time of the write.
    pub at: Timestamp,
    pub deadline: Timestamp,
    /// Whether the write required the key to exist.
    pub needs_key: bool,
}

#[derive(Default)]
pub struct MessageLedger {
    labels: Label,
    books: BTreeMap<&'static str, Book>,
    keys: BTreeMap<u8, BTreeMap<Revision, KeyWrite>>,
    has_failed_party: bool,
}

impl MessageLedger {
    /// Returns a new label, and a value of at least `size` bytes that carries it.
    pub fn new_message(&mut self, size: usize) -> (Label, Value) {
        self.labels += 1;
        (self.labels, account::value_of(self.labels, size))
    }

    pub fn book(&mut self, consumer: &'static str) -> &mut Book {
        self.books.entry(consumer).or_default()
    }

    pub fn record_write(&mut self, key: u8, revision: Revision, write: KeyWrite) {
        self.keys.entry(key).or_default().insert(revision, write);
    }

    /// The deadline that the latest write gave a key.
    pub fn deadline_of(&self, key: u8) -> Option<Timestamp> {
        Some(self.keys.get(&key)?.last_key_value()?.1.deadline)
    }

    pub fn record_failed_party(&mut self) {
        self.has_failed_party = true;
    }

    /// Records that a strict leave has reported that all parties finished.
    pub fn record_strict_leave(&self) {
        Rule::StrictLeave.require(!self.has_failed_party, || "it succeeded although a party failed".into());
    }

    /// Performs the checks that need the whole history. All consumers must have been drained.
    pub fn close(&self) {
        for (consumer, book) in &self.books {
            book.close(consumer);
        }

        for (key, writes) in &self.keys {
            for (earlier, write) in writes.values().zip(writes.values().skip(1)) {
                let is_valid = !write.needs_key || write.at <= earlier.deadline;
                Rule::Deadline.require(is_valid, || format!("key {key} was revived: {earlier:?}, {write:?}"));
            }
        }
    }
}
