//! A monotonic clock that keeps running while the machine is suspended, as the cluster's time does.
//!
//! `std::time::Instant` and tokio's timers stop during a suspend on Linux and macOS. They are good enough for timeouts,
//! but not for deciding how long a session or claim is still valid.

use std::cell::Cell;
use std::ops::Add;
use std::time::Duration;

/// The longest interval between two clock reads, which bounds how late a deadline is noticed after a resume.
const TICK: Duration = Duration::from_millis(200);

thread_local! {
    /// The readings of both clocks when a test called [`use_runtime_clock`] on this thread.
    static RUNTIME_ORIGIN: Cell<Option<(Duration, tokio::time::Instant)>> = const { Cell::new(None) };
}

/// Makes validity on this thread follow tokio's clock, which a test can control. A suspend then goes unnoticed.
///
/// This function exists for the crate's own tests, and is not part of its stable API.
pub fn use_runtime_clock() {
    RUNTIME_ORIGIN.set(RUNTIME_ORIGIN.get().or_else(|| Some((read(), tokio::time::Instant::now()))));
}

/// Returns whether this thread has a clock of its own, which a task on another thread would not share.
pub(crate) fn is_simulated() -> bool {
    cfg!(test) || RUNTIME_ORIGIN.get().is_some()
}

/// A point in time on the suspend-aware clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootInstant(Duration);

impl BootInstant {
    pub fn now() -> Self {
        let now = Self(RUNTIME_ORIGIN.get().map_or_else(read, |(boot, runtime)| boot + runtime.elapsed()));
        #[cfg(test)]
        let now = now + SUSPENDED.get();
        now
    }

    /// Returns the time remaining until this instant, or zero if it has passed.
    pub fn remaining(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }

    pub fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0.saturating_add(time))
    }
}

pub(crate) async fn sleep_until(end: BootInstant) {
    while !end.has_passed() {
        tokio::time::sleep(end.remaining().min(TICK)).await;
    }
}

/// Returns the result of `work`, or `None` if it does not complete before `end`.
pub(crate) async fn timeout_at<T>(end: BootInstant, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = sleep_until(end) => None,
        done = work => (!end.has_passed()).then_some(done),
    }
}

#[cfg(unix)]
fn read() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android", target_os = "openbsd"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS this clock includes suspended time. `Instant` reads CLOCK_UPTIME_RAW there, which does not.
    #[cfg(not(any(target_os = "linux", target_os = "android", target_os = "openbsd")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(CLOCK)).expect("the time since boot is not negative")
}

/// On Windows `Instant` reads the performance counter, which counts standby and hibernation.
#[cfg(not(unix))]
fn read() -> Duration {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    START.elapsed()
}

#[cfg(test)]
thread_local! {
    /// Simulates a suspend for the test on this thread: how far this clock is ahead of the timers.
    static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;
    use crate::{Coracle, LossReason, Session, SessionState};

    const HOUR: Duration = Duration::from_hours(1);

    /// Awaits `future` while simulating a suspend that brings the total suspended time to `slept`.
    async fn across_suspend<T>(slept: Duration, future: impl Future<Output = T>) -> T {
        let sleep = async {
            tokio::task::yield_now().await;
            SUSPENDED.set(slept);
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_secs(30)) => panic!("the suspend was not noticed"),
            (done, ()) = futures::future::join(future, sleep) => done,
        }
    }

    #[tokio::test]
    async fn suspend_counts_against_session_validity() {
        // A `show_only` client sends nothing, so every renewal fails.
        let client = Coracle::builder().endpoints(["127.0.0.1:1"]).show_only(true).build().unwrap();
        let session = Session::start_keepalive(
            client,
            "7587d8aa00000001".parse().unwrap(),
            HOUR,
            HOUR,
            BootInstant::now(),
        );
        let mut states = Box::pin(session.states().skip(1));
        assert_eq!(across_suspend(HOUR / 2, states.next()).await, Some(SessionState::Suspended));
        assert!(session.valid_for() <= HOUR / 2);
        assert_eq!(across_suspend(HOUR, session.lost()).await, LossReason::OutOfTime);
    }

    #[tokio::test]
    async fn suspend_expires_a_pending_timeout() {
        let response = timeout_at(BootInstant::now() + HOUR, std::future::pending::<()>());
        assert_eq!(across_suspend(HOUR, response).await, None);
    }
}
