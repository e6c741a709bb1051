//! The right of a command to run, which ends unless it is renewed: a claim, or the delivery of a message.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Between two looks at the time. No sleep is longer, because timers stand still while the machine is suspended.
pub const STEP: Duration = Duration::from_millis(50);
/// SIGKILL comes this long before the lease could be somebody else's, or a twentieth of its ttl if that is less.
const MARGIN: Duration = Duration::from_millis(250);

/// The time by a clock that all processes share and that runs on while the machine is suspended.
pub fn now() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[derive(Clone, Copy)]
pub struct Lease<'a> {
    /// For how long it is surely ours.
    pub valid_for: &'a (dyn Fn() -> Duration + Sync),
    /// What a renewal gives.
    pub ttl: Duration,
    /// SIGTERM comes when only so much is left. Zero for a delivery.
    pub warning: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Fine,
    Terminate,
    Kill,
}

impl Lease<'_> {
    fn margin(&self) -> Duration {
        MARGIN.min(self.ttl / 20)
    }

    pub(super) fn verdict(&self) -> Verdict {
        match (self.valid_for)() {
            left if left <= self.margin() => Verdict::Kill,
            left if left <= self.warning => Verdict::Terminate,
            _ => Verdict::Fine,
        }
    }

    /// When the command must be killed, by [`now`].
    pub(super) fn deadline(&self) -> Duration {
        // The clock first: a pause between the two readings then makes the deadline earlier, never later.
        now().saturating_add((self.valid_for)().saturating_sub(self.margin()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_stopped_in_time() {
        let ms = Duration::from_millis;
        for (ttl, warning, left, expected) in [
            (15_000, 5000, 5001, Verdict::Fine),
            (15_000, 5000, 5000, Verdict::Terminate),
            (15_000, 5000, 250, Verdict::Kill),
            (15_000, 5000, 0, Verdict::Kill),
            (1000, 0, 51, Verdict::Fine),
            (1000, 0, 50, Verdict::Kill),
        ] {
            let lease = Lease { valid_for: &|| ms(left), ttl: ms(ttl), warning: ms(warning) };
            assert_eq!(lease.verdict(), expected, "{ttl} {warning} {left}");
        }
    }
}
