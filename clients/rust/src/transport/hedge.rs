//! Hedged requests for renewals: while one attempt is unanswered, another starts on the next route.
//!
//! An unresponsive node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but aborting each
//! attempt early would never succeed on a cluster that is slow everywhere. So earlier attempts continue, and the first
//! response wins.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use super::{ApiResponse, AttemptError, Transport};
use crate::Error;
use crate::call::ApiCall;

/// The number of attempts that start within the second third of the TTL. In the last third, a holder stops its work.
const MAX_ATTEMPTS: u32 = 4;

/// The minimum delay between attempts, because a healthy node can take this long however short the TTL is.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);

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
        let mut route = self.routes.in_use();
        let mut next = Instant::now() + hedge_delay;
        let mut attempts = FuturesUnordered::from_iter([self.send_once(call, timeout)]);
        let mut begun = 1;

        loop {
            let left = timeout.saturating_sub(hedge_delay * begun);
            let successes = self.renewal_turns.successes.load(Relaxed);
            tokio::select! {
                biased;
                Some(result) = attempts.next() => {
                    self.renewal_turns.successes.fetch_add(matches!(result, Ok(Ok(_))).into(), Relaxed);
                    let may_pass = matches!(&result, Ok(Err(failure)) if failure.retry().0);
                    if !may_pass || attempts.is_empty() {
                        return result;
                    }
                }
                () = sleep_until(next), if begun < MAX_ATTEMPTS && left >= hedge_delay => {
                    // A failover closes all connections. Far from the cluster, each new one would cause the next.
                    if self.renewal_turns.successes.load(Relaxed) == successes {
                        self.routes.fail_over(route);
                    }
                    route = self.routes.in_use();
                    next = Instant::now() + hedge_delay;
                    begun += 1;
                    attempts.push(self.send_once(call, left));
                }
            }
        }
    }
}
