//! Defines epochs, the periods between two restores of a state (`docs/internals/design/membership.md`).
//!
//! An epoch is identified by the second in which it began, and its revisions start at a number that grows with that
//! second. So its revisions, fencing tokens and values derived from them exceed all that any cluster issued earlier. That
//! includes a cluster that kept running after the snapshot, or was restored from the same snapshot. A number's value
//! alone shows whether it belongs to an earlier epoch.
//!
//! An epoch has *short* numbers, of at most 14 digits, or *long* ones, of 16. The state records which epochs are short.

use minicbor::{Decode, Encode};

use crate::ids::{Revision, SessionId};
use crate::store::State;

/// Long numbers reserved per second, which is more than a cluster can use.
const REVISIONS_PER_SECOND: u64 = 1_000_000;
/// Short numbers reserved per second, which is more than a cluster uses on average.
const SHORT_REVISIONS_PER_SECOND: u64 = 100_000;
/// The second from which short numbers count, in November 2023. They have at most 14 digits until the year 2055.
const SHORT_SINCE: u64 = 1_700_000_000;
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

    /// Returns the first epoch whose long numbers start above `number`.
    #[must_use]
    pub fn above(number: Revision) -> Self {
        Self(number.0 / REVISIONS_PER_SECOND + 1)
    }

    /// Returns the revision at which the epoch starts if it has long numbers.
    #[must_use]
    pub fn long_start(self) -> Revision {
        Revision(self.0 * REVISIONS_PER_SECOND)
    }

    /// Returns the revision at which the epoch starts if it has short numbers.
    #[must_use]
    pub fn short_start(self) -> Revision {
        Revision(self.0.saturating_sub(SHORT_SINCE) * SHORT_REVISIONS_PER_SECOND)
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

impl State {
    /// Returns the revision at which the current epoch, or an earlier epoch of this state, started.
    pub(crate) fn start_of(&self, epoch: Epoch) -> Revision {
        let is_short = self.lineage.short_epochs.iter().flatten().any(|short| *short == epoch);
        if is_short { epoch.short_start() } else { epoch.long_start() }
    }

    /// Returns whether a revision or fencing token was issued before `epoch`. 0 is never issued.
    pub(crate) fn predates(&self, number: Revision, epoch: Epoch) -> bool {
        Revision(0) < number && number < self.start_of(epoch)
    }

    /// If a restore lost `revision`, returns the last revision that it kept and the epoch that it began.
    pub(crate) fn restore_that_lost(&self, revision: Revision) -> Option<(Revision, Epoch)> {
        self.restores
            .iter()
            .copied()
            .find(|(kept, epoch)| *kept < revision && self.predates(revision, *epoch))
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
        let long = Epoch(1_800_000_000);
        let short = Epoch(1_790_000_000);
        let mut state = State::default();
        state.lineage.short_epochs = Some(vec![short]);
        for (epoch, start) in [(long, 1_800_000_000_000_000), (short, 9_000_000_000_000)] {
            let predates = |number| state.predates(Revision(number), epoch);
            assert_eq!([0, 1, start - 1, start].map(predates), [false, true, true, false]);
        }
        assert!(!state.predates(Revision(1), Epoch::FIRST));
        assert_eq!(Epoch::above(long.long_start()), Epoch(long.0 + 1));
        assert!(Epoch(Epoch::LAST.0 + 1).long_start().0 <= 1 << 53);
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
