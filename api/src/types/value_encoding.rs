//! Selects how values are written as JSON, and escapes the characters that line readers mistake for line endings.

use std::borrow::Cow;
use std::cell::Cell;

thread_local! {
    static CURRENT: Cell<ValueEncoding> = const { Cell::new(ValueEncoding::Inline) };
}

/// How a [`Value`](crate::Value) is serialized. Deserialization accepts every encoding.
///
/// Serde passes no context to the types that it serializes, so the choice applies to a [scope](Self::scope).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ValueEncoding {
    /// Text and JSON are in `value`, and anything else is in `value_base64`.
    #[default]
    Inline,
    /// Every value is in `value_base64`. A client requests this with `Coracle-Values: base64`.
    Base64,
}

impl ValueEncoding {
    /// Returns the encoding of the innermost scope on this thread, or the default outside of any.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// Runs `work`, during which this thread serializes values in this encoding.
    pub fn scope<T>(self, work: impl FnOnce() -> T) -> T {
        /// Restores the outer encoding, also after a panic.
        struct Restore(ValueEncoding);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = Restore(CURRENT.replace(self));
        work()
    }
}

/// Escapes U+0085, U+2028 and U+2029 in JSON. They are valid inside strings, but many line readers split there.
#[must_use]
pub fn escape_line_separators(json: &[u8]) -> Cow<'_, [u8]> {
    let mut escaped = Vec::new();
    let mut copied = 0;
    if !json.is_ascii() {
        for (at, _) in json.iter().enumerate().filter(|(_, byte)| matches!(byte, 0xc2 | 0xe2)) {
            let (length, escape) = match json[at..] {
                [0xc2, 0x85, ..] => (2, br"\u0085"),
                [0xe2, 0x80, 0xa8, ..] => (3, br"\u2028"),
                [0xe2, 0x80, 0xa9, ..] => (3, br"\u2029"),
                _ => continue,
            };
            escaped.extend_from_slice(&json[copied..at]);
            escaped.extend_from_slice(escape);
            copied = at + length;
        }
    }

    if copied == 0 {
        return Cow::Borrowed(json);
    }
    escaped.extend_from_slice(&json[copied..]);
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_restored_after_a_panic() {
        let inner = || ValueEncoding::Inline.scope(ValueEncoding::current);
        let seen = ValueEncoding::Base64.scope(|| (inner(), ValueEncoding::current()));
        assert_eq!(seen, (ValueEncoding::Inline, ValueEncoding::Base64));
        assert!(std::panic::catch_unwind(|| ValueEncoding::Base64.scope(|| panic!("expected"))).is_err());
        assert_eq!(ValueEncoding::current(), ValueEncoding::Inline);
    }

    #[test]
    fn only_line_separators_are_escaped() {
        let escaped = escape_line_separators("\u{85}a\u{2028}\u{2029}\u{2027}\u{84}€…".as_bytes());
        assert_eq!(*escaped, *"\\u0085a\\u2028\\u2029\u{2027}\u{84}€…".as_bytes());
        assert!(matches!(escape_line_separators("€…".as_bytes()), Cow::Borrowed(_)));
    }
}
