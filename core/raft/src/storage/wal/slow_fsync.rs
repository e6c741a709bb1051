//! Throttles the warnings about slow fsyncs: the first is logged at once, and then at most one a minute.

use std::time::Duration;

use tokio::time::Instant;

/// An fsync this slow delays writes noticeably, whatever the election timeout is.
const SLOW_THRESHOLD: Duration = Duration::from_millis(250);
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct SlowFsyncThrottle {
    last_logged: Option<Instant>,
    suppressed: u64,
}

impl SlowFsyncThrottle {
    /// If this fsync should be logged, returns how many other slow ones were suppressed since the last warning.
    pub fn is_due(&mut self, began: Instant, took: Duration) -> Option<u64> {
        if took < SLOW_THRESHOLD {
            return None;
        }
        if self.last_logged.is_some_and(|logged| began < logged + REPEAT_INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.last_logged = Some(began);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_fsync_is_logged_at_once_then_throttled() {
        let mut slow = SlowFsyncThrottle::default();
        let start = Instant::now();
        let fsyncs = [(0, 249), (1, 250), (2, 900), (3, 5), (60, 300), (61, 300), (500, 1), (501, 300)];
        let logged = fsyncs.map(|(second, millis)| {
            slow.is_due(start + Duration::from_secs(second), Duration::from_millis(millis))
        });
        assert_eq!(logged, [None, Some(0), None, None, None, Some(2), None, Some(0)]);
    }
}
