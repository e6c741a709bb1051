//! Writes the JSON of hot responses and frames directly into a buffer, without intermediate values.
//!
//! Tests check that the bytes equal those of the wire types in `coracle-api`.

use core::fmt::NumBuffer;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coracle_api as api;
use coracle_store::{ContentType, Key, Record, SessionId, Timestamp};

/// Appends an unsigned number.
pub fn number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
}

/// Appends a string with its quotes.
pub fn string(out: &mut Vec<u8>, text: &str) {
    if text.bytes().all(|b| b >= 0x20 && b != b'"' && b != b'\\') {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else {
        to_json(out, text);
    }
}

/// Appends any serializable value.
pub fn to_json(out: &mut impl io::Write, value: &(impl serde::Serialize + ?Sized)) {
    // Writing to memory cannot fail, and none of our types has a map with non-string keys.
    if let Err(error) = serde_json::to_writer(&mut *out, value) {
        tracing::error!(%error, "failed to serialize a value as JSON");
    }
}

/// The length of a value as JSON.
pub fn size(value: &impl serde::Serialize) -> usize {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    to_json(&mut counter, value);
    counter.0
}

/// A list whose items are built one at a time while it is serialized.
pub struct LazyList<F>(pub F);

impl<F: Fn() -> I, I: Iterator<Item: serde::Serialize>> serde::Serialize for LazyList<F> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0())
    }
}

/// Appends `"key":...` for UTF-8 bytes and `"key_base64":...` for others. `word` is `key` or `prefix`.
pub fn bytes_field(out: &mut Vec<u8>, word: &str, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(word.as_bytes());
    if let Ok(text) = std::str::from_utf8(bytes) {
        out.extend_from_slice(b"\":");
        string(out, text);
    } else {
        out.extend_from_slice(b"_base64\":");
        base64_string(out, bytes);
    }
}

fn base64_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(BASE64.encode(bytes).as_bytes());
    out.push(b'"');
}

/// Appends `,"name":`.
pub fn field(out: &mut Vec<u8>, name: &str) {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

/// Appends `,"name":[..]`.
pub fn list_field<T: serde::Serialize>(out: &mut Vec<u8>, name: &str, items: impl Iterator<Item = T>) {
    field(out, name);
    list(out, items, |out, item| to_json(out, &item));
}

pub fn string_field(out: &mut Vec<u8>, name: &str, text: &str) {
    field(out, name);
    string(out, text);
}

/// Appends `,"name":"text"`, or nothing without a text.
pub fn optional_field(out: &mut Vec<u8>, name: &str, text: Option<&str>) {
    if let Some(text) = text {
        string_field(out, name, text);
    }
}

pub fn number_field(out: &mut Vec<u8>, name: &str, value: u64) {
    field(out, name);
    number(out, value);
}

/// Appends `[...]`, serializing each item with `write`.
pub fn list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(b'[');
    for (i, item) in items.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        write(out, item);
    }
    out.push(b']');
}

pub fn session_field(out: &mut Vec<u8>, session: Option<SessionId>) {
    if let Some(session) = session {
        use std::io::Write as _;
        field(out, "session");
        let _ = write!(out, "\"{session}\"");
    }
}

/// Appends `,"expires_at":"time"`, or nothing without a deadline.
pub fn deadline_field(out: &mut Vec<u8>, deadline: Option<Timestamp>) {
    if let Some(at) = deadline {
        field(out, "expires_at");
        to_json(out, &coracle_app::calendar::instant(at));
    }
}

/// Returns the media type of a stored content type.
pub fn content_type(content_type: &ContentType) -> &str {
    match content_type {
        ContentType::Text => api::TEXT,
        ContentType::Binary => api::OCTET_STREAM,
        ContentType::Json => "application/json",
        ContentType::Other(name) => name,
    }
}

/// Appends `,"value":...` or `,"value_base64":...`, and `,"content_type":...`.
pub fn typed_value_fields(out: &mut Vec<u8>, bytes: &[u8], kind: &ContentType) {
    if api::ValueEncoding::current() == api::ValueEncoding::Base64 {
        field(out, "value_base64");
        base64_string(out, bytes);
        string_field(out, "content_type", content_type(kind));
        return;
    }

    if matches!(kind, ContentType::Text)
        && let Ok(text) = std::str::from_utf8(bytes)
    {
        string_field(out, "value", text);
        string_field(out, "content_type", api::TEXT);
        return;
    }

    // Serialize through the wire type, so that only one place decides whether JSON can be embedded.
    let value = api::Value::new(bytes.to_vec(), content_type(kind));
    let entry = api::Entry {
        key: api::Key::from(""),
        value: Some(value),
        create_revision: 0,
        mod_revision: 0,
        version: 0,
        session: None,
    };

    let mut whole = Vec::with_capacity(bytes.len() + 128);
    to_json(&mut whole, &entry);
    let start = br#"{"key":"""#.len();
    let end = whole.len().saturating_sub(br#","create_revision":0,"mod_revision":0,"version":0}"#.len());
    out.extend_from_slice(whole.get(start..end).unwrap_or_default());
}

/// Appends an entry: `{"key":..,"value":..,"content_type":..,"create_revision":..,..}`.
pub fn entry(out: &mut Vec<u8>, key: &Key, record: &Record, with_value: bool) {
    out.push(b'{');
    bytes_field(out, "key", key.name());
    if with_value {
        typed_value_fields(out, &record.value, &record.content_type);
    }
    number_field(out, "create_revision", record.create_revision.0);
    number_field(out, "mod_revision", record.mod_revision.0);
    number_field(out, "version", record.version);
    session_field(out, record.session());
    deadline_field(out, record.deadline());
    out.push(b'}');
}

/// Adds a `traceparent` field to the JSON object at the end of `out`.
pub fn add_traceparent(out: &mut Vec<u8>, trace: &str) {
    out.pop();
    string_field(out, "traceparent", trace);
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use coracle_store::{ResourceType, Revision};

    use super::*;

    fn check(name: &[u8], value: &[u8], kind: &ContentType, session: Option<SessionId>) {
        let key = Key::new(ResourceType::KV, name);
        let record = Record {
            value: value.into(),
            content_type: kind.clone(),
            create_revision: Revision(3),
            mod_revision: Revision(18_446_744_073_709_551_615),
            version: 10,
            lifetime: session.into(),
        };
        for with_value in [true, false] {
            let expect = api::Entry {
                key: name.into(),
                value: with_value.then(|| api::Value::new(value.to_vec(), content_type(kind))),
                create_revision: 3,
                mod_revision: u64::MAX,
                version: 10,
                session: session.map(|s| api::SessionId::new(s.0).unwrap()),
            };
            let mut out = Vec::new();
            entry(&mut out, &key, &record, with_value);
            assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(&expect).unwrap());
        }
    }

    #[test]
    fn entries_are_the_bytes_of_the_wire_types() {
        let values: [&[u8]; 9] = [
            b"blue",
            b"",
            b"a\"b\\c\n\x00\x1f\x7f",
            "ü€😀".as_bytes(),
            b"\xff\xfe",
            b"{\"a\": 1}",
            b"{\"a\":1}\n",
            b"[[",
            b"\"x\"",
        ];
        let kinds = [
            ContentType::Text,
            ContentType::Binary,
            ContentType::Json,
            ContentType::Other(Box::new("text/html".into())),
            ContentType::Other(Box::new("application/vnd.x+json".into())),
            ContentType::Other(Box::new("x/\"quoted\"".into())),
        ];
        for value in values {
            for kind in &kinds {
                check(b"app/color", value, kind, None);
                api::ValueEncoding::Base64.scope(|| check(b"app/color", value, kind, None));
                check(b"\xff\x00", value, kind, Some(SessionId(0x7587_d8aa)));
                check("\u{202e}<b>\u{1b}".as_bytes(), value, kind, None);
            }
        }
    }

    #[test]
    fn numbers_of_any_size_are_serialized() {
        for value in [0, 9, 10, 99, 1_234_567, u64::MAX] {
            let mut out = Vec::new();
            number(&mut out, value);
            assert_eq!(String::from_utf8(out).unwrap(), value.to_string());
        }
    }
}
