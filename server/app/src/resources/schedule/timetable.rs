//! Computes the due times of a timing.

use coracle_recipes::schedule::{State, Timing, UPCOMING};
use coracle_store::{Millis, Timestamp};
use croner::Cron;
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
                let next = cron.find_next_occurrence(&start.to_zoned_datetime(zone.clone()), false).ok()?;
                next.timestamp().as_millisecond().try_into().ok().map(Timestamp)
            }
            Self::Every(Millis(interval)) => {
                (after.0.checked_div(*interval)? + 1).checked_mul(*interval).map(Timestamp)
            }
            Self::At(time) => Some(*time),
        }
    }
}

#[cfg(test)]
mod tests;
