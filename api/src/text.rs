//! Decodes text files that an editor has saved as UTF-8 or UTF-16.

use std::borrow::Cow;
use std::fmt;
use std::str::Utf8Error;

/// The error for bytes that cannot be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotText {
    /// Another encoding, such as Latin-1, or binary data. Line numbers start at 1.
    NotUtf8 {
        line: usize,
    },
    BrokenUtf16,
    /// A NUL character, as in UTF-32, or in UTF-16 without a byte-order mark.
    Nul,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line } => write!(f, "line {line} is not UTF-8")?,
            Self::BrokenUtf16 => f.write_str("the text starts as UTF-16 but is not valid UTF-16")?,
            Self::Nul => {
                f.write_str("the text has a NUL, so it may be UTF-32, or UTF-16 without a byte-order mark")?;
            }
        }
        f.write_str("; save it as UTF-8")
    }
}

impl std::error::Error for NotText {}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, and removes the mark. Line endings are preserved, and UTF-8 is not copied.
///
/// # Errors
/// Fails if the bytes are in any other encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let not_utf8 = |error: Utf8Error| NotText::NotUtf8 {
        line: bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count(),
    };
    let text: Cow<'_, str> = match bytes {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).or(Err(NotText::BrokenUtf16))?.into(),
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).or(Err(NotText::BrokenUtf16))?.into(),
        _ => str::from_utf8(bytes).map_err(not_utf8)?.trim_start_matches('\u{feff}').into(),
    };
    if text.contains('\0') { Err(NotText::Nul) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_decode_to_the_same_text() {
        for text in ["", "1", "name = \"café 🛶\"\r\n"] {
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected() {
        for (bytes, why) in [
            (&b"a\ncaf\xe9\n"[..], NotText::NotUtf8 { line: 2 }),
            (b"\xff\xfea\0b", NotText::BrokenUtf16),
            (b"\xff\xfe\0\xd8", NotText::BrokenUtf16),
            (b"\xff\xfe\0\0a\0\0\0", NotText::Nul),
            (b"a\0b\0", NotText::Nul),
        ] {
            assert_eq!(decode(bytes), Err(why));
        }
    }
}
