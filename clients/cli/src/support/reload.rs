//! Decides when a watcher runs its command: for each new state, and again after a failure.

use std::time::Duration;

use coracle_client::api::Span;
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// The runs of a watcher's command, which gets a state of type `T`.
pub struct Reloads<T> {
    retries: bool,
    /// The state of the last run, until a retry is due.
    last: Option<T>,
    retry_at: Option<Instant>,
    /// The delay after the next failure.
    delay: Duration,
}

impl<T: PartialEq> Reloads<T> {
    pub fn new(retries: bool) -> Self {
        Self { retries, last: None, retry_at: None, delay: FIRST_DELAY }
    }

    /// When to call [`Self::is_due`] even if nothing changes.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns whether the command should run for `state`. A retry stays due until the command has run.
    pub fn is_due(&mut self, state: &T) -> bool {
        if self.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.last = None;
        }
        self.last.as_ref() != Some(state)
    }

    /// Records the exit code of a run, and reports a failure.
    pub fn record(&mut self, state: T, code: u8) {
        self.last = Some(state);
        if code == 0 {
            self.retry_at = None;
            self.delay = FIRST_DELAY;
        } else if self.retries {
            report!("coracle: the command failed code={code} retry_in={}", Span::from(self.delay));
            self.retry_at = Some(Instant::now() + self.delay);
            self.delay = MAX_DELAY.min(self.delay * 2);
        } else {
            report!("coracle: the command failed code={code}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_doubles_until_a_run_succeeds() {
        let mut reloads = Reloads::new(true);
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            reloads.record("a", 1);
            assert_eq!(reloads.retry_at(), Some(Instant::now() + Duration::from_secs(seconds)));
            assert!(!reloads.is_due(&"a"));
            assert!(reloads.is_due(&"b"));
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert!(reloads.is_due(&"a"));
        }
        reloads.record("a", 0);
        assert_eq!((reloads.is_due(&"a"), reloads.retry_at(), reloads.delay), (false, None, FIRST_DELAY));
    }

    #[test]
    fn retries_can_be_turned_off() {
        let mut reloads = Reloads::new(false);
        reloads.record("a", 1);
        assert_eq!((reloads.is_due(&"a"), reloads.retry_at()), (false, None));
    }
}
