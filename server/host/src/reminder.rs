//! Rate-limits the log line for a persistent condition: it is logged immediately when it changes, then every ten
//! seconds.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct Reminder(Mutex<Option<(String, Instant)>>);

impl Reminder {
    /// Whether this message should be logged now.
    pub fn is_due(&self, words: &str) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.as_ref().is_none_or(|(said, at)| said != words || at.elapsed() >= PAUSE);
        if is_due {
            *last = Some((words.to_owned(), Instant::now()));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_lasts_is_not_said_each_time() {
        let reminder = Reminder::default();
        assert_eq!(
            ["a", "a", "b", "b", "a"].map(|words| reminder.is_due(words)),
            [true, false, true, false, true]
        );
    }
}
