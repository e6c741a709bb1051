//! Limits how many renewals are in flight, so that many sessions and registrations share a few connections.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout};

/// The most renewals in flight while the cluster keeps up.
const USUAL_RENEWALS: usize = 8;

/// The most renewals in flight that follow a failed one. At a starved node, a longer backlog would only time out.
const MAX_RETRIES: usize = 256;

#[derive(Debug)]
pub(crate) struct RenewalTurns {
    usual: Semaphore,
    retries: Mutex<Retries>,
    /// How many renewals have succeeded, on any route.
    pub(super) successes: AtomicUsize,
}

/// A retry's deadline, and its number in the order of arrival.
type Position = (Instant, u64);

#[derive(Debug, Default)]
struct Retries {
    in_flight: usize,
    arrivals: u64,
    waiting: BTreeMap<Position, oneshot::Sender<()>>,
}

/// Dropping it frees a retry's slot, or ends the wait for one.
pub(crate) struct RetrySlot<'a> {
    turns: &'a RenewalTurns,
    position: Position,
}

impl Default for RenewalTurns {
    fn default() -> Self {
        Self {
            usual: Semaphore::new(USUAL_RENEWALS),
            retries: Mutex::default(),
            successes: AtomicUsize::new(0),
        }
    }
}

impl RenewalTurns {
    /// Waits for a turn. `ttl` is the remaining time to live. After a twelfth of it, only a retry keeps waiting.
    /// The retry with the least time left goes first.
    pub(crate) async fn take(
        &self,
        ttl: Duration,
        is_retry: bool,
    ) -> (Option<SemaphorePermit<'_>>, Option<RetrySlot<'_>>) {
        let deadline = Instant::now() + ttl;
        let usual = timeout(ttl / 12, self.usual.acquire()).await.ok().and_then(Result::ok);
        let retry = if is_retry { Some(self.retry_slot(deadline).await) } else { None };
        (usual, retry)
    }

    async fn retry_slot(&self, deadline: Instant) -> RetrySlot<'_> {
        let (grant, granted) = oneshot::channel();
        let slot = {
            let mut retries = self.retries();
            retries.arrivals += 1;
            let position = (deadline, retries.arrivals);
            retries.waiting.insert(position, grant);
            retries.admit_next();
            RetrySlot { turns: self, position }
        };
        granted.await.ok();
        slot
    }

    fn retries(&self) -> MutexGuard<'_, Retries> {
        self.retries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Retries {
    fn admit_next(&mut self) {
        if self.in_flight == MAX_RETRIES {
            return;
        }
        if let Some((_, grant)) = self.waiting.pop_first() {
            self.in_flight += 1;
            grant.send(()).ok();
        }
    }
}

impl Drop for RetrySlot<'_> {
    fn drop(&mut self) {
        let mut retries = self.turns.retries();
        if retries.waiting.remove(&self.position).is_none() {
            retries.in_flight -= 1;
            retries.admit_next();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    async fn waits(turn: impl Future) -> bool {
        timeout(Duration::from_secs(6), turn).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn late_renewals_wait_only_if_they_are_retries() {
        let turns = RenewalTurns::default();
        let mut taken = join_all((0..MAX_RETRIES).map(|_| turns.take(Duration::ZERO, true))).await;
        assert!(waits(turns.take(Duration::ZERO, true)).await);
        assert!(!waits(turns.take(Duration::ZERO, false)).await);
        drop(taken.pop());
        assert!(!waits(turns.take(Duration::ZERO, true)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_freed_slot_goes_to_the_retry_with_the_earliest_deadline() {
        let turns = RenewalTurns::default();
        let mut taken = join_all((0..MAX_RETRIES).map(|_| turns.take(Duration::ZERO, true))).await;
        let mut long = Box::pin(turns.take(Duration::from_secs(50), true));
        let mut short = Box::pin(turns.take(Duration::from_secs(15), true));
        assert!(waits(&mut long).await);
        assert!(waits(&mut short).await);

        drop(taken.pop());
        assert!(waits(&mut long).await);
        // A retry that is canceled just after its grant passes the slot on.
        drop(short);
        assert!(!waits(long).await);
    }
}
