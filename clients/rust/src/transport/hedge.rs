//! Hedged attempts, for renewals: beside one that stays unanswered, another is made on the next route.
//!
//! A silent node cannot be told from a slow one. To wait for it uses up the ttl; to cut each attempt short would never get an
//! answer from a cluster that is slow everywhere. So the earlier attempts go on, and the first answer counts.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use super::{Answer, Failure, Transport};
use crate::Error;
use crate::call::Call;

/// So many begin within the second third of the ttl. In the last third a holder stops its work.
const ATTEMPTS: u32 = 4;

/// A healthy node may take so long, however short the ttl is.
const LEAST_PATIENCE: Duration = Duration::from_millis(250);

impl Transport {
    /// Renew something that lasts for `ttl`. Fails when all attempts that were begun have failed, after `timeout` at most.
    pub(crate) async fn hedged(
        &self,
        call: &Call,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Result<Answer, Failure>, Error> {
        let patience = (ttl / 3 / ATTEMPTS).max(LEAST_PATIENCE);
        let (mut route, mut next) = (self.routes.in_use(), Instant::now() + patience);
        let mut attempts = FuturesUnordered::from_iter([self.once(call, timeout)]);
        let mut begun = 1;
        loop {
            let left = timeout.saturating_sub(patience * begun);
            tokio::select! {
                biased;
                Some(result) = attempts.next() => {
                    let may_pass = matches!(&result, Ok(Err(failure)) if failure.retry().0);
                    if !may_pass || attempts.is_empty() {
                        return result;
                    }
                }
                () = sleep_until(next), if begun < ATTEMPTS && left >= patience => {
                    self.routes.leave(route);
                    (route, next, begun) = (self.routes.in_use(), Instant::now() + patience, begun + 1);
                    attempts.push(self.once(call, left));
                }
            }
        }
    }
}
