//! Parses and formats human-readable sizes, such as `64MiB`, `2GiB` or `1000`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::decimal::Decimal;

/// A size in bytes.
///
/// It is parsed from a plain number or a number with a case-insensitive unit. `K`, `Ki` and `KiB` mean 1024, `KB` means
/// 1000, and so on up to `T`. Fractions of a byte are rounded down. It is formatted in the largest binary unit that
/// divides it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub u64);

/// The error for text that is not a size, or whose value overflows a `u64`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a size such as 64MiB: text={0:?}")]
pub struct InvalidByteSize(pub String);

const BINARY: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];
const DECIMAL: [(&str, u64); 4] =
    [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("KB", 1000)];

impl FromStr for ByteSize {
    type Err = InvalidByteSize;

    fn from_str(text: &str) -> Result<Self, InvalidByteSize> {
        bytes(text.trim()).map(Self).ok_or_else(|| InvalidByteSize(text.to_owned()))
    }
}

fn bytes(text: &str) -> Option<u64> {
    let (amount, unit) = Decimal::split(text)?;
    if ["", "b", "byte", "bytes"].iter().any(|name| name.eq_ignore_ascii_case(unit)) {
        // Reject a decimal point here, because `1.000` means one thousand in many locales.
        return amount.scale(1).filter(|_| !amount.has_point()).map(|bytes| bytes.rounded_down);
    }
    let begins = |name: &str| name.get(..unit.len()).is_some_and(|name| name.eq_ignore_ascii_case(unit));
    let (_, factor) = BINARY.into_iter().chain(DECIMAL).find(|(name, _)| begins(name))?;
    // Never round down to 0, which disables some limits.
    amount
        .scale(factor)
        .filter(|bytes| bytes.is_exact || bytes.rounded_down > 0)
        .map(|bytes| bytes.rounded_down)
}

/// Deserializes an optional size in bytes from a number or from a string such as `"64MiB"`.
pub(crate) fn or_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::<ByteSize>::deserialize(deserializer)?.map(|size| size.0))
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, factor) = BINARY
            .into_iter()
            .find(|(_, factor)| self.0 >= *factor && self.0.is_multiple_of(*factor))
            .unwrap_or(("B", 1));
        f.pad(&format!("{}{unit}", self.0 / factor))
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = ByteSize;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a size such as \"64MiB\"")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteSize, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<ByteSize, E> {
                Ok(ByteSize(bytes))
            }

            // TOML has only signed integers.
            fn visit_i64<E: de::Error>(self, bytes: i64) -> Result<ByteSize, E> {
                let unexpected = de::Unexpected::Signed(bytes);
                u64::try_from(bytes).map(ByteSize).map_err(|_| E::invalid_value(unexpected, &self))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_units() {
        for (text, bytes, canonical) in [
            ("0", 0, "0B"),
            ("1000", 1000, "1000B"),
            ("64MiB", 64 << 20, "64MiB"),
            ("2gib", 2 << 30, "2GiB"),
            ("2048 MiB", 2 << 30, "2GiB"),
            ("2Gi", 2 << 30, "2GiB"),
            ("2G\n", 2 << 30, "2GiB"),
            ("512m", 512 << 20, "512MiB"),
            ("1.5GiB", 1536 << 20, "1536MiB"),
            ("0.1k", 102, "102B"),
            ("1_000_000", 1_000_000, "1000000B"),
            ("5KB", 5000, "5000B"),
            ("1536KiB", 1536 << 10, "1536KiB"),
        ] {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!(size, ByteSize(bytes), "{text}");
            assert_eq!(size.to_string(), canonical, "{text}");
        }
        for bad in [
            "",
            "MiB",
            "-1",
            "1.000",
            "1,000,000",
            "1,5G",
            "0.0001k",
            "1Gbit",
            "1XB",
            "99999999999TiB",
            "1 M iB",
        ] {
            assert!(bad.parse::<ByteSize>().is_err(), "{bad}");
        }
    }

    #[test]
    fn json_accepts_strings_and_numbers() {
        assert_eq!(serde_json::from_str::<ByteSize>("1024").unwrap(), ByteSize(1024));
        assert_eq!(serde_json::to_string(&ByteSize(1024)).unwrap(), "\"1KiB\"");
        assert!(serde_json::from_str::<ByteSize>("-1").is_err());
        let topic: crate::TopicConfig = serde_json::from_str(r#"{"max_bytes":"1Ki"}"#).unwrap();
        assert_eq!(serde_json::to_string(&topic).unwrap(), r#"{"max_bytes":1024}"#);
    }
}
