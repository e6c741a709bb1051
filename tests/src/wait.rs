//! Waiting for a condition, with a deadline.

use std::fmt::Display;
use std::future::Future;
use std::time::{Duration, Instant};

/// The default deadline. It is far longer than any machine needs, so it expires only if the condition never holds.
pub const TIMEOUT: Duration = Duration::from_mins(1);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls `check` until it returns `Ok`. At the deadline, the panic message includes its last error.
///
/// # Panics
/// At the deadline.
pub async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(
    what: &str,
    deadline: Duration,
    mut check: impl FnMut() -> F,
) -> T {
    let end = Instant::now() + deadline;
    let mut failure = "no check completed".to_owned();
    loop {
        let left = end.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left.max(POLL_INTERVAL), check()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => failure = error.to_string(),
            // The deadline interrupted this attempt, so keep the previous, more informative error.
            Err(_) => {}
        }
        assert!(
            Instant::now() < end,
            "timed out after {deadline:?} waiting for: {what}; last error: {failure}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until `count` reaches `goal`. [`TIMEOUT`] applies to each increase, so a slow machine fails no test.
///
/// # Panics
/// If the count stops rising.
pub async fn for_count<T: Ord + Display>(what: &str, goal: T, count: impl Fn() -> T) {
    while let before = count()
        && before < goal
    {
        let has_risen =
            || std::future::ready((count() > before).then_some(()).ok_or(format!("{before} of {goal}")));
        until(what, TIMEOUT, has_risen).await;
    }
}
