//! Parses the options of a v2 request from its form body and then from its query string.
//!
//! As in etcd, the first occurrence of a name wins, and unknown names are ignored.

use std::borrow::Cow;

use percent_encoding::percent_decode;

use super::error::{Error, V2ErrorCode};

#[derive(Debug, Default)]
pub struct FormOptions(Vec<(Vec<u8>, Vec<u8>)>);

/// The known options. Others are not stored, so a request with many of them uses no extra memory.
const NAMES: [&str; 14] = [
    "dir",
    "noValueOnSuccess",
    "prevExist",
    "prevIndex",
    "prevValue",
    "quorum",
    "recursive",
    "refresh",
    "sorted",
    "stream",
    "ttl",
    "value",
    "wait",
    "waitIndex",
];

impl FormOptions {
    /// Adds the name-value pairs of a form body or a query string.
    pub fn read(&mut self, text: &[u8]) -> Result<(), Error> {
        for pair in text.split(|byte| *byte == b'&') {
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            let name = decode_field(parts.next().unwrap_or_default())?;
            let value = decode_field(parts.next().unwrap_or_default())?;
            if NAMES.iter().any(|known| known.as_bytes() == name && self.bytes(known).is_none()) {
                self.0.push((name, value));
            }
        }
        Ok(())
    }

    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        debug_assert!(NAMES.contains(&name), "{name} is not kept");
        self.0.iter().find(|(other, _)| other == name.as_bytes()).map(|(_, value)| value.as_slice())
    }

    /// Parses a boolean in any spelling that Go accepts.
    pub fn optional_bool(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.bytes(name) {
            None => Ok(None),
            Some(b"true" | b"True" | b"TRUE" | b"t" | b"T" | b"1") => Ok(Some(true)),
            Some(b"false" | b"False" | b"FALSE" | b"f" | b"F" | b"0") => Ok(Some(false)),
            Some(_) => Err(invalid(V2ErrorCode::InvalidField, name)),
        }
    }

    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        self.optional_bool(name).map(Option::unwrap_or_default)
    }

    /// Parses a number that consists only of digits. Anything else is rejected with `code`.
    pub fn number(&self, name: &str, code: V2ErrorCode) -> Result<Option<u64>, Error> {
        let Some(text) = self.bytes(name) else { return Ok(None) };
        let digits = str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
        digits.and_then(|digits| digits.parse().ok()).map(Some).ok_or_else(|| invalid(code, name))
    }
}

fn invalid(code: V2ErrorCode, name: &str) -> Error {
    let quote = if matches!(name, "prevExist" | "refresh") { "" } else { "\"" };
    Error::new(code, format!("invalid value for {quote}{name}{quote}"))
}

/// Decodes a form field, in which `+` stands for a space.
fn decode_field(text: &[u8]) -> Result<Vec<u8>, Error> {
    let text: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    decode_percent(&text).map(Cow::into_owned)
}

/// Decodes percent-encoding. A `%` that does not start an escape is an error, so that an unescaped value is not stored
/// in altered form.
pub fn decode_percent(text: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    for (at, _) in text.iter().enumerate().filter(|(_, byte)| **byte == b'%') {
        let escape = &text[at..text.len().min(at + 3)];
        if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
            let cause = format!("invalid URL escape {:?}", String::from_utf8_lossy(escape));
            return Err(Error::new(V2ErrorCode::InvalidForm, cause));
        }
    }
    Ok(percent_decode(text).into())
}
