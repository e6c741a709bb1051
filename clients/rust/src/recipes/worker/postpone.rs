//! Defines [`Postpone`], with which a handler gives its job back for later.

use std::fmt;
use std::time::Duration;

use coracle_api::Span;

const TEXT: &str = "the handler postponed the job delay=";

/// The error with which a [`Worker`](crate::Worker)'s handler requeues its job without counting a delivery. It may be the
/// innermost cause of another error.
#[derive(Debug, Clone, Copy)]
pub struct Postpone(Duration);

impl Postpone {
    /// Postpones the job by `delay`, which must be shorter than the queue's `retention`.
    #[must_use]
    pub fn by(delay: Duration) -> Self {
        Self(delay)
    }

    /// Returns the delay, if `text` ends with this error. The type of a handler's error only promises [`fmt::Display`].
    pub(super) fn delay_in(text: &str) -> Option<Duration> {
        let (_, delay) = text.rsplit_once(TEXT)?;
        delay.parse().ok().map(Span::as_duration)
    }
}

impl fmt::Display for Postpone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TEXT}{}", Span::from(self.0))
    }
}

impl std::error::Error for Postpone {}
