//! Limits the time of one attempt, and lets a large response take longer for as long as it keeps arriving.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

pub(super) struct AttemptDeadline {
    /// The time limit without extensions.
    pub timeout: Duration,
    end: Mutex<Instant>,
}

impl AttemptDeadline {
    pub fn after(timeout: Duration) -> Self {
        Self { timeout, end: Mutex::new(Instant::now() + timeout) }
    }

    /// Leaves at least `time` from now.
    pub fn extend(&self, time: Duration) {
        let mut end = self.end();
        *end = (Instant::now() + time).max(*end);
    }

    /// Runs `work`, or returns `None` if the deadline passes first.
    pub async fn limit<T>(&self, mut work: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            let end = *self.end();
            match timeout_at(end, &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if *self.end() == end => return None,
                Err(_) => {}
            }
        }
    }

    fn end(&self) -> MutexGuard<'_, Instant> {
        self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
