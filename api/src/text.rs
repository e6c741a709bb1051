//! Decodes text files, whichever Unicode encoding an editor saved them in.

use std::borrow::Cow;
use std::fmt;

/// The error for bytes that cannot be decoded as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotText {
    /// Another encoding, such as Latin-1, or binary data. Line numbers start at 1.
    NotUtf8 {
        line: usize,
    },
    BrokenUtf16,
    Utf32,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line } => write!(f, "line {line} is not UTF-8")?,
            Self::BrokenUtf16 => f.write_str("the text starts as UTF-16 but is not valid UTF-16")?,
            Self::Utf32 => f.write_str("the text is UTF-32")?,
        }
        f.write_str("; save it as UTF-8")
    }
}

impl std::error::Error for NotText {}

/// Decodes UTF-8 or UTF-16 and removes the byte-order mark. Line endings are preserved, and UTF-8 is not copied.
///
/// UTF-16 without a byte-order mark is detected by the zero byte of its first character, which is ASCII in JSON, TOML
/// and PEM.
///
/// # Errors
/// Fails if the bytes are in any other encoding, because that cannot be detected reliably.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(NotText::Utf32),
        [0xff, 0xfe, rest @ ..] | rest @ [1..=0x7f, 0, ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..=0x7f, ..] => utf16(rest, u16::from_be_bytes),
        _ => match str::from_utf8(bytes) {
            Ok(text) => Ok(Cow::Borrowed(text.trim_start_matches('\u{feff}'))),
            Err(error) => {
                let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
                Err(NotText::NotUtf8 { line })
            }
        },
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'static, str>, NotText> {
    let (pairs, []) = bytes.as_chunks() else { return Err(NotText::BrokenUtf16) };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.map(Cow::Owned).map_err(|_| NotText::BrokenUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_decode_to_the_same_text() {
        for text in ["", "1", "name = \"café 🛶\"\r\n"] {
            for saved in [text.to_owned(), format!("\u{feff}{text}")] {
                let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
                for bytes in [saved.as_bytes(), &little, &big] {
                    assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn other_encodings_are_rejected() {
        for (bytes, why) in [
            (&b"a\ncaf\xe9\n"[..], NotText::NotUtf8 { line: 2 }),
            (b"\xff\xfea\0b", NotText::BrokenUtf16),
            (b"\xff\xfe\0\xd8", NotText::BrokenUtf16),
            (b"\xff\xfe\0\0a\0\0\0", NotText::Utf32),
        ] {
            assert_eq!(decode(bytes), Err(why));
        }
    }
}
