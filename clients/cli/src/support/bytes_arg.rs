//! Converts keys and values, which may be arbitrary bytes, from command-line arguments and for display.

use std::ffi::{OsStr, OsString};
use std::fmt::Write as _;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

pub fn bytes(argument: &OsStr) -> &[u8] {
    argument.as_bytes()
}

pub fn into_bytes(argument: OsString) -> Vec<u8> {
    argument.into_vec()
}

/// Formats bytes for display. Control characters and invalid UTF-8 are escaped, so that a key written by another
/// client cannot inject escape sequences into the terminal.
pub fn readable(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() || is_bidi(character) {
                escaped.extend(character.escape_default());
            } else {
                escaped.push(character);
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(escaped, "\\x{byte:02x}");
        }
    }
    escaped
}

/// Warns that a command that copies keys has found none, which usually means a mistyped prefix.
pub fn warn_no_keys(prefix: &[u8]) {
    if prefix.is_empty() {
        report!("coracle: warning: the source has no keys");
    } else {
        report!(
            "coracle: warning: no key starts with the prefix; a leading / is part of a key prefix={}",
            readable(prefix)
        );
    }
}

/// Whether this is a Unicode control character that changes the direction of text.
fn is_bidi(character: char) -> bool {
    matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_for_a_terminal() {
        assert_eq!(readable(b"app/color"), "app/color");
        assert_eq!(readable("f\u{e4}hre".as_bytes()), "f\u{e4}hre");
        assert_eq!(readable(b"a\x1b[31m\n\xff"), "a\\u{1b}[31m\\n\\xff");
        assert_eq!(readable("\u{202e}x".as_bytes()), "\\u{202e}x");
    }
}
