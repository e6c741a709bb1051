//! Timestamps, formatted as RFC 3339 in UTC.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A wall-clock timestamp with millisecond precision.
///
/// It is formatted as `2026-11-22T05:40:11Z`, with fractional seconds only if they are nonzero. Parsing accepts any UTC
/// offset. The default is the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "timestamp")]
pub struct Instant(jiff::Timestamp);

/// The error for text that is not an RFC 3339 timestamp such as `2026-11-22T05:40:11Z`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not an RFC 3339 timestamp such as 2026-11-22T05:40:11Z: text={0:?}")]
pub struct InvalidInstant(pub String);

impl Instant {
    /// Returns the instant `ms` milliseconds after the Unix epoch, saturating at the end of the year 9999.
    #[must_use]
    pub fn from_unix_ms(ms: u64) -> Self {
        let ms = i64::try_from(ms).unwrap_or(i64::MAX);
        Self(jiff::Timestamp::from_millisecond(ms).unwrap_or(jiff::Timestamp::MAX))
    }

    /// Returns the milliseconds since the Unix epoch, or zero for an earlier instant.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        u64::try_from(self.0.as_millisecond()).unwrap_or(0)
    }

    /// Parses a time that a person has typed. Unlike [`str::parse`], it also accepts a space before the offset, and
    /// `UTC` for `Z`, as in `2026-11-22 03:12 UTC`.
    ///
    /// # Errors
    /// The error is a message that says what is wrong with the text.
    pub fn parse_input(text: &str) -> Result<Self, String> {
        let mut words: Vec<_> = text.split_whitespace().collect();
        let offset =
            words.pop_if(|last| last.starts_with(['+', '-', 'Z', 'z']) || last.eq_ignore_ascii_case("utc"));
        let offset = offset.map_or("", |it| if it.eq_ignore_ascii_case("utc") { "Z" } else { it });
        let text = words.join(" ") + offset;
        text.parse().map_err(|_| {
            let is_date = text.parse::<jiff::civil::Date>().is_ok();
            let cause = match (is_date, text.parse::<jiff::civil::Time>().is_ok()) {
                (true, true) => "the time has no UTC offset: add Z for UTC, or an offset such as +01:00",
                (true, false) => "the date has no time of day",
                (false, true) => "the time has no date",
                (false, false) => "not an RFC 3339 timestamp, or one of its fields is out of range",
            };
            format!("{cause}; for example, 2026-11-22T03:12:00Z")
        })
    }
}

impl FromStr for Instant {
    type Err = InvalidInstant;

    fn from_str(text: &str) -> Result<Self, InvalidInstant> {
        // URL query decoding turns the `+` of an offset into a space.
        let with_plus =
            || text.rsplit_once(' ').and_then(|(time, offset)| format!("{time}+{offset}").parse().ok());
        let timestamp: jiff::Timestamp =
            text.parse().ok().or_else(with_plus).ok_or_else(|| InvalidInstant(text.to_owned()))?;
        jiff::Timestamp::from_millisecond(timestamp.as_millisecond())
            .map(Self)
            .map_err(|_| InvalidInstant(text.to_owned()))
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.to_string())
    }
}

impl Serialize for Instant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Instant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        std::borrow::Cow::<str>::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_serializes_as_rfc_3339_in_utc() {
        assert_eq!(Instant::from_unix_ms(1_795_326_011_000).to_string(), "2026-11-22T05:40:11Z");
        assert_eq!(Instant::from_unix_ms(1_795_326_011_250).to_string(), "2026-11-22T05:40:11.25Z");
        assert_eq!(Instant::from_unix_ms(0).to_string(), "1970-01-01T00:00:00Z");
        assert!(Instant::from_unix_ms(u64::MAX).to_string().starts_with("9999-12-"));
    }

    #[test]
    fn typed_times_are_accepted_or_explained() {
        for text in [
            "2026-11-22T03:12Z",
            "2026-11-22 03:12 UTC",
            " 2026-11-22t03:12:00z ",
            "2026-11-22 04:12:00 +01:00",
            "2026-11-22 04:12:00  0100",
            "2026-11-21 22:12 -05",
        ] {
            assert_eq!(Instant::parse_input(text).unwrap().to_string(), "2026-11-22T03:12:00Z", "{text}");
        }
        for (text, cause) in [
            ("2026-11-22 03:12", "no UTC offset"),
            ("2026-11-22", "no time of day"),
            ("03:12", "no date"),
            ("2026-13-22T03:12Z", "out of range"),
            ("", "not an RFC 3339"),
        ] {
            assert!(Instant::parse_input(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn an_instant_parses_with_any_offset_to_millisecond_precision() {
        let instant: Instant = "2026-11-22T06:40:11.2509+01:00".parse().unwrap();
        assert_eq!(instant.unix_ms(), 1_795_326_011_250);
        assert_eq!(serde_json::to_string(&instant).unwrap(), "\"2026-11-22T05:40:11.25Z\"");
        assert_eq!("2026-11-22T06:40:11.25 01:00".parse(), Ok(instant));
        for bad in
            ["", "2026-11-22 05:40", "now", "2026-11-22", "2026-13-22T05:40:11Z", "2026-11-22T05:40:11"]
        {
            assert!(bad.parse::<Instant>().is_err(), "{bad}");
        }
    }
}
