//! Parses and formats a limit that may be `unlimited`.

use std::fmt;
use std::str::FromStr;

use crate::{ByteSize, Span};

/// The number that stands for "no limit" in JSON: 2^53 − 1, the largest integer that every client represents exactly.
pub const UNLIMITED: u64 = (1 << 53) - 1;

/// A count, size or duration, or the word `unlimited`.
///
/// In JSON, no limit is [`UNLIMITED`] for a count or a size, and [`Span::MAX`] for a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit<T> {
    At(T),
    Unlimited,
}

impl<T> Limit<T> {
    /// Returns the limit, or `unlimited` if there is none.
    pub fn unwrap_or(self, unlimited: T) -> T {
        match self {
            Self::At(limit) => limit,
            Self::Unlimited => unlimited,
        }
    }
}

impl From<u64> for Limit<u64> {
    fn from(count: u64) -> Self {
        if count >= UNLIMITED { Self::Unlimited } else { Self::At(count) }
    }
}

impl From<ByteSize> for Limit<ByteSize> {
    fn from(size: ByteSize) -> Self {
        if size.0 >= UNLIMITED { Self::Unlimited } else { Self::At(size) }
    }
}

impl From<Span> for Limit<Span> {
    fn from(span: Span) -> Self {
        if span == Span::MAX { Self::Unlimited } else { Self::At(span) }
    }
}

impl<T: FromStr> FromStr for Limit<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text.trim().eq_ignore_ascii_case("unlimited") {
            Ok(Self::Unlimited)
        } else {
            text.parse().map(Self::At)
        }
    }
}

impl<T: fmt::Display> fmt::Display for Limit<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(limit) => limit.fmt(f),
            Self::Unlimited => f.pad("unlimited"),
        }
    }
}
