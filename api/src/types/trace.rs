//! Parses and formats the W3C Trace Context headers `traceparent` and `tracestate`.

use std::fmt;
use std::str::FromStr;

/// The value of a `traceparent` header, such as `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
///
/// For a later version, only the fields of version 00 are parsed. The value is always formatted as version 00.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace's ID. It must not be all zeros.
    pub trace_id: [u8; 16],
    /// The ID of the parent span. It must not be all zeros.
    pub parent_id: [u8; 8],
    /// The trace flags, such as [`Self::SAMPLED`].
    pub flags: u8,
}

/// The error for text that is not a valid `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a traceparent such as 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")]
pub struct InvalidTraceParent;

impl TraceParent {
    /// The flag that marks a trace as sampled (recorded).
    pub const SAMPLED: u8 = 1;
    /// The sampled flag and the random-trace-ID flag. Other flags must not be propagated.
    const KNOWN_FLAGS: u8 = 3;

    #[must_use]
    pub fn is_sampled(self) -> bool {
        self.flags & Self::SAMPLED != 0
    }

    /// Returns the trace ID, parent ID and flags, in that order.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 25] {
        let mut bytes = [self.flags; 25];
        bytes[..16].copy_from_slice(&self.trace_id);
        bytes[16..24].copy_from_slice(&self.parent_id);
        bytes
    }

    #[must_use]
    pub fn from_bytes(bytes: [u8; 25]) -> Self {
        let trace_id = std::array::from_fn(|n| bytes[n]);
        let parent_id = std::array::from_fn(|n| bytes[16 + n]);
        Self { trace_id, parent_id, flags: bytes[24] }
    }

    fn parse_header(text: &str) -> Option<Self> {
        let mut fields = text.trim_matches(SPACE).split('-');
        let [version] = hex(fields.next()?)?;
        let trace_id = hex(fields.next()?)?;
        let parent_id = hex(fields.next()?)?;
        let [flags] = hex(fields.next()?)?;
        let is_whole = version != 0xff && (version > 0 || fields.next().is_none());
        let flags = flags & Self::KNOWN_FLAGS;
        (is_whole && trace_id != [0; 16] && parent_id != [0; 8]).then_some(Self {
            trace_id,
            parent_id,
            flags,
        })
    }
}

const SPACE: [char; 2] = [' ', '\t'];

/// Decodes exactly `N` bytes of lower-case hex.
fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        *byte = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    (text.len() == 2 * N).then_some(bytes)
}

impl FromStr for TraceParent {
    type Err = InvalidTraceParent;

    fn from_str(text: &str) -> Result<Self, InvalidTraceParent> {
        Self::parse_header(text).ok_or(InvalidTraceParent)
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trace = u128::from_be_bytes(self.trace_id);
        let parent = u64::from_be_bytes(self.parent_id);
        write!(f, "00-{trace:032x}-{parent:016x}-{:02x}", self.flags)
    }
}

/// Joins several `tracestate` header lines into one, without empty list members. Returns `None` if the result is
/// invalid.
#[must_use]
pub fn trace_state<'a>(lines: impl Iterator<Item = &'a str>) -> Option<String> {
    let members = lines.flat_map(|line| line.split(',')).map(|member| member.trim_matches(SPACE));
    let members: Vec<_> = members.filter(|member| !member.is_empty()).collect();
    let is_member = |member: &&str| {
        let Some((key, value)) = member.split_once('=') else { return false };
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        key.len() <= 256
            && key.starts_with(is_plain)
            && key.chars().all(|c| is_plain(c) || "_-*/@".contains(c))
            && (1..=256).contains(&value.len())
            && value.chars().all(|c| matches!(c, ' '..='~') && c != '=')
    };
    (members.len() <= 32 && members.iter().all(is_member)).then(|| members.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "0bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";

    #[test]
    fn valid_traceparent_is_formatted_as_version_00() {
        for (text, flags) in [
            (format!("00-{IDS}-01"), "01"),
            (format!(" \t00-{IDS}-00 "), "00"),
            (format!("00-{IDS}-ff"), "03"),
            (format!("cc-{IDS}-09"), "01"),
            (format!("01-{IDS}-01-what-the-future-has"), "01"),
        ] {
            let parent: TraceParent = text.parse().unwrap();
            assert_eq!(parent.to_string(), format!("00-{IDS}-{flags}"));
            assert_eq!(parent.is_sampled(), flags != "00");
            assert_eq!(TraceParent::from_bytes(parent.to_bytes()), parent);
        }
    }

    #[test]
    fn invalid_traceparent_is_rejected() {
        let (trace, parent) = IDS.split_once('-').unwrap();
        for text in [
            String::new(),
            format!("00-{IDS}"),
            format!("00-{IDS}-1"),
            format!("00-{IDS}-011"),
            format!("00-{IDS}-+1"),
            format!("00-{IDS}-é"),
            format!("00-{IDS}-01-"),
            format!("00-{IDS}-01,00-{IDS}-01"),
            format!("01-{IDS}-01.more"),
            format!("ff-{IDS}-01"),
            format!("0-{IDS}-01"),
            format!("00-{}-01", IDS.to_uppercase()),
            format!("00-{}-{parent}-01", "0".repeat(32)),
            format!("00-{trace}-{}-01", "0".repeat(16)),
            format!("00-{trace}0-{parent}-01"),
            format!("00-{}-{parent}-01", &trace[2..]),
        ] {
            assert_eq!(text.parse::<TraceParent>(), Err(InvalidTraceParent), "{text}");
        }
    }

    #[test]
    fn invalid_tracestate_is_dropped_entirely() {
        let state = |lines: &[&str]| trace_state(lines.iter().copied());
        assert_eq!(state(&["a=1 ,\t, 1b@c= x y", "", "d=2"]).as_deref(), Some("a=1,1b@c= x y,d=2"));
        let many = |count| (0..count).map(|n| format!("k{n}=v")).collect::<Vec<_>>().join(",");
        assert_eq!(state(&[&many(32)]), Some(many(32)));
        let long = "x".repeat(257);
        for wrong in [
            "a",
            "a=",
            "=1",
            "A=1",
            "_a=1",
            "a=1=2",
            "a=é",
            &many(32),
            &format!("a={long}"),
            &format!("{long}=1"),
        ] {
            assert_eq!(state(&["good=1", wrong]), None, "{wrong}");
        }
    }
}
