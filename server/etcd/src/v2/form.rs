//! ① The options of a request: those of its form, then those of its query. The first of a name counts, and unknown ones
//! mean nothing, as in etcd.

use std::borrow::Cow;

use percent_encoding::percent_decode;

use super::error::{Code, Error};

#[derive(Debug, Default)]
pub struct Form(Vec<(Vec<u8>, Vec<u8>)>);

/// The names that mean something. No other is kept, so a request of many costs no memory.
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

impl Form {
    /// Add the pairs of a form or a query.
    pub fn read(&mut self, text: &[u8]) -> Result<(), Error> {
        for pair in text.split(|byte| *byte == b'&') {
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            let name = spaced(parts.next().unwrap_or_default())?;
            let value = spaced(parts.next().unwrap_or_default())?;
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

    /// In one of the spellings of Go.
    pub fn truth(&self, name: &str) -> Result<Option<bool>, Error> {
        match self.bytes(name) {
            None => Ok(None),
            Some(b"true" | b"True" | b"TRUE" | b"t" | b"T" | b"1") => Ok(Some(true)),
            Some(b"false" | b"False" | b"FALSE" | b"f" | b"F" | b"0") => Ok(Some(false)),
            Some(_) => Err(invalid(Code::InvalidField, name)),
        }
    }

    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        self.truth(name).map(Option::unwrap_or_default)
    }

    /// Digits alone; anything else is refused with the code.
    pub fn number(&self, name: &str, code: Code) -> Result<Option<u64>, Error> {
        let Some(text) = self.bytes(name) else { return Ok(None) };
        let digits = str::from_utf8(text).ok().filter(|text| !text.starts_with('+'));
        digits.and_then(|digits| digits.parse().ok()).map(Some).ok_or_else(|| invalid(code, name))
    }
}

fn invalid(code: Code, name: &str) -> Error {
    let quote = if matches!(name, "prevExist" | "refresh") { "" } else { "\"" };
    Error::new(code, format!("invalid value for {quote}{name}{quote}"))
}

/// In a form a plus is a space.
fn spaced(text: &[u8]) -> Result<Vec<u8>, Error> {
    let text: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    unescaped(&text).map(Cow::into_owned)
}

/// Every `%` must begin an escape: a value that was not escaped is not stored as something else.
pub fn unescaped(text: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    for (at, _) in text.iter().enumerate().filter(|(_, byte)| **byte == b'%') {
        let escape = &text[at..text.len().min(at + 3)];
        if escape.len() < 3 || !escape[1..].iter().all(u8::is_ascii_hexdigit) {
            let cause = format!("invalid URL escape {:?}", String::from_utf8_lossy(escape));
            return Err(Error::new(Code::InvalidForm, cause));
        }
    }
    Ok(percent_decode(text).into())
}
