//! Rates such as `100/1m`, and the response bodies for rate limits.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Instant, Limit, Span};

/// A number of events per period, written as `100/1m`. Parsing also accepts a bare unit, as in `100/minute`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rate {
    pub count: u64,
    pub period: Span,
}

/// The error for text that is not a [`Rate`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; write a rate as COUNT/PERIOD, such as 100/1m or 1/2s text={text:?}")]
pub struct InvalidRate {
    cause: &'static str,
    text: String,
}

impl Rate {
    #[must_use]
    pub fn new(count: u64, period: impl Into<Span>) -> Self {
        Self { count, period: period.into() }
    }
}

impl FromStr for Rate {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<Self, InvalidRate> {
        let invalid = |cause| InvalidRate { cause, text: text.to_owned() };
        let (count, period) = text.split_once('/').ok_or_else(|| invalid("the rate has no period"))?;
        let count = count.trim().parse().ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| invalid("the count must be a whole number above 0"))?;
        let is_bare_unit = period.trim_start().starts_with(|it: char| it.is_ascii_alphabetic());
        let period = if is_bare_unit { format!("1{period}").parse() } else { period.parse::<Span>() };
        let period = period.ok().filter(|period| !period.is_zero());
        Ok(Self { count, period: period.ok_or_else(|| invalid("the period must be a duration above 0"))? })
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}/{}", self.count, self.period))
    }
}

macro_rules! as_json_string {
    ($($type:ty)*) => {
        $(impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        })*
    };
}

as_json_string! { Rate Limit<Rate> }

/// Response of `POST /v1/rates/{name}/take`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RateTaken {
    /// Whether the caller got the tokens and may proceed now. If not, nothing was taken.
    pub allowed: bool,
    /// The number of tokens that were left after the take.
    pub remaining: u64,
    /// The time until the same take would be allowed, if nobody else takes tokens. It is `0s` if `allowed` is true.
    pub retry_after: Span,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response of `GET /v1/rates/{name}`: a token bucket that is in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RateLimit {
    /// The rate limit's name.
    pub name: String,
    /// The rate of the last allowed take, such as `100/1m`.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub rate: Rate,
    /// The number of tokens in a full bucket.
    pub burst: u64,
    /// The number of tokens that can be taken now.
    pub remaining: u64,
    /// When the bucket is full again, unless more tokens are taken.
    pub full_at: Instant,
}

impl RateLimit {
    /// Creates a full bucket.
    #[must_use]
    pub fn new(name: String, rate: Rate, burst: u64) -> Self {
        Self { name, rate, burst, remaining: burst, full_at: Instant::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_parsed_as_people_write_them() {
        for (text, written) in [
            ("100/1m", "100/1m"),
            ("100/m", "100/1m"),
            (" 100 / minute ", "100/1m"),
            ("5/s", "5/1s"),
            ("5/60", "5/1m"),
            ("1/1.5s", "1/1.5s"),
            ("1000/day", "1000/24h"),
        ] {
            assert_eq!(text.parse::<Rate>().unwrap().to_string(), written, "{text}");
        }
    }

    #[test]
    fn invalid_rates_name_their_cause() {
        for (text, cause) in [
            ("100", "no period"),
            ("", "no period"),
            ("0/s", "whole number"),
            ("0.5/s", "whole number"),
            ("1,000/s", "whole number"),
            ("1/0s", "duration"),
            ("1/", "duration"),
            ("1/M", "duration"),
            ("1/month", "duration"),
        ] {
            assert!(text.parse::<Rate>().unwrap_err().to_string().contains(cause), "{text}");
        }
    }
}
