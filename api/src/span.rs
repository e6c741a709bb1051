//! Parses and formats human-readable durations, such as `500ms`, `30s`, `1h30m` or a plain number of seconds.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::decimal::Decimal;

/// A duration with millisecond precision, from 0 to [`Span::MAX`].
///
/// It is parsed from text (`500ms`, `8.4s`, `1h30m`, `2d`, `1 week`, `2min`, or `30` for 30 seconds) or from a JSON
/// integer (seconds). The canonical format is `0s` for zero, `ms` below one second, and otherwise hours, minutes and
/// fractional seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "duration")]
pub struct Span {
    ms: u64,
}

/// The error for a value that is not a valid duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSpan {
    #[error("not a duration such as 500ms, 30s or 1h30m: text={0:?}")]
    Malformed(String),
    #[error("duration units must be in descending order, each at most once: text={0:?}")]
    Order(String),
    #[error("the duration must be a whole number of milliseconds: text={0:?}")]
    TooFine(String),
    #[error("the duration is longer than 100 years: text={0:?}")]
    TooLong(String),
}

/// Each unit's length in milliseconds and its names, most common first. Months and years have no fixed length.
const UNITS: [(u64, &[&str]); 6] = [
    (1000, &["s", "sec", "secs", "second", "seconds"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1, &["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"]),
    (3_600_000, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400_000, &["d", "day", "days"]),
    (604_800_000, &["w", "wk", "week", "weeks"]),
];

impl Span {
    pub const ZERO: Span = Span { ms: 0 };
    /// 100 years of 365 days.
    pub const MAX: Span = Span { ms: 100 * 365 * 86_400_000 };

    /// Returns `None` if the duration exceeds [`Span::MAX`].
    #[must_use]
    pub const fn from_millis(ms: u64) -> Option<Self> {
        if ms > Self::MAX.ms { None } else { Some(Self { ms }) }
    }

    /// Returns a duration of `ms` milliseconds, saturating at [`Span::MAX`].
    #[must_use]
    pub const fn from_millis_saturating(ms: u64) -> Self {
        if ms > Self::MAX.ms { Self::MAX } else { Self { ms } }
    }

    /// Returns `None` if the duration exceeds [`Span::MAX`].
    #[must_use]
    pub const fn from_secs(secs: u64) -> Option<Self> {
        match secs.checked_mul(1000) {
            Some(ms) => Self::from_millis(ms),
            None => None,
        }
    }

    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.ms
    }

    #[must_use]
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.ms)
    }

    #[must_use]
    pub const fn is_zero(self) -> bool {
        self.ms == 0
    }
}

impl From<Duration> for Span {
    /// Truncates to whole milliseconds and saturates at [`Span::MAX`].
    fn from(duration: Duration) -> Self {
        Self::from_millis_saturating(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl From<Span> for Duration {
    fn from(span: Span) -> Self {
        span.as_duration()
    }
}

impl FromStr for Span {
    type Err = InvalidSpan;

    fn from_str(text: &str) -> Result<Self, InvalidSpan> {
        let too_long = || InvalidSpan::TooLong(text.to_owned());
        let malformed = || InvalidSpan::Malformed(text.to_owned());

        let mut rest = text.trim();
        let mut ms = 0u64;
        let mut before = None;
        while !rest.is_empty() || before.is_none() {
            let (amount, after) = Decimal::split(rest).ok_or_else(malformed)?;
            let (name, after) = after.split_at(after.bytes().take_while(u8::is_ascii_alphabetic).count());
            rest = after.trim_start();

            let is_alone = before.is_none() && rest.is_empty();
            let unit = match name {
                "" if is_alone => 1000,
                // Ambiguous: systemd and Grafana read `M` as a month.
                "M" if is_alone => return Err(malformed()),
                _ => unit(name).ok_or_else(malformed)?,
            };
            if before.replace(unit).is_some_and(|before| before <= unit) {
                return Err(InvalidSpan::Order(text.to_owned()));
            }

            let part = amount.scale(unit).ok_or_else(too_long)?;
            if !part.is_exact {
                return Err(InvalidSpan::TooFine(text.to_owned()));
            }
            ms = ms.checked_add(part.rounded_down).ok_or_else(too_long)?;
        }

        Self::from_millis(ms).ok_or_else(too_long)
    }
}

fn unit(name: &str) -> Option<u64> {
    UNITS.iter().find(|(_, names)| names.iter().any(|it| it.eq_ignore_ascii_case(name))).map(|(ms, _)| *ms)
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.ms / 3_600_000;
        let rest = self.ms % 3_600_000;
        let minutes = rest / 60_000;
        let ms = rest % 60_000;

        // Every lock grant formats a `valid_for`, so this avoids nested formatting calls.
        let mut text = String::with_capacity(24);
        if hours > 0 {
            push_number(&mut text, hours);
            text.push('h');
        }
        if minutes > 0 {
            push_number(&mut text, minutes);
            text.push('m');
        }

        if text.is_empty() && ms > 0 && ms < 1000 {
            push_number(&mut text, ms);
            text.push_str("ms");
        } else if ms > 0 || text.is_empty() {
            push_number(&mut text, ms / 1000);
            if !ms.is_multiple_of(1000) {
                // Adding 1000 preserves the fraction's leading zeros. The decimal point then replaces the `1`.
                let point = text.len();
                push_number(&mut text, 1000 + ms % 1000);
                text.replace_range(point..=point, ".");
                text.truncate(text.trim_end_matches('0').len());
            }
            text.push('s');
        }

        f.pad(&text)
    }
}

fn push_number(text: &mut String, number: u64) {
    if number >= 10 {
        push_number(text, number / 10);
    }
    text.push(char::from_digit(u32::try_from(number % 10).unwrap_or(0), 10).unwrap_or('0'));
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Span;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration such as \"30s\", or a whole number of seconds")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_u64<E: de::Error>(self, secs: u64) -> Result<Span, E> {
                Span::from_secs(secs).ok_or_else(|| E::custom(InvalidSpan::TooLong(secs.to_string())))
            }

            fn visit_i64<E: de::Error>(self, secs: i64) -> Result<Span, E> {
                Err(E::invalid_value(de::Unexpected::Signed(secs), &self))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_parse_and_print_in_canonical_form() {
        for (text, ms, canonical) in [
            ("0", 0, "0s"),
            ("0s", 0, "0s"),
            ("30", 30_000, "30s"),
            ("500ms", 500, "500ms"),
            ("30s", 30_000, "30s"),
            ("90s", 90_000, "1m30s"),
            ("1h30m", 5_400_000, "1h30m"),
            ("8.4s", 8400, "8.4s"),
            ("1m0.25s", 60_250, "1m0.25s"),
            ("1s500ms", 1500, "1.5s"),
            ("1500ms", 1500, "1.5s"),
            ("0.5h", 1_800_000, "30m"),
            ("2d", 172_800_000, "48h"),
            ("30 s", 30_000, "30s"),
            ("30sec\r\n", 30_000, "30s"),
            ("2min", 120_000, "2m"),
            ("1 day", 86_400_000, "24h"),
            ("1w", 604_800_000, "168h"),
            ("1H30M", 5_400_000, "1h30m"),
            ("1 Hour 30 minutes", 5_400_000, "1h30m"),
            ("1_500ms", 1500, "1.5s"),
            (".5", 500, "500ms"),
            ("1h1ms", 3_600_001, "1h0.001s"),
            ("3153600000", Span::MAX.as_millis(), "876000h"),
        ] {
            let span: Span = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(span.as_millis(), ms, "{text}");
            assert_eq!(span.to_string(), canonical, "{text}");
        }
    }

    #[test]
    fn invalid_durations_report_the_reason() {
        for text in [
            "", " ", "s", "-1s", "+1s", "1x", "1.s", "1..2s", "1s2", "١s", "1e3s", "1M", "1 month", "PT30S",
            "1,5s", "1 000ms", "1_s", "1:30",
        ] {
            assert_eq!(text.parse::<Span>(), Err(InvalidSpan::Malformed(text.into())), "{text}");
        }
        assert_eq!("1s1h".parse::<Span>(), Err(InvalidSpan::Order("1s1h".into())));
        assert_eq!("1s1s".parse::<Span>(), Err(InvalidSpan::Order("1s1s".into())));
        assert_eq!("0.0001s".parse::<Span>(), Err(InvalidSpan::TooFine("0.0001s".into())));
        for text in ["36501d", "99999999999999999999", "18446744073709551615h", "3153600001"] {
            assert_eq!(text.parse::<Span>(), Err(InvalidSpan::TooLong(text.into())), "{text}");
        }
    }

    #[test]
    fn json_accepts_text_or_seconds_and_serializes_as_text() {
        assert_eq!(serde_json::from_str::<Span>("\"1m\"").unwrap(), serde_json::from_str("60").unwrap());
        assert_eq!(serde_json::to_string(&Span { ms: 61_000 }).unwrap(), "\"1m1s\"");
        for bad in ["-1", "1.5", "null", "true", "18446744073709551615", "\"1 year\""] {
            assert!(serde_json::from_str::<Span>(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn every_duration_round_trips(ms in 0..=Span::MAX.as_millis()) {
            let span = Span::from_millis(ms).unwrap();
            prop_assert_eq!(span.to_string().parse::<Span>(), Ok(span));
        }

        #[test]
        fn no_text_panics(text in "\\PC*") {
            let _ = text.parse::<Span>();
        }
    }
}
