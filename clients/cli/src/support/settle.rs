//! The options that keep a watcher from writing a file too often, or from too little data: `--settle` and `--min`.

use std::time::Duration;

use coracle_client::api::Span;
use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::support::exit::Failure;

/// Continuous changes delay an update by at most this many times `--settle`.
const MAX_DELAY_FACTOR: u32 = 4;

/// Waits for a change, and then until there has been no further one for `settle`, or for at most four times as long.
/// Without a change, the wait ends at `retry_at`. Returns `false` if the stream has ended.
///
/// `apply` gets every update, and returns whether it is a change. Updates that have already arrived are always
/// applied, so the changes during a slow command lead to one more run.
pub async fn next_settled<U>(
    updates: &mut (impl Stream<Item = U> + Unpin),
    settle: Span,
    retry_at: Option<Instant>,
    mut apply: impl FnMut(U) -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    loop {
        let next = tokio::select! {
            biased;
            next = updates.next() => next,
            Some(()) = OptionFuture::from(retry_at.map(sleep_until)) => return Ok(true),
        };
        let Some(update) = next else { return Ok(false) };
        if apply(update)? {
            break;
        }
    }

    let settle = Duration::from(settle);
    let mut quiet_at = Instant::now() + settle;
    let latest = Instant::now() + settle * MAX_DELAY_FACTOR;
    // A timeout polls the stream first, so it takes the updates that are ready even after its deadline.
    while let Ok(Some(update)) = timeout_at(quiet_at.min(latest), updates.next()).await {
        if apply(update)? {
            quiet_at = Instant::now() + settle;
        }
    }
    Ok(true)
}

/// Holds back updates that have fewer items than `--min`, and reports that.
pub struct MinimumItems {
    /// The name of the items in messages, such as `instances`.
    what: &'static str,
    min: usize,
    /// The count that was last reported as too low.
    reported: Option<usize>,
}

impl MinimumItems {
    pub fn new(what: &'static str, min: usize) -> Self {
        Self { what, min, reported: None }
    }

    /// Returns whether an update with `count` items may be passed on.
    pub fn admits(&mut self, count: usize) -> bool {
        let Self { what, min, .. } = *self;
        let too_low = (count < min).then_some(count);
        match std::mem::replace(&mut self.reported, too_low) {
            reported if reported == too_low => {}
            _ if too_low.is_some() => {
                report!(
                    "coracle: too few {what}; skipping updates until there are enough {what}={count} min={min}"
                );
            }
            _ => report!("coracle: there are enough {what} again {what}={count} min={min}"),
        }
        too_low.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the simulated times, in milliseconds, at which a watcher with `--settle 1s` acts on these updates. Each
    /// is a time, and whether it is a change.
    async fn runs(updates: impl IntoIterator<Item = (u64, bool)>) -> Vec<u128> {
        let start = Instant::now();
        let updates = futures::stream::iter(updates).then(|(at, is_change)| async move {
            tokio::time::sleep_until(start + Duration::from_millis(at)).await;
            is_change
        });
        let end = tokio::time::sleep(Duration::from_mins(1));
        let mut updates = Box::pin(updates.chain(futures::stream::pending()).take_until(end));
        let mut runs = Vec::new();
        while next_settled(&mut updates, Span::from_millis_saturating(1000), None, Ok).await.unwrap() {
            runs.push(start.elapsed().as_millis());
        }
        runs
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_causes_one_run() {
        assert_eq!(
            runs([(0, false), (100, true), (900, true), (1500, false), (5000, true)]).await,
            [1900, 6000]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn continuous_changes_cannot_starve_the_watcher() {
        assert_eq!(runs((0..30).map(|n| (n * 300, true))).await, [4000, 8200, 9700]);
    }
}
