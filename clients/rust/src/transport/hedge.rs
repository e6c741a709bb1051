//! Hedged requests for renewals: while one attempt is unanswered, another starts on the next route.
//!
//! An unresponsive node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but aborting each
//! attempt early would never succeed on a cluster that is slow everywhere. So earlier attempts continue, and the first
//! response wins.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

use super::{ApiResponse, AttemptError, Transport};
use crate::Error;
use crate::call::ApiCall;

/// The number of attempts that start within the second third of the TTL. In the last third, a holder stops its work.
const MAX_ATTEMPTS: u32 = 4;

/// The minimum delay between attempts, because a healthy node can take this long however short the TTL is.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);

/// The most renewals in flight while the cluster keeps up.
const USUAL_RENEWALS: usize = 8;

/// The most renewals in flight that follow a failed one. At a starved node, a longer backlog would only time out.
const MAX_RETRIES: usize = 128;

/// Lets many sessions and registrations share a few connections.
#[derive(Debug)]
pub(crate) struct RenewalTurns {
    usual: Semaphore,
    retries: Semaphore,
}

impl Default for RenewalTurns {
    fn default() -> Self {
        Self { usual: Semaphore::new(USUAL_RENEWALS), retries: Semaphore::new(MAX_RETRIES) }
    }
}

impl RenewalTurns {
    /// Waits for a turn. After a twelfth of the TTL, only a retry keeps waiting.
    pub(crate) async fn take(&self, ttl: Duration, is_retry: bool) -> [Option<SemaphorePermit<'_>>; 2] {
        let usual = tokio::time::timeout(ttl / 12, self.usual.acquire()).await.ok().and_then(Result::ok);
        let retry = if is_retry { self.retries.acquire().await.ok() } else { None };
        [usual, retry]
    }
}

impl Transport {
    /// Sends a renewal for an object that lasts for `ttl`. Fails once all started attempts have failed, at most after
    /// `timeout`.
    pub(crate) async fn send_hedged(
        &self,
        call: &ApiCall,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Result<ApiResponse, AttemptError>, Error> {
        let hedge_delay = (ttl / 3 / MAX_ATTEMPTS).max(MIN_HEDGE_DELAY);
        let (mut route, mut next) = (self.routes.in_use(), Instant::now() + hedge_delay);
        let mut attempts = FuturesUnordered::from_iter([self.send_once(call, timeout)]);
        let mut begun = 1;
        loop {
            let left = timeout.saturating_sub(hedge_delay * begun);
            tokio::select! {
                biased;
                Some(result) = attempts.next() => {
                    let may_pass = matches!(&result, Ok(Err(failure)) if failure.retry().0);
                    if !may_pass || attempts.is_empty() {
                        return result;
                    }
                }
                () = sleep_until(next), if begun < MAX_ATTEMPTS && left >= hedge_delay => {
                    self.routes.fail_over(route);
                    (route, next, begun) = (self.routes.in_use(), Instant::now() + hedge_delay, begun + 1);
                    attempts.push(self.send_once(call, left));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_renewals_wait_only_if_they_are_retries() {
        let turns = RenewalTurns::default();
        let mut taken =
            futures::future::join_all((0..MAX_RETRIES).map(|_| turns.take(Duration::ZERO, true))).await;
        assert!(
            tokio::time::timeout(Duration::from_millis(20), turns.take(Duration::ZERO, true)).await.is_err()
        );
        assert!(
            tokio::time::timeout(Duration::from_secs(50), turns.take(Duration::ZERO, false)).await.is_ok()
        );
        taken.truncate(taken.len() - 1);
        assert!(
            tokio::time::timeout(Duration::from_secs(50), turns.take(Duration::ZERO, true)).await.is_ok()
        );
    }
}
