//! ④ Log time: the stamps of entries, and how they follow the clocks of the members. No other part reads a wall clock.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use coracle_store::Timestamp;
use tokio::time::Instant;

use crate::world::uptime;

/// Log time moves towards the wall clocks by so much of the time that goes by.
const GENTLY: i64 = 10;
/// A machine that slept for less is not noticed, and need not be.
const NAP: i64 = 1000;

/// What this node stamps log entries with while it leads.
///
/// Log time passes at the pace of the time that goes by, from the newest entry on that the node has seen; the wall clocks
/// only say where it should be, and only as many of them as are a majority. A leader takes over what they say when it
/// begins to lead: everybody may have been off for days. From then on they cannot have gone further than the time
/// itself, whatever they say: log time follows them a tenth faster than it passes, and never goes back.
///
/// So neither a leap of a clock nor a leader whose clock is hours off makes anything happen early or late that waits
/// for log time (delays, visibility, retention).
pub struct LogClock {
    started: Instant,
    /// Log time less the time since the start, in milliseconds.
    offset: AtomicI64,
    /// Time since the start that `Instant` does not know of, because the machine slept.
    asleep: AtomicI64,
    /// Uptime of the machine at the start, time asleep included.
    booted: Option<i64>,
    /// Nobody has said yet what time it is when this node leads.
    fresh: AtomicBool,
    followed: AtomicI64,
}

impl LogClock {
    /// A clock of a node whose state is as of `now`.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            started: Instant::now(),
            offset: AtomicI64::new(signed(now)),
            asleep: AtomicI64::new(0),
            booted: uptime(),
            fresh: AtomicBool::new(true),
            followed: AtomicI64::new(0),
        }
    }

    /// An entry with this stamp was applied.
    pub fn saw(&self, stamp: Timestamp) {
        self.saw_at(stamp, self.elapsed());
    }

    fn saw_at(&self, stamp: Timestamp, elapsed: i64) {
        self.offset.fetch_max(signed(stamp).saturating_sub(elapsed), Ordering::Relaxed);
    }

    /// The stamp of an entry proposed now. Never goes back.
    #[must_use]
    pub fn stamp(&self) -> Timestamp {
        self.at(self.elapsed())
    }

    fn at(&self, elapsed: i64) -> Timestamp {
        let now = self.offset.load(Ordering::Relaxed).saturating_add(elapsed);
        Timestamp(u64::try_from(now).unwrap_or(0))
    }

    /// This node begins to lead: what is followed next is taken over at once.
    pub fn begin(&self) {
        self.fresh.store(true, Ordering::Relaxed);
    }

    /// A majority of the wall clocks has got as far as this many milliseconds after log time. For one task at a time.
    pub fn follow(&self, ahead: i64) {
        self.follow_at(ahead, self.elapsed());
    }

    fn follow_at(&self, ahead: i64, elapsed: i64) {
        let passed = elapsed - self.followed.swap(elapsed, Ordering::Relaxed);
        let most = if self.fresh.swap(false, Ordering::Relaxed) { i64::MAX } else { passed / GENTLY };
        self.offset.fetch_add(ahead.clamp(0, most), Ordering::Relaxed);
    }

    /// How far a wall clock that shows this now is ahead of log time, in milliseconds.
    #[must_use]
    pub fn ahead(&self, wall: Timestamp) -> i64 {
        self.ahead_at(wall, self.elapsed())
    }

    fn ahead_at(&self, wall: Timestamp, elapsed: i64) -> i64 {
        signed(wall).saturating_sub(signed(self.at(elapsed)))
    }

    /// Has the machine slept? That time went by, too.
    pub fn wake(&self) {
        if let (Some(booted), Some(up)) = (self.booted, uptime()) {
            let slept = up - booted - self.awake();
            if slept > self.asleep.load(Ordering::Relaxed) + NAP {
                self.asleep.store(slept, Ordering::Relaxed);
            }
        }
    }

    fn elapsed(&self) -> i64 {
        self.awake() + self.asleep.load(Ordering::Relaxed)
    }

    fn awake(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

/// What a majority of the clocks has reached: half of them and one are there or further.
#[must_use]
pub fn reached_by_majority(mut clocks: Vec<i64>) -> Option<i64> {
    clocks.sort_unstable_by(|one, other| other.cmp(one));
    clocks.get(clocks.len() / 2).copied()
}

fn signed(time: Timestamp) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1000;
    const HOUR: i64 = 3600 * SECOND;
    const DAY: i64 = 24 * HOUR;

    fn time(millis: i64) -> Timestamp {
        Timestamp(millis.unsigned_abs())
    }

    /// A leader of a cluster that began at `now`, and what its clocks said then.
    fn leads_at(now: i64) -> LogClock {
        let clock = LogClock::new(time(now));
        clock.follow_at(0, 0);
        clock
    }

    #[test]
    fn a_leader_that_was_off_for_days_begins_where_the_clocks_are() {
        let clock = LogClock::new(time(10 * DAY));
        clock.follow_at(3 * DAY, 0);
        assert_eq!(clock.at(SECOND), time(13 * DAY + SECOND));
        clock.begin();
        clock.follow_at(HOUR, 2 * SECOND);
        assert_eq!(clock.at(2 * SECOND), time(13 * DAY + HOUR + 2 * SECOND), "so does each later one");
    }

    /// All queues were emptied by the retention of a week.
    #[test]
    fn a_clock_that_leaps_for_seconds_takes_log_time_nowhere() {
        let clock = leads_at(10 * DAY);
        for second in 1..=3 {
            clock.follow_at(15 * DAY, second * SECOND);
        }
        assert_eq!(clock.at(3 * SECOND), time(10 * DAY + 3 * SECOND + 300));
        clock.follow_at(-300, 4 * SECOND);
        assert_eq!(clock.at(4 * SECOND), time(10 * DAY + 4 * SECOND + 300), "and it does not go back");
    }

    #[test]
    fn a_correction_is_followed_a_tenth_faster_than_time_passes() {
        let clock = leads_at(10 * DAY);
        let right = |elapsed| 10 * DAY + 2 * SECOND + elapsed;
        for second in 1..=30 {
            let (elapsed, before) = (second * SECOND, clock.at((second - 1) * SECOND));
            clock.follow_at(clock.ahead_at(time(right(elapsed)), elapsed), elapsed);
            let step = clock.at(elapsed).0 - before.0;
            assert!((1000..=1100).contains(&step), "{step}");
        }
        assert_eq!(clock.at(30 * SECOND), time(right(30 * SECOND)));
    }

    #[test]
    fn clocks_that_are_behind_do_not_stop_log_time() {
        let clock = leads_at(10 * HOUR);
        clock.follow_at(-2 * HOUR, SECOND);
        assert_eq!(clock.at(SECOND), time(10 * HOUR + SECOND));
        clock.saw_at(time(11 * HOUR), 2 * SECOND);
        assert_eq!(clock.at(3 * SECOND), time(11 * HOUR + SECOND));
    }

    #[test]
    fn one_clock_of_two_or_three_moves_nothing() {
        for (clocks, reached) in [
            (vec![], None),
            (vec![7], Some(7)),
            (vec![0, DAY], Some(0)),
            (vec![DAY, 0, 3], Some(3)),
            (vec![-DAY, 0, 3], Some(0)),
            (vec![DAY, DAY, 1, 0], Some(1)),
            (vec![DAY, DAY, 2, 1, 0], Some(2)),
        ] {
            assert_eq!(reached_by_majority(clocks), reached);
        }
    }
}
