//! Limits how many renewals are in flight, so that many sessions and registrations share a few connections.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout};

/// The most renewals in flight while the cluster keeps up.
const USUAL_RENEWALS: usize = 8;

/// The most renewals in flight otherwise. More would spend their time on handshakes, or keep a starved node starved.
const PEAK_RENEWALS: usize = 256;

#[derive(Debug)]
pub(crate) struct RenewalTurns {
    usual: Semaphore,
    /// By the logarithm of the TTL, so that a short one never waits for renewals that can hang for longer.
    peak: Mutex<BTreeMap<u32, PeakSlots>>,
    /// How many renewals have succeeded, on any route.
    pub(super) successes: AtomicUsize,
}

/// A renewal's deadline, and its number in the order of arrival.
type Position = (Instant, u64);

#[derive(Debug, Default)]
struct PeakSlots {
    in_flight: usize,
    arrivals: u64,
    waiting: BTreeMap<Position, oneshot::Sender<()>>,
}

/// Dropping it frees a renewal's slot, or ends the wait for one.
pub(crate) struct PeakSlot<'a> {
    turns: &'a RenewalTurns,
    class: u32,
    position: Position,
}

impl Default for RenewalTurns {
    fn default() -> Self {
        Self { usual: Semaphore::new(USUAL_RENEWALS), peak: Mutex::default(), successes: AtomicUsize::new(0) }
    }
}

impl RenewalTurns {
    /// Waits for a turn. Among similar TTLs, the renewal with the least time `left` goes first.
    pub(crate) async fn take(
        &self,
        ttl: Duration,
        left: Duration,
        is_retry: bool,
    ) -> (Option<SemaphorePermit<'_>>, Option<PeakSlot<'_>>) {
        let deadline = Instant::now() + left;
        let usual = timeout(left / 12, self.usual.acquire()).await.ok().and_then(Result::ok);

        // Slow responses to others must not use up a short TTL, so only a retry waits without a limit.
        let slot = self.peak_slot(ttl.as_secs().leading_zeros(), deadline);
        let peak = if is_retry { Some(slot.await) } else { timeout(left / 3, slot).await.ok() };
        (usual, peak)
    }

    async fn peak_slot(&self, class: u32, deadline: Instant) -> PeakSlot<'_> {
        let (grant, granted) = oneshot::channel();
        let slot = {
            let mut classes = self.classes();
            let slots = classes.entry(class).or_default();
            slots.arrivals += 1;
            let position = (deadline, slots.arrivals);
            slots.waiting.insert(position, grant);
            slots.admit_next();
            PeakSlot { turns: self, class, position }
        };
        granted.await.ok();
        slot
    }

    fn classes(&self) -> MutexGuard<'_, BTreeMap<u32, PeakSlots>> {
        self.peak.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeakSlots {
    fn admit_next(&mut self) {
        if self.in_flight == PEAK_RENEWALS {
            return;
        }
        if let Some((_, grant)) = self.waiting.pop_first() {
            self.in_flight += 1;
            grant.send(()).ok();
        }
    }
}

impl Drop for PeakSlot<'_> {
    fn drop(&mut self) {
        let mut classes = self.turns.classes();
        let slots = classes.entry(self.class).or_default();
        if slots.waiting.remove(&self.position).is_none() {
            slots.in_flight -= 1;
            slots.admit_next();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const TTL: Duration = Duration::from_mins(1);

    async fn waits(turn: impl Future) -> bool {
        timeout(Duration::from_secs(6), turn).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_first_attempt_that_is_running_out_of_time_exceeds_the_limit() {
        let turns = RenewalTurns::default();
        let mut taken = join_all((0..PEAK_RENEWALS).map(|_| turns.take(TTL, Duration::ZERO, true))).await;
        assert!(waits(turns.take(TTL, Duration::ZERO, true)).await);
        assert!(!waits(turns.take(TTL, Duration::from_secs(12), false)).await);
        assert!(waits(turns.take(TTL, Duration::from_mins(1), false)).await);
        assert!(!waits(turns.take(TTL / 2, Duration::ZERO, true)).await, "a shorter TTL has its own slots");
        drop(taken.pop());
        assert!(!waits(turns.take(TTL, Duration::ZERO, true)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_freed_slot_goes_to_the_retry_with_the_earliest_deadline() {
        let turns = RenewalTurns::default();
        let mut taken = join_all((0..PEAK_RENEWALS).map(|_| turns.take(TTL, Duration::ZERO, true))).await;
        let mut long = Box::pin(turns.take(TTL, Duration::from_secs(50), true));
        let mut short = Box::pin(turns.take(TTL, Duration::from_secs(15), true));
        assert!(waits(&mut long).await);
        assert!(waits(&mut short).await);

        drop(taken.pop());
        assert!(waits(&mut long).await);
        // A retry that is canceled just after its grant passes the slot on.
        drop(short);
        assert!(!waits(long).await);
    }
}
