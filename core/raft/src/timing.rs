//! The heartbeat interval and the election timeout, and the other timeouts that depend on them.
//!
//! The timeout constants in this crate and in the server are written for the default timing. Longer settings extend
//! them with [`Timing::scale`] or [`Timing::with_round_trips`]. Shorter settings leave them unchanged, because they
//! also allow for slow disks and busy machines.
//!
//! Timing affects availability only, so members may have different values. Reads and session renewals rely on a quorum
//! round (see `request::confirm_leader`), never on a lease.

use std::time::Duration;

use coracle_store::Millis;

/// The Raft timing of one node, in whole milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Time between the leader's heartbeats. It also stands for the expected round trip: see
    /// [`Timing::with_round_trips`].
    pub heartbeat_interval: Duration,
    /// Lower end of the randomized election timeout. Must be longer than the heartbeat interval.
    pub election_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Timing {
    pub const DEFAULT: Self = Self::from_millis(100, 500);

    #[must_use]
    pub const fn from_millis(heartbeat_interval: u64, election_timeout: u64) -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(heartbeat_interval),
            election_timeout: Duration::from_millis(election_timeout),
        }
    }

    /// Upper end of the randomized election timeout. openraft also uses it as the leader lease.
    #[must_use]
    pub fn election_timeout_max(self) -> Duration {
        self.election_timeout * 8 / 5
    }

    /// Extends a timeout that must outlast an election or missed heartbeats, in proportion to the election timeout.
    /// The result is at least `base`.
    #[must_use]
    pub fn scale(self, base: Duration) -> Duration {
        let scaled = millis(base).0.saturating_mul(millis(self.election_timeout).0);
        base.max(Duration::from_millis(scaled / millis(Self::DEFAULT.election_timeout).0))
    }

    /// Extends a timeout that must cover `count` consecutive round trips between members. Each adds the amount by which
    /// the heartbeat interval exceeds its default. The result is at least `base`.
    #[must_use]
    pub fn with_round_trips(self, base: Duration, count: u32) -> Duration {
        base + self.heartbeat_interval.saturating_sub(Self::DEFAULT.heartbeat_interval) * count
    }

    /// How long a leader waits for another voter to take over when it hands over leadership.
    #[must_use]
    pub fn handover_timeout(self) -> Duration {
        self.with_round_trips(Duration::from_secs(2), 4)
    }

    /// The longest round trip that is reliable. An election takes two, plus fsyncs, and must end within the election
    /// timeout.
    pub(crate) fn max_round_trip(self) -> Duration {
        self.election_timeout * 2 / 5
    }

    /// How long one quorum round of a linearizable read may take.
    pub(crate) fn read_round_timeout(self) -> Duration {
        self.scale(Duration::from_millis(500))
    }

    /// How long a leader may be silent before this node stops treating it as the leader. Longer
    /// than the longest election timeout, so that a healthy cluster never reaches it.
    pub(crate) fn leader_silence(self) -> Duration {
        self.scale(Duration::from_secs(2))
    }

    /// The timing fields of openraft's configuration; all other fields have openraft's defaults.
    pub(crate) fn raft_config(self) -> openraft::Config {
        openraft::Config {
            heartbeat_interval: millis(self.heartbeat_interval).0,
            election_timeout_min: millis(self.election_timeout).0,
            election_timeout_max: millis(self.election_timeout_max()).0,
            ..openraft::Config::default()
        }
    }
}

/// Rounds down to whole milliseconds.
pub(crate) fn millis(duration: Duration) -> Millis {
    Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_gets_the_settings_and_accepts_them() {
        for (heartbeat, election, max) in [(100, 500, 800), (10, 51, 81), (5000, 30_000, 48_000)] {
            let config = Timing::from_millis(heartbeat, election).raft_config().validate().unwrap();
            assert_eq!((config.heartbeat_interval, config.election_timeout_min), (heartbeat, election));
            assert_eq!(config.election_timeout_max, max);
        }
    }

    #[test]
    fn dependent_timeouts_grow_but_never_shrink() {
        let base = Duration::from_millis(1500);
        for (timing, scaled, with_round_trips) in [
            (Timing::DEFAULT, 1500, 1500),
            (Timing::from_millis(10, 50), 1500, 1500),
            (Timing::from_millis(100, 750), 2250, 1500),
            (Timing::from_millis(800, 4000), 12_000, 3600),
        ] {
            assert_eq!(millis(timing.scale(base)).0, scaled, "{timing:?}");
            assert_eq!(millis(timing.with_round_trips(base, 3)).0, with_round_trips, "{timing:?}");
        }
    }
}
