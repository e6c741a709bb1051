//! Throttles the warnings about slow fsyncs: the first is logged at once, and then at most one a minute.

use std::time::Duration;

use tokio::time::Instant;

/// An fsync this slow delays writes noticeably, whatever the election timeout is.
const SLOW: Duration = Duration::from_millis(250);
const PAUSE: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct Slow {
    said: Option<Instant>,
    untold: u64,
}

impl Slow {
    /// If this fsync should be logged, returns how many other slow ones were suppressed since the last warning.
    pub fn is_due(&mut self, began: Instant, took: Duration) -> Option<u64> {
        if took < SLOW {
            return None;
        }
        if self.said.is_some_and(|said| began < said + PAUSE) {
            self.untold += 1;
            return None;
        }
        self.said = Some(began);
        Some(std::mem::take(&mut self.untold))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_is_said_at_once_and_then_seldom_with_what_was_left_out() {
        let (mut slow, start) = (Slow::default(), Instant::now());
        let fsyncs = [(0, 249), (1, 250), (2, 900), (3, 5), (60, 300), (61, 300), (500, 1), (501, 300)];
        let said = fsyncs.map(|(second, millis)| {
            slow.is_due(start + Duration::from_secs(second), Duration::from_millis(millis))
        });
        assert_eq!(said, [None, Some(0), None, None, None, Some(2), None, Some(0)]);
    }
}
