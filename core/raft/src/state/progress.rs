//! Lets requests wait until this node has applied a log index or reached a revision.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use tokio::sync::oneshot;
use tokio::time::Instant;

/// A monotonically increasing number, and the tasks that wait for it to reach a given value.
///
/// Unlike with a watch channel, a waiter is woken once, when its value is reached, and not at every step. Deadlines
/// are enforced by a coarse periodic sweep ([`Progress::expire`]) instead of one timer per waiter.
#[derive(Default)]
pub struct Progress {
    reached: AtomicU64,
    waiters: Mutex<BTreeMap<u64, Vec<ProgressWaiter>>>,
}

struct ProgressWaiter {
    deadline: Instant,
    done: oneshot::Sender<()>,
}

/// The number was not reached before the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadlineExceeded;

impl Progress {
    #[must_use]
    pub fn starting_at(number: u64) -> Self {
        Self { reached: AtomicU64::new(number), waiters: Mutex::default() }
    }

    #[must_use]
    pub fn reached(&self) -> u64 {
        self.reached.load(Ordering::Acquire)
    }

    /// Raises the value to `number` and wakes all tasks that wait for it or a lower one. The value never decreases.
    pub fn advance(&self, number: u64) {
        self.reached.fetch_max(number, Ordering::AcqRel);
        let mut waiters = self.waiters.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(first) = waiters.first_entry() {
            if *first.key() > number {
                break;
            }
            for waiter in first.remove() {
                let _ = waiter.done.send(());
            }
        }
    }

    /// Waits until the value is at least `number`.
    ///
    /// # Errors
    /// [`DeadlineExceeded`] at the first sweep after the deadline.
    pub async fn wait(&self, number: u64, deadline: Instant) -> Result<(), DeadlineExceeded> {
        if self.reached() >= number {
            return Ok(());
        }
        let (done, woken) = oneshot::channel();
        {
            let mut waiters = self.waiters.lock().unwrap_or_else(PoisonError::into_inner);
            // Check again under the lock: `advance` raises the number before it takes the lock.
            if self.reached() >= number {
                return Ok(());
            }
            waiters.entry(number).or_default().push(ProgressWaiter { deadline, done });
        }
        woken.await.map_err(|_| DeadlineExceeded)
    }

    /// Fails the waiters whose deadline has passed, and removes those that were cancelled.
    pub fn expire(&self, now: Instant) {
        let mut waiters = self.waiters.lock().unwrap_or_else(PoisonError::into_inner);
        waiters.retain(|_, list| {
            list.retain(|waiter| waiter.deadline > now && !waiter.done.is_closed());
            !list.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn waiter_wakes_only_when_its_number_is_reached() {
        let progress = Progress::starting_at(3);
        let later = Instant::now() + Duration::from_mins(1);
        progress.wait(3, later).await.unwrap();
        let mut five = Box::pin(progress.wait(5, later));
        assert!(futures::poll!(&mut five).is_pending());
        progress.advance(4);
        assert!(futures::poll!(&mut five).is_pending());
        progress.advance(6);
        assert_eq!(five.await, Ok(()));
    }

    #[tokio::test]
    async fn expire_fails_overdue_waiters() {
        let progress = Progress::default();
        let now = Instant::now();
        let mut one = Box::pin(progress.wait(1, now));
        assert!(futures::poll!(&mut one).is_pending());
        progress.expire(now);
        assert_eq!(one.await, Err(DeadlineExceeded));
    }
}
