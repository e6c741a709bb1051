//! Rate-limits the log line for a persistent condition: it is logged immediately when it changes, then every ten
//! seconds.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct LogReminder(Mutex<Option<(String, Instant)>>);

impl LogReminder {
    /// Whether this message should be logged now.
    pub fn is_due(&self, message: &str) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due =
            last.as_ref().is_none_or(|(logged, at)| logged != message || at.elapsed() >= REPEAT_INTERVAL);
        if is_due {
            *last = Some((message.to_owned(), Instant::now()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_message_is_suppressed() {
        let reminder = LogReminder::default();
        assert_eq!(
            ["a", "a", "b", "b", "a"].map(|message| reminder.is_due(message)),
            [true, false, true, false, true]
        );
    }
}
