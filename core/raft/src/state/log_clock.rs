//! Log time: the timestamps of log entries, and how they track the members' wall clocks. The state machine sees no
//! other clock.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use coracle_store::Timestamp;
use tokio::time::Instant;

use crate::runtime::uptime;

/// Log time catches up with the wall clocks by at most the elapsed time divided by this.
const SLEW_DIVISOR: i64 = 10;
/// A suspend of the machine that is shorter than this is ignored.
const MIN_SUSPEND_MILLIS: i64 = 1000;

/// The clock from which a leader takes the timestamps of log entries.
///
/// Log time advances at the rate of monotonic time, starting from the newest entry that the node has seen, and never
/// goes back. The wall clocks only supply a target, which `leader/clocks.rs` chooses. A new leader can jump to that
/// target, because the whole cluster may have been down for days. After that, log time runs at most 10% fast to catch up.
pub struct LogClock {
    started: Instant,
    /// Log time minus the time since `started`, in milliseconds.
    offset: AtomicI64,
    /// Milliseconds since `started` during which the machine was suspended, which `Instant` does not count.
    suspended: AtomicI64,
    /// The machine's uptime at `started` in milliseconds, including suspended time.
    uptime_at_start: Option<i64>,
    /// The clock has not been adjusted since this node became the leader.
    is_new_leader: AtomicBool,
    last_adjusted: AtomicI64,
    /// This process has been the leader or has learned the time from one, so no downtime is missing from the clock.
    is_set: AtomicBool,
}

impl LogClock {
    /// Creates a clock that starts at `now`, the log time of the node's state.
    #[must_use]
    pub fn new(now: Timestamp) -> Self {
        Self {
            started: Instant::now(),
            offset: AtomicI64::new(signed(now)),
            suspended: AtomicI64::new(0),
            uptime_at_start: uptime(),
            is_new_leader: AtomicBool::new(true),
            last_adjusted: AtomicI64::new(0),
            is_set: AtomicBool::new(false),
        }
    }

    /// Advances the clock to at least the timestamp of an applied entry.
    pub fn observe(&self, stamp: Timestamp) {
        self.observe_at(stamp, self.elapsed());
    }

    /// Advances the clock to at least the current time of a leader.
    pub fn set(&self, now: Timestamp) {
        self.observe(now);
        self.is_set.store(true, Ordering::Relaxed);
    }

    /// Returns whether the clock has been set or adjusted since this process started.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    fn observe_at(&self, stamp: Timestamp, elapsed: i64) {
        self.offset.fetch_max(signed(stamp).saturating_sub(elapsed), Ordering::Relaxed);
    }

    /// Returns the timestamp for an entry that is proposed now. It never decreases.
    #[must_use]
    pub fn stamp(&self) -> Timestamp {
        self.at(self.elapsed())
    }

    fn at(&self, elapsed: i64) -> Timestamp {
        let now = self.offset.load(Ordering::Relaxed).saturating_add(elapsed);
        Timestamp(u64::try_from(now).unwrap_or(0))
    }

    /// Called when this node becomes the leader. The next adjustment is applied in full.
    pub fn begin_leading(&self) {
        self.is_new_leader.store(true, Ordering::Relaxed);
    }

    /// Moves log time toward a majority of the wall clocks, which is `ahead` milliseconds ahead of it. Only one task
    /// may call this at a time.
    pub fn adjust(&self, ahead: i64) {
        self.adjust_at(ahead, self.elapsed());
        self.is_set.store(true, Ordering::Relaxed);
    }

    fn adjust_at(&self, ahead: i64, elapsed: i64) {
        let passed = elapsed - self.last_adjusted.swap(elapsed, Ordering::Relaxed);
        let most =
            if self.is_new_leader.swap(false, Ordering::Relaxed) { i64::MAX } else { passed / SLEW_DIVISOR };
        self.offset.fetch_add(ahead.clamp(0, most), Ordering::Relaxed);
    }

    /// Returns how many milliseconds a wall clock that currently shows `wall` is ahead of log time.
    #[must_use]
    pub fn ahead(&self, wall: Timestamp) -> i64 {
        self.ahead_at(wall, self.elapsed())
    }

    fn ahead_at(&self, wall: Timestamp, elapsed: i64) -> i64 {
        signed(wall).saturating_sub(signed(self.at(elapsed)))
    }

    /// Adds the time for which the machine was suspended, if any, to the elapsed time.
    pub fn account_for_suspend(&self) {
        if let Some(booted) = self.uptime_at_start
            && let Some(up) = uptime()
        {
            let slept = up - booted - self.awake();
            if slept > self.suspended.load(Ordering::Relaxed) + MIN_SUSPEND_MILLIS {
                self.suspended.store(slept, Ordering::Relaxed);
            }
        }
    }

    fn elapsed(&self) -> i64 {
        self.awake() + self.suspended.load(Ordering::Relaxed)
    }

    fn awake(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }
}

/// Returns the highest value that a majority of the clocks has reached or passed.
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

    /// Returns the clock of a leader whose log time and wall clocks both start at `now`.
    fn leads_at(now: i64) -> LogClock {
        let clock = LogClock::new(time(now));
        clock.adjust_at(0, 0);
        clock
    }

    #[test]
    fn new_leader_jumps_to_wall_clock_time() {
        let clock = LogClock::new(time(10 * DAY));
        clock.adjust_at(3 * DAY, 0);
        assert_eq!(clock.at(SECOND), time(13 * DAY + SECOND));
        clock.begin_leading();
        clock.adjust_at(HOUR, 2 * SECOND);
        assert_eq!(clock.at(2 * SECOND), time(13 * DAY + HOUR + 2 * SECOND), "so does each later one");
    }

    /// Regression test: a clock jump once made a one-week retention limit empty all queues.
    #[test]
    fn brief_clock_jump_barely_moves_log_time() {
        let clock = leads_at(10 * DAY);
        for second in 1..=3 {
            clock.adjust_at(15 * DAY, second * SECOND);
        }
        assert_eq!(clock.at(3 * SECOND), time(10 * DAY + 3 * SECOND + 300));
        clock.adjust_at(-300, 4 * SECOND);
        assert_eq!(clock.at(4 * SECOND), time(10 * DAY + 4 * SECOND + 300), "and it does not go back");
    }

    #[test]
    fn correction_is_slewed_at_ten_percent() {
        let clock = leads_at(10 * DAY);
        let right = |elapsed| 10 * DAY + 2 * SECOND + elapsed;
        for second in 1..=30 {
            let elapsed = second * SECOND;
            let before = clock.at((second - 1) * SECOND);
            clock.adjust_at(clock.ahead_at(time(right(elapsed)), elapsed), elapsed);
            let step = clock.at(elapsed).0 - before.0;
            assert!((1000..=1100).contains(&step), "{step}");
        }
        assert_eq!(clock.at(30 * SECOND), time(right(30 * SECOND)));
    }

    #[test]
    fn clocks_that_are_behind_do_not_stop_log_time() {
        let clock = leads_at(10 * HOUR);
        clock.adjust_at(-2 * HOUR, SECOND);
        assert_eq!(clock.at(SECOND), time(10 * HOUR + SECOND));
        clock.observe_at(time(11 * HOUR), 2 * SECOND);
        assert_eq!(clock.at(3 * SECOND), time(11 * HOUR + SECOND));
    }

    #[test]
    fn minority_of_clocks_cannot_advance_log_time() {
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
