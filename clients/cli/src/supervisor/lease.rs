//! Decides when a command must be stopped because its claim or message delivery is about to expire.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The interval between clock checks. No sleep is longer, because timers do not advance while the machine is suspended.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// SIGKILL is sent this long before another client could get the lease, or a twentieth of the TTL if that is less.
const KILL_MARGIN: Duration = Duration::from_millis(250);

/// Reads a monotonic clock that all processes share and that keeps running while the machine is suspended.
pub fn now() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// A command's right to run, which expires unless it is renewed: a claim, or the delivery of a message.
#[derive(Clone, Copy)]
pub struct RunLease<'a> {
    /// Returns how much longer the lease is guaranteed to be valid.
    pub valid_for: &'a (dyn Fn() -> Duration + Sync),
    /// The validity after a renewal.
    pub ttl: Duration,
    /// SIGTERM is sent when only this much validity remains. Zero for a delivery.
    pub warning: Duration,
}

/// What to do with the command, given the lease's remaining validity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseAction {
    Continue,
    Terminate,
    Kill,
}

impl RunLease<'_> {
    fn margin(&self) -> Duration {
        KILL_MARGIN.min(self.ttl / 20)
    }

    pub(super) fn action(&self) -> LeaseAction {
        match (self.valid_for)() {
            left if left <= self.margin() => LeaseAction::Kill,
            left if left <= self.warning => LeaseAction::Terminate,
            _ => LeaseAction::Continue,
        }
    }

    /// The time, on the clock of [`now`], at which the command must be killed.
    pub(super) fn deadline(&self) -> Duration {
        // Read the clock first, so that a pause between the two readings makes the deadline earlier, never later.
        now().saturating_add((self.valid_for)().saturating_sub(self.margin()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_is_terminated_then_killed_before_the_lease_expires() {
        let ms = Duration::from_millis;
        for (ttl, warning, left, expected) in [
            (15_000, 5000, 5001, LeaseAction::Continue),
            (15_000, 5000, 5000, LeaseAction::Terminate),
            (15_000, 5000, 250, LeaseAction::Kill),
            (15_000, 5000, 0, LeaseAction::Kill),
            (1000, 0, 51, LeaseAction::Continue),
            (1000, 0, 50, LeaseAction::Kill),
        ] {
            let lease = RunLease { valid_for: &|| ms(left), ttl: ms(ttl), warning: ms(warning) };
            assert_eq!(lease.action(), expected, "{ttl} {warning} {left}");
        }
    }
}
