//! Computes the due times of a timing.

use coracle_recipes::schedule::{State, Timing, UPCOMING};
use coracle_store::{Millis, Timestamp};
use croner::{Cron, JobType};
use jiff::tz::TimeZone;

use super::cron;

pub(super) enum Timetable {
    Cron(Box<Cron>, TimeZone),
    Every(Millis),
    At(Timestamp),
}

impl Timetable {
    /// # Errors
    /// A message for the user if the cron expression or its zone is invalid.
    pub fn new(timing: &Timing) -> Result<Self, String> {
        Ok(match timing {
            Timing::Cron { expression, zone } => {
                Self::Cron(cron::parse(expression)?.into(), cron::zone(zone)?)
            }
            Timing::Every(interval) => Self::Every(*interval),
            Timing::At(time) => Self::At(*time),
        })
    }

    /// Returns the next times of a schedule that starts at `now`. A single time may be up to `grace` in the past.
    pub fn first_times(&self, now: Timestamp, grace: Millis) -> Vec<Timestamp> {
        let start = if let Self::At(_) = self { Timestamp(now.0.saturating_sub(grace.0)) } else { now };
        self.after(start).take(UPCOMING).collect()
    }

    /// Returns all times after `time`, in order.
    pub fn after(&self, mut time: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::from_fn(move || {
            time = self.next(time).filter(|next| *next > time)?;
            Some(time)
        })
    }

    /// Like [`Self::after`], without the times that fired before the clocks were set back.
    pub fn unfired_after(&self, mut time: Timestamp, state: &State) -> impl Iterator<Item = Timestamp> {
        std::iter::from_fn(move || {
            loop {
                time = self.after(time).next()?;
                match state.fired_until(time) {
                    Some(end) => time = end,
                    None => return Some(time),
                }
            }
        })
    }

    fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Cron(cron, zone) => {
                let start = jiff::Timestamp::from_second(i64::try_from(after.0 / 1000).ok()?).ok()?;
                next_occurrence(cron, zone, start)?.as_millisecond().try_into().ok().map(Timestamp)
            }
            Self::Every(Millis(interval)) => {
                (after.0.checked_div(*interval)? + 1).checked_mul(*interval).map(Timestamp)
            }
            Self::At(time) => Some(*time),
        }
    }
}

/// A fixed time that a clock change skips is due at that change. croner omits it if the clocks jump to another day.
fn next_occurrence(cron: &Cron, zone: &TimeZone, start: jiff::Timestamp) -> Option<jiff::Timestamp> {
    let next_in = |zone: TimeZone, start: jiff::Timestamp, is_inclusive| {
        cron.find_next_occurrence(&start.to_zoned_datetime(zone), is_inclusive).ok().map(|it| it.timestamp())
    };
    let next = next_in(zone.clone(), start, false);
    if cron.determine_job_type() != JobType::FixedTime {
        return next;
    }
    let mut offset = zone.to_offset(start);
    for change in zone.following(start).take_while(|it| next.is_none_or(|next| it.timestamp() < next)) {
        let at = change.timestamp();
        let before = std::mem::replace(&mut offset, change.offset());
        let Some(unchanged) = next_in(before.to_time_zone(), at, true) else { break };
        if unchanged.as_second() - at.as_second() < i64::from(offset.seconds() - before.seconds()) {
            return Some(at);
        }
    }
    next
}

#[cfg(test)]
mod tests;
