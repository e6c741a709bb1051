//! Waits for a condition, with a deadline. Tests use this instead of sleeping, or of writing a polling loop.
//!
//! A check returns a `bool`, an `Option` or a `Result`. The last error of a `Result` appears in the panic at the deadline.
//! The async functions follow tokio's time, so they also work on a paused or [stepped](crate::clock) clock.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The default deadline. It is far longer than any machine needs, so it expires only if the condition never holds.
pub const TIMEOUT: Duration = Duration::from_mins(1);

const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// The result of one check.
pub trait Checked {
    /// What the wait returns.
    type Value;

    /// # Errors
    /// With the reason, if the condition does not hold yet.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Checked for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Checked for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "the condition does not hold".to_owned())
    }
}

impl<T, E: Display> Checked for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// Repeats `check` until it succeeds, and returns its value. `what` describes the condition.
///
/// # Panics
/// After [`TIMEOUT`], also if a check is still running then.
pub async fn until<C: Checked, F: Future<Output = C>>(what: &str, check: impl FnMut() -> F) -> C::Value {
    within(what, TIMEOUT, check).await
}

/// Like [`until`], for a test that needs more time, or that would prove nothing with that much.
pub async fn within<C: Checked, F: Future<Output = C>>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> F,
) -> C::Value {
    let mut attempts = Attempts::new(what, limit);
    loop {
        if let Some(value) = attempts.make(check()).await {
            return value;
        }
    }
}

/// Like [`until`], for a check that borrows something mutably, such as a connection.
///
/// It cannot replace `until`, because the compiler fails to prove that its future is `Send`.
pub async fn until_mut<C: Checked>(what: &str, mut check: impl AsyncFnMut() -> C) -> C::Value {
    let mut attempts = Attempts::new(what, TIMEOUT);
    loop {
        if let Some(value) = attempts.make(check()).await {
            return value;
        }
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
        until(what, async || if count() > before { Ok(()) } else { Err(format!("{before} of {goal}")) })
            .await;
    }
}

/// Like [`until`], for a test without a runtime.
///
/// # Panics
/// After [`TIMEOUT`].
pub fn blocking<C: Checked>(what: &str, check: impl FnMut() -> C) -> C::Value {
    try_blocking(TIMEOUT, check).unwrap_or_else(|failure| {
        panic!("timed out after {TIMEOUT:?} waiting for: {what}; last error: {failure}")
    })
}

/// Like [`blocking`], for a caller that continues after `limit`.
///
/// # Errors
/// The last check's error, if none has succeeded.
pub fn try_blocking<C: Checked>(limit: Duration, mut check: impl FnMut() -> C) -> Result<C::Value, String> {
    let end = std::time::Instant::now() + limit;
    let mut pause = FIRST_PAUSE;

    loop {
        let result = check().into_result();
        if result.is_ok() || std::time::Instant::now() >= end {
            return result;
        }

        std::thread::sleep(pause);
        pause = LONGEST_PAUSE.min(2 * pause);
    }
}

/// The progress of one async wait.
struct Attempts<'a> {
    what: &'a str,
    limit: Duration,
    start: Instant,
    pause: Duration,
    last_error: String,
}

impl<'a> Attempts<'a> {
    fn new(what: &'a str, limit: Duration) -> Self {
        let last_error = "no check completed".to_owned();
        Self { what, limit, start: Instant::now(), pause: FIRST_PAUSE, last_error }
    }

    /// Runs one check. If it fails, this pauses before the next one, or panics at the deadline.
    async fn make<C: Checked>(&mut self, check: impl Future<Output = C>) -> Option<C::Value> {
        let left = self.limit.saturating_sub(self.start.elapsed());
        match timeout(left.max(LONGEST_PAUSE), check).await.map(C::into_result) {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => self.last_error = error,
            // The deadline interrupted this check, so keep the previous, more informative error.
            Err(_) => {}
        }

        assert!(
            self.start.elapsed() < self.limit,
            "timed out after {:?} waiting for: {}; last error: {}",
            self.limit,
            self.what,
            self.last_error
        );
        sleep(self.pause).await;
        self.pause = LONGEST_PAUSE.min(2 * self.pause);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_successful_check_supplies_the_value() {
        let mut values = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(until_mut("a value", async || values.next().flatten()).await, 7);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "waiting for: the door opens; last error: it is locked")]
    async fn a_check_that_hangs_ends_at_the_deadline_with_the_previous_error() {
        let mut errors = ["it is locked"].into_iter();
        until_mut("the door opens", async || match errors.next() {
            Some(error) => Err::<(), _>(error),
            None => std::future::pending().await,
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_rising_count_may_take_longer_than_the_timeout() {
        let start = Instant::now();
        for_count("three steps", 3, || start.elapsed().as_secs() / (TIMEOUT.as_secs() - 1)).await;
        assert!(start.elapsed() > 2 * TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_spawned_task_can_wait_with_borrowed_values() {
        let task = tokio::spawn(async {
            let start = Instant::now();
            until("a second passes", async || start.elapsed() >= Duration::from_secs(1)).await;
            start.elapsed()
        });
        assert!(task.await.unwrap() >= Duration::from_secs(1));
    }

    #[test]
    fn a_blocking_wait_returns_its_last_error() {
        assert_eq!(try_blocking(Duration::ZERO, || Err::<(), _>("not yet")), Err("not yet".to_owned()));
    }
}
