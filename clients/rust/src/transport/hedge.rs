//! Hedged requests for renewals: while one attempt is unanswered, another starts on the next route.
//!
//! An unresponsive node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but aborting each
//! attempt early would never succeed on a cluster that is slow everywhere. So earlier attempts continue, and the first
//! success wins.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use super::{Attempt, Transport};
use crate::Error;
use crate::call::ApiCall;

/// The pause before a hedge while the cluster responds quickly.
const USUAL_DELAY: Duration = Duration::from_secs(1);

/// Limits a renewal with all its hedges, whose growing pauses would delay other renewals.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How often to check whether a hedge is due, because what waits for the renewal can change.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long the last response to a kind of request took.
#[derive(Debug, Default)]
pub(crate) struct ResponseTime(Mutex<Duration>);

impl ResponseTime {
    pub(super) fn set(&self, took: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = took;
    }

    /// Returns how long to wait for the next response. Repeating a request sooner would only add to a slow cluster's
    /// load.
    pub(super) fn patience(&self) -> Duration {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) * 2
    }
}

impl Transport {
    /// Sends a renewal for objects that last for at least `ttl`. Fails once no attempt is open. `validity` returns the least
    /// validity that anything which waits for the renewal has left.
    pub(crate) async fn send_hedged(
        &self,
        call: &ApiCall,
        ttl: Duration,
        validity: impl Fn() -> Duration,
        last_response: &ResponseTime,
    ) -> Result<Attempt, Error> {
        let end = Instant::now() + ttl.min(TIMEOUT);
        let usual = USUAL_DELAY.min(ttl / 12);
        let attempt = |route, sent: Instant| async move {
            (route, sent, self.send_once(call, end.saturating_duration_since(sent)).await)
        };

        let mut route = self.routes.in_use();
        let mut last_sent = Instant::now();
        let mut open = FuturesUnordered::from_iter([attempt(route, last_sent)]);
        loop {
            // While a member is silent, a proxy may choose it for any request.
            let doublings = if self.routes.balancer().needs_proof() { 0 } else { open.len() - 1 };
            let delay = usual.max(last_response.patience()) * (1 << doublings.min(8));

            tokio::select! {
                biased;
                Some((route, sent, result)) = open.next() => match result {
                    Ok(Ok(response)) => {
                        last_response.set(sent.elapsed());
                        self.routes.last_response.set(sent.elapsed());
                        if !open.is_empty() {
                            self.routes.return_to(route);
                        }
                        return Ok(Ok(response));
                    }
                    Ok(Err(failure)) if failure.retry().0 && !open.is_empty() => {}
                    failed => return failed,
                },
                () = sleep(CHECK_INTERVAL) => {
                    let left = Some(validity()).filter(|left| !left.is_zero());
                    let delay = left.map_or(delay, |left| left.clamp(usual, delay));
                    if last_sent.elapsed() < delay || Instant::now() >= end {
                        continue;
                    }

                    self.routes.fail_over(route);
                    route = self.routes.in_use();
                    last_sent = Instant::now();
                    open.push(attempt(route, last_sent));
                }
            }
        }
    }
}
