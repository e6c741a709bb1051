//! Validation of `--heartbeat-interval` and `--election-timeout`, and warnings about settings that are too short for
//! them.

use std::ops::RangeInclusive;

use coracle_api::Span;
use coracle_raft::Timing;

use super::Config;
use super::layers::unquote;
use super::legacy::LegacySettings;
use super::value::SettingValue;

const HEARTBEAT_MILLIS: RangeInclusive<u64> = 10..=5_000;
const ELECTION_MILLIS: RangeInclusive<u64> = 50..=30_000;
/// The shortest election timeout, in heartbeat intervals. The leader lease then survives a lost heartbeat, and a
/// follower's read, which can take three round trips, fits into its timeout.
const MIN_HEARTBEATS: u32 = 3;
/// A failover with one split vote takes up to 4.8 election timeouts.
const FAILOVER_ELECTION_TIMEOUTS: u32 = 5;

impl Config {
    /// The Raft timing that these settings select.
    #[must_use]
    pub fn timing(&self) -> Timing {
        Timing {
            heartbeat_interval: self.heartbeat_interval.as_duration(),
            election_timeout: self.election_timeout.as_duration(),
        }
    }
}

pub fn heartbeat_interval(_: &LegacySettings, text: &str) -> Result<Span, String> {
    within(text, &HEARTBEAT_MILLIS)
}

pub fn election_timeout(_: &LegacySettings, text: &str) -> Result<Span, String> {
    within(text, &ELECTION_MILLIS)
}

fn within(text: &str, millis: &RangeInclusive<u64>) -> Result<Span, String> {
    let span = Span::read(text)?;
    if millis.contains(&span.as_millis()) {
        return Ok(span);
    }
    let [min, max] = [*millis.start(), *millis.end()].map(Span::from_millis_saturating);
    let advice = match unquote(text).parse::<u64>() {
        // etcd's flags of the same names take milliseconds without a unit.
        Ok(number) if millis.contains(&number) => {
            format!("a number without a unit is seconds, so write {number}ms for milliseconds")
        }
        _ => "choose a value in that range, or omit the setting for the default".to_owned(),
    };
    Err(format!("must be between {min} and {max}; {advice}"))
}

/// Checks the two settings against each other.
pub fn check(config: &Config) -> Result<(), String> {
    let heartbeat = config.heartbeat_interval;
    let election = config.election_timeout;
    let min = Span::from(heartbeat.as_duration() * MIN_HEARTBEATS);
    if election.as_millis() >= min.as_millis() {
        return Ok(());
    }
    Err(format!(
        "election_timeout must be at least {MIN_HEARTBEATS} times heartbeat_interval: raise --election-timeout to {min} or more, or lower --heartbeat-interval election_timeout={election} heartbeat_interval={heartbeat}"
    ))
}

/// Warns only about timing that is longer than the default: otherwise a short timeout is a deliberate choice.
pub fn warnings(config: &Config) -> Vec<String> {
    let timing = config.timing();
    let mut warnings = Vec::new();

    let failover = timing.election_timeout * FAILOVER_ELECTION_TIMEOUTS;
    if timing.election_timeout > Timing::DEFAULT.election_timeout
        && config.request_timeout.as_duration() < failover
    {
        warnings.push(format!(
            "--request-timeout {} is too short for --election-timeout {}: requests may fail during a leader change instead of waiting for it. Raise --request-timeout to {} or more",
            config.request_timeout,
            config.election_timeout,
            Span::from(failover)
        ));
    }

    // A stopping leader spends at most half of the grace period on the handover.
    let grace = timing.handover_timeout() * 2;
    if timing.heartbeat_interval > Timing::DEFAULT.heartbeat_interval
        && config.shutdown_grace.as_duration() < grace
    {
        warnings.push(format!(
            "--shutdown-grace {} is too short for --heartbeat-interval {}: a leader may stop before it has handed over leadership. Raise --shutdown-grace to {} or more",
            config.shutdown_grace,
            config.heartbeat_interval,
            Span::from(grace)
        ));
    }

    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigError;

    fn load(heartbeat: &str, election: &str, others: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let timing = [("heartbeat_interval", heartbeat), ("election_timeout", election)];
        let flags = timing.iter().chain(others).map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Config::load(flags, [], None)
    }

    #[test]
    fn defaults_match_those_of_raft() {
        assert_eq!(Config::default().timing(), Timing::DEFAULT);
    }

    #[test]
    fn values_at_the_limits_are_accepted() {
        for (heartbeat, election, expected) in [
            ("10ms", "50ms", Timing::from_millis(10, 50)),
            ("100ms", "300ms", Timing::from_millis(100, 300)),
            ("5s", "30s", Timing::from_millis(5000, 30_000)),
            ("1", "5", Timing::from_millis(1000, 5000)),
        ] {
            assert_eq!(load(heartbeat, election, &[]).unwrap().timing(), expected);
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_advice() {
        for (heartbeat, election, expected) in [
            ("0", "500ms", "heartbeat_interval from flag: must be between 10ms and 5s; choose"),
            ("9ms", "500ms", "between 10ms and 5s"),
            ("5001ms", "30s", "between 10ms and 5s"),
            ("100ms", "0s", "election_timeout from flag: must be between 50ms and 30s; choose"),
            ("10ms", "49ms", "between 50ms and 30s"),
            ("100ms", "30001ms", "between 50ms and 30s"),
            ("100ms", "99999", "choose a value in that range"),
            ("100", "1s", "write 100ms for milliseconds value=\"100\""),
            ("100ms", "1000", "write 1000ms for milliseconds value=\"1000\""),
            ("100ms", "soon", "bad value for election_timeout"),
            ("100ms", "299ms", "raise --election-timeout to 300ms or more"),
            ("1s", "500ms", "election_timeout=500ms heartbeat_interval=1s"),
        ] {
            let error = load(heartbeat, election, &[]).unwrap_err().to_string();
            assert!(error.contains(expected), "{heartbeat} {election}: {error}");
        }
    }

    #[test]
    fn timeouts_that_are_too_short_for_the_timing_get_a_warning() {
        let warnings = |heartbeat, election, request, grace| {
            let others = [("request_timeout", request), ("shutdown_grace", grace)];
            load(heartbeat, election, &others).unwrap().warnings().join("\n")
        };
        assert_eq!(warnings("100ms", "500ms", "1s", "1s"), "");
        assert_eq!(warnings("100ms", "1s", "5s", "10s"), "");
        assert_eq!(warnings("1100ms", "4s", "20s", "12s"), "");
        assert!(warnings("1100ms", "4s", "19s", "12s").ends_with("Raise --request-timeout to 20s or more"));
        assert!(warnings("1100ms", "4s", "20s", "11s").ends_with("Raise --shutdown-grace to 12s or more"));
    }
}
