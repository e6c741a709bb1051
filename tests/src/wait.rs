//! Waiting for a condition, with a deadline.

use std::fmt::Display;
use std::future::Future;
use std::time::{Duration, Instant};

/// For what must come: far longer than it takes anywhere, so that only what never comes is missed.
pub const PATIENCE: Duration = Duration::from_mins(1);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(20);

/// Looks again and again until `look` answers `Ok`; its last error is the message of the panic at the deadline.
///
/// # Panics
/// At the deadline.
pub async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(
    what: &str,
    deadline: Duration,
    mut look: impl FnMut() -> F,
) -> T {
    let end = Instant::now() + deadline;
    let mut failure = "no answer to any look".to_owned();
    loop {
        let left = end.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left.max(PAUSE), look()).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => failure = error.to_string(),
            // The deadline has cut this look short: the one before says more.
            Err(_) => {}
        }
        assert!(Instant::now() < end, "not within {deadline:?}: {what}; last: {failure}");
        tokio::time::sleep(PAUSE).await;
    }
}
