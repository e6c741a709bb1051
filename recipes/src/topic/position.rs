//! The positions of publishes and messages in the order over all topics.

use coracle_store::{Key, Revision};
use minicbor::{Decode, Encode};

use super::subject;

/// The position of a publish in the order over all topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PublishId {
    pub revision: Revision,
    /// The number of the publish within its revision.
    pub number: u64,
}

/// The position of a message in the order over all topics. Within one topic, `seq` alone determines the order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct MessagePosition {
    #[n(0)]
    pub revision: Revision,
    /// The number of the publish within its revision.
    #[n(1)]
    pub number: u64,
    #[n(2)]
    pub seq: u64,
}

impl MessagePosition {
    /// Returns the position after all messages that were published at `revision`.
    #[must_use]
    pub fn after(revision: Revision) -> Self {
        Self { revision, number: u64::MAX, seq: u64::MAX }
    }

    /// Returns the position after the message `seq` of a single topic.
    #[must_use]
    pub fn after_seq(seq: u64) -> Self {
        Self { seq, ..Self::default() }
    }

    /// Returns the last position before that of a message.
    pub(super) fn just_before(self) -> Self {
        Self { seq: self.seq - 1, ..self }
    }

    /// Returns the number by which a reader of `subject` knows this position: a seq, or for a pattern a revision.
    pub(super) fn number_in(self, subject: &str) -> u64 {
        if subject::is_pattern(subject) { self.revision.0 } else { self.seq }
    }

    /// Returns the gap that tells a reader of `subject` about the loss of the message at this position.
    #[must_use]
    pub fn as_gap_in(self, subject: &str) -> (u64, u64) {
        let number = self.number_in(subject);
        (number.saturating_sub(1), number)
    }

    pub(super) fn publish_id(self) -> PublishId {
        PublishId { revision: self.revision, number: self.number }
    }

    pub(super) fn bytes(self) -> Vec<u8> {
        [self.revision.0, self.number, self.seq].iter().flat_map(|n| n.to_be_bytes()).collect()
    }

    /// Decodes the position at the end of a key.
    pub(super) fn from_key(key: &Key) -> Self {
        let bytes: &[u8; 24] = key.as_bytes().last_chunk().expect("the key must end with a position");
        let (numbers, _) = bytes.as_chunks::<8>();
        let number = |i: usize| u64::from_be_bytes(numbers[i]);
        Self { revision: Revision(number(0)), number: number(1), seq: number(2) }
    }
}
