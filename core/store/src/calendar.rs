//! Converts between log time and calendar time (`docs/internals/design/time.md`).
//!
//! Log time measures durations, and never goes back. Calendar time is what the members' clocks show. They are equal
//! until most of those clocks are set, which the leader records as a correction.

use minicbor::{Decode, Encode};

use crate::ids::Timestamp;

/// The number of corrections that are kept. Older log times are converted without any.
const CORRECTIONS: usize = 64;

/// The corrections of the clocks, oldest first: from which log time, and by how many milliseconds the clocks are ahead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Calendar(#[n(0)] Vec<(Timestamp, i64)>);

impl Calendar {
    /// Returns whether the clocks were ever corrected.
    #[must_use]
    pub fn is_corrected(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns by how many milliseconds calendar time is now ahead of log time.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.0.last().map_or(0, |(_, offset)| *offset)
    }

    /// Returns what the clocks showed, or will show, at a log time.
    #[must_use]
    pub fn time_at(&self, log_time: Timestamp) -> Timestamp {
        let offset = self.0.iter().rfind(|(since, _)| *since <= log_time).map_or(0, |(_, offset)| *offset);
        Timestamp(log_time.0.saturating_add_signed(offset))
    }

    /// Returns the last log time at which the clocks showed `time` or less.
    #[must_use]
    pub fn log_time_at(&self, time: Timestamp) -> Timestamp {
        let mut last = u64::MAX;
        for (since, offset) in self.0.iter().rev() {
            let found = time.0.saturating_sub_signed(*offset).min(last);
            if found >= since.0 {
                return Timestamp(found);
            }
            last = since.0 - 1;
        }
        Timestamp(time.0.min(last))
    }

    pub(crate) fn correct(&mut self, now: Timestamp, offset: i64) {
        if self.0.len() == CORRECTIONS {
            self.0.remove(0);
        }
        self.0.push((now, offset));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_changes_only_later_times() {
        let calendar = Calendar(vec![(Timestamp(100), 50), (Timestamp(200), -30)]);
        let shown = [99, 100, 199, 200].map(|at| calendar.time_at(Timestamp(at)).0);
        assert_eq!(shown, [99, 150, 249, 170]);
        for time in (0..300).map(Timestamp) {
            let expected = (0..400).map(Timestamp).rfind(|at| calendar.time_at(*at) <= time);
            assert_eq!(Some(calendar.log_time_at(time)), expected, "{time:?}");
        }
    }
}
