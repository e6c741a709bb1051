//! Keeps samples of this node's activity during the last hour, in memory.
//!
//! A sample reads a few counters and scans nothing. The server process starts the sampling task, so a simulated node has
//! none.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use coracle_api::ActivitySample;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::App;

/// The first sample is early, so that a node that has just started has something to show.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(10);
/// The number of samples in one hour.
const RETAINED: usize = 360;

/// The responses that a node has sent since it started.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResponseTotals {
    pub all: u64,
    /// Responses that report a failure of the server.
    pub errors: u64,
}

#[derive(Default)]
pub(super) struct SampleRing(Mutex<VecDeque<ActivitySample>>);

impl SampleRing {
    /// All samples, the oldest first.
    pub fn all(&self) -> Vec<ActivitySample> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().copied().collect()
    }

    fn push(&self, sample: ActivitySample) {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == RETAINED {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

/// Takes samples until the future is dropped.
pub async fn record_periodically(app: App, responses: impl Fn() -> ResponseTotals) {
    let wal = app.node.metrics().wal;
    let read_counters = || (Instant::now(), wal.entries(), responses());
    let mut previous = read_counters();

    let mut ticks = interval_at(Instant::now() + FIRST_AFTER, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (began, entries_before, responses_before) = std::mem::replace(&mut previous, read_counters());
        let (now, entries, responses) = previous;

        let mut sample = ActivitySample::new(super::now());
        sample.writes = rate(entries - entries_before, now - began);
        sample.requests = rate(responses.all - responses_before.all, now - began);
        sample.errors = rate(responses.errors - responses_before.errors, now - began);
        app.node.read(|store| {
            sample.sessions = store.sessions().len() as u64;
            sample.used_bytes = store.live_bytes();
            sample.keys = store.key_count() as u64;
        });
        app.summary.samples.push(sample);
    }
}

/// Events per second, rounded to two decimals.
fn rate(events: u64, period: Duration) -> f64 {
    let per_second = f64::from(u32::try_from(events).unwrap_or(u32::MAX)) / period.as_secs_f64();
    (per_second * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use coracle_api::Instant;

    use super::*;

    #[test]
    fn only_the_last_hour_is_retained() {
        let ring = SampleRing::default();
        for tick in 0..400 {
            ring.push(ActivitySample::new(Instant::from_unix_ms(tick * 10_000)));
        }
        let seconds: Vec<_> = ring.all().iter().map(|sample| sample.time.unix_ms() / 1000).collect();
        assert_eq!(seconds, (400..4000).step_by(10).collect::<Vec<_>>());
    }

    #[test]
    fn a_rate_is_per_second_of_the_actual_period() {
        let rates = [(0, 10), (1, 10), (25, 10), (100, 30)]
            .map(|(events, seconds)| rate(events, Duration::from_secs(seconds)).to_string());
        assert_eq!(rates, ["0", "0.1", "2.5", "3.33"]);
    }
}
