//! Parses the number that precedes a unit in a size or duration, such as `30`, `1.5`, `.5` or `1_000_000`.
//!
//! Commas are rejected because they are a thousands separator in some locales and a decimal separator in others.

/// The number of decimal places used in the calculation. Further nonzero digits make the result inexact.
const DECIMAL_PLACES: u32 = 18;

/// A non-negative decimal number, as the digits before and after the point.
#[derive(Clone, Copy)]
pub struct Decimal<'a> {
    whole: &'a str,
    fraction: &'a str,
}

/// An amount converted to the smallest unit (bytes or milliseconds).
pub struct ScaledDecimal {
    pub rounded_down: u64,
    pub is_exact: bool,
}

impl<'a> Decimal<'a> {
    /// Splits `text` into its leading number and the remainder, without the whitespace between them.
    pub fn split(text: &'a str) -> Option<(Self, &'a str)> {
        let (whole, rest) = split_digits(text);
        let (fraction, rest) = match rest.strip_prefix('.').map(split_digits) {
            Some(("", _)) => return None,
            None if whole.is_empty() => return None,
            after => after.unwrap_or(("", rest)),
        };
        Some((Self { whole, fraction }, rest.trim_start()))
    }

    pub fn has_point(self) -> bool {
        !self.fraction.is_empty()
    }

    /// Multiplies the amount by `unit`. Returns `None` if the result overflows a `u64`.
    pub fn scale(self, unit: u64) -> Option<ScaledDecimal> {
        let whole =
            digit_values(self.whole).try_fold(0u64, |n, digit| n.checked_mul(10)?.checked_add(digit))?;
        let whole = whole.checked_mul(unit)?;
        if !self.has_point() {
            return Some(ScaledDecimal { rounded_down: whole, is_exact: true });
        }
        let mut places = digit_values(self.fraction);
        let fraction = (0..DECIMAL_PLACES).fold(0, |n, _| n * 10 + places.next().unwrap_or(0));
        let scaled = u128::from(fraction) * u128::from(unit);
        let scale = 10u128.pow(DECIMAL_PLACES);
        Some(ScaledDecimal {
            rounded_down: whole.checked_add(u64::try_from(scaled / scale).ok()?)?,
            is_exact: scaled.is_multiple_of(scale) && places.all(|digit| digit == 0),
        })
    }
}

/// Splits `text` into its leading digits, which may be separated by single underscores, and the remainder.
fn split_digits(text: &str) -> (&str, &str) {
    let mut end = 0;
    loop {
        match text.as_bytes()[end..] {
            [b'0'..=b'9', ..] => end += 1,
            [b'_', b'0'..=b'9', ..] if end > 0 => end += 2,
            _ => return text.split_at(end),
        }
    }
}

fn digit_values(digits: &str) -> impl Iterator<Item = u64> {
    digits.bytes().filter(u8::is_ascii_digit).map(|digit| u64::from(digit - b'0'))
}
