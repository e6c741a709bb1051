//! Remembers which due times have fired, so that none fires again after the clocks were set back.

use coracle_store::{InjectedBug, Timestamp};

use super::{Run, RunState, State};

/// The number of ranges that are kept. Beyond it, two are merged, and the times between them count as fired.
const RANGES: usize = 6;

impl State {
    /// If `time` is within a range of times that have fired, returns the end of that range.
    #[must_use]
    pub fn fired_until(&self, time: Timestamp) -> Option<Timestamp> {
        let Some(ranges) = &self.fired else { return Some(self.passed).filter(|end| time <= *end) };
        let within = ranges.iter().filter(|(first, last)| (*first..=*last).contains(&time));
        within.map(|(_, last)| *last).max().filter(|_| !InjectedBug::FiredTimesForgotten.is_on())
    }

    /// Returns whether a due time has not fired and is not going to, because the schedule waits for a later one.
    #[must_use]
    pub fn would_omit(&self, time: Timestamp) -> bool {
        !self.paused
            && self.upcoming.first().is_none_or(|next| time < *next)
            && self.fired_until(time).is_none()
    }

    /// Adds the time of a run, unless it was missed. Call it before `passed` moves on.
    pub(super) fn remember(&mut self, run: &Run) {
        let ranges = self.fired.get_or_insert_with(|| vec![(Timestamp(0), self.passed)]);
        if run.state == RunState::Missed {
            return;
        }
        let continues = self.timing_starts < self.passed && self.passed < run.time;
        if let Some((_, last)) = ranges.iter_mut().find(|(_, last)| continues && *last == self.passed) {
            *last = run.time;
            return;
        }
        let position = ranges.partition_point(|(first, _)| *first < run.time);
        ranges.insert(position, (run.time, run.time));
        if ranges.len() > RANGES {
            // The gaps next to this time are the ones that the clocks can still reach.
            let merged = if position > 2 { 0 } else { RANGES - 1 };
            let (_, last) = ranges.remove(merged + 1);
            ranges[merged].1 = ranges[merged].1.max(last);
        }
    }
}
