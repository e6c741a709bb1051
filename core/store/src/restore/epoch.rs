//! Defines epochs, the periods between two restores of a state (ADR 0024).
//!
//! An epoch is identified by the second in which it began, and its revisions start at a million times that. So its
//! revisions, fencing tokens and values derived from them exceed all that any cluster issued earlier. That includes a
//! cluster that kept running after the snapshot, or was restored from the same snapshot. A number's value alone shows
//! whether it belongs to an earlier epoch.

use minicbor::{Decode, Encode};

use crate::ids::{Revision, SessionId};

/// Revisions reserved per second, which is more than a cluster can use.
const REVISIONS_PER_SECOND: u64 = 1_000_000;
/// The number of random bits in a session ID. The remaining bits identify the epoch.
const RANDOM_BITS: u32 = 48;
const EPOCH_TAGS: u64 = (1 << (63 - RANDOM_BITS)) - 1;

/// The time of the last restore, in seconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct Epoch(#[n(0)] pub u64);

impl Epoch {
    /// The epoch of a state that was never restored.
    pub const FIRST: Self = Self(0);
    /// The last epoch whose revisions every JSON parser represents exactly (below 2^53). It is in the year 2255.
    pub const LAST: Self = Self((1 << 53) / REVISIONS_PER_SECOND - 1);

    /// Returns the first epoch that starts above `number`.
    #[must_use]
    pub fn above(number: Revision) -> Self {
        Self(number.0 / REVISIONS_PER_SECOND + 1)
    }

    /// Returns the revision at which the epoch starts.
    #[must_use]
    pub fn start(self) -> Revision {
        Revision(self.0 * REVISIONS_PER_SECOND)
    }

    /// Returns whether a revision or fencing token was issued before this epoch. 0 is never issued.
    #[must_use]
    pub fn starts_after(self, number: Revision) -> bool {
        Revision(0) < number && number < self.start()
    }

    /// Builds a session ID for this epoch from random bits.
    #[must_use]
    pub fn session_id(self, random: u64) -> SessionId {
        match self {
            Self::FIRST => SessionId((random >> 1).max(1)),
            _ => SessionId(self.tag() << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS)),
        }
    }

    /// Returns whether [`Self::session_id`] could have produced this ID. One other epoch in 32,767 passes this test
    /// too.
    pub(crate) fn may_have_issued(self, session: SessionId) -> bool {
        self == Self::FIRST || session.0 >> RANDOM_BITS == self.tag()
    }

    fn tag(self) -> u64 {
        self.0 % EPOCH_TAGS + 1
    }
}

impl std::fmt::Display for Epoch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_of_earlier_epochs_are_recognized() {
        let epoch = Epoch(1_800_000_000);
        let follows = |number| epoch.starts_after(Revision(number));
        assert_eq!([0, 1, epoch.start().0 - 1, epoch.start().0].map(follows), [false, true, true, false]);
        assert!(!Epoch::FIRST.starts_after(Revision(1)));
        assert_eq!(Epoch::above(epoch.start()), Epoch(epoch.0 + 1));
        assert!(Epoch(Epoch::LAST.0 + 1).start().0 <= 1 << 53);
    }

    #[test]
    fn session_ids_are_valid_and_identify_their_epoch() {
        for epoch in [Epoch::FIRST, Epoch(EPOCH_TAGS - 1), Epoch(EPOCH_TAGS), Epoch::LAST] {
            for id in [0, 1, u64::MAX].map(|random| epoch.session_id(random)) {
                assert_eq!(id.to_string().parse(), Ok(id));
                assert!(epoch.may_have_issued(id));
                assert!(epoch == Epoch::FIRST || !Epoch(epoch.0 + 1).may_have_issued(id));
            }
        }
    }
}
