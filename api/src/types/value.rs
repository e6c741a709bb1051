//! Values and their JSON encoding: text as a string, JSON embedded byte for byte, and anything else as base64.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::value::RawValue;

use crate::{ValueEncoding, escape_line_separators};

/// The default content type of text.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// The default content type of binary data.
pub const OCTET_STREAM: &str = "application/octet-stream";

/// JSON nested deeper than this is not embedded, so that the enclosing document stays within parsers' depth limits.
const DEPTH_MAX: usize = 64;

/// An application's bytes with their content type.
///
/// In JSON, a value is the field `value` or `value_base64`, plus `content_type`. `value` is a string for text. For a
/// JSON content type, it is the JSON itself, byte for byte.
///
/// JSON with line breaks, surrounding whitespace or a byte-order mark cannot be embedded without breaking a stream's
/// framing or losing bytes. A response has such JSON on one line in `value`, and its original bytes in `exact_base64`.
/// A request has it as base64. U+0085, U+2028 and U+2029 count as line breaks. Invalid JSON and JSON nested deeper than
/// 64 levels are always base64, and so is every value under [`ValueEncoding::Base64`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// The raw bytes.
    pub bytes: Bytes,
    /// The media type, such as `application/json`.
    pub content_type: String,
}

/// The error for JSON fields that do not encode a valid [`Value`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    #[error("value and value_base64 are mutually exclusive")]
    Both,
    #[error("one of value and value_base64 is required")]
    Missing,
    #[error("value_base64 is not base64: {0}")]
    Base64(String),
    #[error("value must be a string for this content type: content_type={0:?}")]
    NotText(String),
}

/// Returns whether a content type is JSON: `application/json` or any `+json` type, with any parameters.
#[must_use]
pub fn is_json(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    essence == "application/json" || essence.ends_with("+json")
}

/// The JSON fields `value`, `value_base64` and `content_type`.
pub(crate) type ValueFields = (Option<Box<RawValue>>, Option<String>, Option<String>);

impl Value {
    #[must_use]
    pub fn new(bytes: impl Into<Bytes>, content_type: impl Into<String>) -> Self {
        Self { bytes: bytes.into(), content_type: content_type.into() }
    }

    /// Creates a value with the default content type: [`TEXT`] if the bytes are UTF-8, otherwise [`OCTET_STREAM`].
    #[must_use]
    pub fn untyped(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        let content_type = if std::str::from_utf8(&bytes).is_ok() { TEXT } else { OCTET_STREAM };
        Self::new(bytes, content_type)
    }

    /// Returns the value as a string if it is valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.bytes).ok()
    }

    pub(crate) fn to_fields(&self) -> ValueFields {
        let (value, base64) = if let Some(raw) = self.embedded() {
            (Some(raw), None)
        } else {
            (None, Some(BASE64.encode(&self.bytes)))
        };
        (value, base64, Some(self.content_type.clone()))
    }

    /// Returns a JSON value on one line, without byte-order mark, line breaks and indentation.
    fn single_line_json(&self) -> Option<Box<RawValue>> {
        if ValueEncoding::current() == ValueEncoding::Base64 || !is_json(&self.content_type) {
            return None;
        }
        let text = crate::text::decode(&self.bytes).ok()?;
        // Validate first, because only valid JSON is guaranteed to have line breaks only between tokens.
        let json = serde_json::from_str::<&RawValue>(&text).ok()?.get();
        // Many parsers cannot distinguish `"value":null` from an absent field.
        if json == "null" || depth(json) > DEPTH_MAX {
            return None;
        }
        let line: String = json.split(['\n', '\r']).map(str::trim_ascii).collect();
        RawValue::from_string(String::from_utf8(escape_line_separators(line.as_bytes()).into_owned()).ok()?)
            .ok()
    }

    /// Returns the content of the field `value`, or `None` if the bytes must be sent as base64.
    fn embedded(&self) -> Option<Box<RawValue>> {
        if ValueEncoding::current() == ValueEncoding::Base64 {
            return None;
        }

        let text = self.as_str()?;
        if is_json(&self.content_type) {
            let trimmed = text.trim_matches([' ', '\t', '\n', '\r']);
            if trimmed.len() != text.len() || text.contains(['\n', '\r']) || depth(text) > DEPTH_MAX {
                return None;
            }
            // A stream escapes these characters, which would change the bytes of the value.
            if let Cow::Owned(_) = escape_line_separators(&self.bytes) {
                return None;
            }
            return RawValue::from_string(text.to_owned()).ok();
        }

        let essence = self.content_type.split(';').next().unwrap_or_default().trim();
        if essence.eq_ignore_ascii_case(OCTET_STREAM) {
            return None;
        }
        serde_json::value::to_raw_value(text).ok()
    }

    /// Decodes a value from its JSON fields.
    ///
    /// # Errors
    /// Fails if neither or both of `value` and `value_base64` are present, if the base64 is invalid, or if `value` is
    /// not a string although the content type is not JSON.
    pub(crate) fn from_fields(fields: ValueFields) -> Result<Self, InvalidValue> {
        match fields {
            (Some(_), Some(_), _) => Err(InvalidValue::Both),
            (None, None, _) => Err(InvalidValue::Missing),
            (None, Some(encoded), content_type) => {
                let bytes =
                    BASE64.decode(&encoded).map_err(|error| InvalidValue::Base64(error.to_string()))?;
                Ok(match content_type {
                    Some(content_type) => Self::new(bytes, content_type),
                    None => Self::untyped(bytes),
                })
            }
            (Some(raw), None, Some(content_type)) if is_json(&content_type) => {
                Ok(Self::new(String::from(Box::<str>::from(raw)), content_type))
            }
            (Some(raw), None, content_type) => {
                match (serde_json::from_str::<String>(raw.get()), content_type) {
                    (Ok(text), content_type) => {
                        Ok(Self::new(text, content_type.unwrap_or_else(|| TEXT.to_owned())))
                    }
                    (Err(_), None) => Ok(Self::new(String::from(Box::<str>::from(raw)), "application/json")),
                    (Err(_), Some(content_type)) => Err(InvalidValue::NotText(content_type)),
                }
            }
        }
    }

    /// Like [`Value::from_fields`], but returns `None` if both `value` and `value_base64` are absent.
    pub(crate) fn from_optional_fields(fields: ValueFields) -> Result<Option<Self>, InvalidValue> {
        match fields {
            (None, None, _) => Ok(None),
            fields => Self::from_fields(fields).map(Some),
        }
    }
}

/// Returns the JSON fields of an optional value.
pub(crate) fn optional_fields(value: Option<&Value>) -> ValueFields {
    match value.map(Value::to_fields) {
        // A server takes `"value":null` for an absent field.
        Some((Some(raw), _, content_type)) if raw.get() == "null" => {
            (None, Some(BASE64.encode(raw.get())), content_type)
        }
        fields => fields.unwrap_or_default(),
    }
}

/// Returns the JSON fields of a value in a response, and the field `exact_base64`.
pub(crate) fn response_fields(value: Option<&Value>) -> (ValueFields, Option<String>) {
    let fields = value.map_or_default(Value::to_fields);
    match value.filter(|_| fields.0.is_none()).and_then(Value::single_line_json) {
        Some(line) => ((Some(line), None, fields.2), fields.1),
        None => (fields, None),
    }
}

/// The inverse of [`response_fields`]: returns the fields from which the original bytes can be decoded.
pub(crate) fn exact_fields(fields: ValueFields, exact_base64: Option<String>) -> ValueFields {
    match fields {
        (_, _, content_type) if exact_base64.is_some() => (None, exact_base64, content_type),
        // Serde deserializes `"value":null` as an absent field.
        (None, None, Some(json)) if is_json(&json) => (Some(RawValue::NULL.to_owned()), None, Some(json)),
        fields => fields,
    }
}

/// Returns an upper bound of the nesting depth. Brackets inside strings are counted too.
fn depth(json: &str) -> usize {
    let mut depth = 0usize;
    let mut deepest = 0;
    for byte in json.bytes() {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::new(text.to_owned(), TEXT)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::new(text, TEXT)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::untyped(bytes)
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::untyped(bytes.to_vec())
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::untyped(bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(bytes: &[u8], content_type: &str) -> String {
        match Value::new(bytes.to_vec(), content_type).to_fields() {
            (Some(raw), None, _) => format!("value={}", raw.get()),
            (None, Some(base64), _) => format!("value_base64={base64}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn value_encoding_depends_on_content_type() {
        for (bytes, content_type, expect) in [
            (&b"blue"[..], TEXT, r#"value="blue""#),
            (b"", TEXT, r#"value="""#),
            (b"a\nb\0\"", "application/yaml", r#"value="a\nb\u0000\"""#),
            (b"blue", OCTET_STREAM, "value_base64=Ymx1ZQ=="),
            (b"\xff\xfe", TEXT, "value_base64=//4="),
            (br#"{"b":1.0,  "a":1e400,"b":2}"#, "application/json", r#"value={"b":1.0,  "a":1e400,"b":2}"#),
            (br#""blue""#, "application/vnd.x+json; v=1", r#"value="blue""#),
            (b"{\"a\":1}\n", "application/json", "value_base64=eyJhIjoxfQo="),
            (b"{\"a\":\n1}", "application/json", "value_base64=eyJhIjoKMX0="),
            (b"{", "application/json", "value_base64=ew=="),
            (b"", "application/json", "value_base64="),
        ] {
            assert_eq!(encoded(bytes, content_type), expect);
        }
        assert!(encoded("[".repeat(65).as_bytes(), "application/json").starts_with("value_base64"));
    }

    #[test]
    fn multiline_json_keeps_its_exact_bytes() {
        for (bytes, line) in [
            (&b"{\"a\":1}\n"[..], Some(r#"{"a":1}"#)),
            (b"\xef\xbb\xbf{\r\n\t\"a \": 1.0\r\n}\r\n", Some(r#"{"a ": 1.0}"#)),
            (b"\xff\xfe[\0]\0", Some("[]")),
            (b"null", Some("null")),
            (b"1\n2\n", None),
            (b"\"a\nb\"", None),
        ] {
            let value = Value::new(bytes, "application/json");
            let (fields, bytes) = response_fields(Some(&value));
            assert_eq!(fields.0.as_deref().map(RawValue::get), line);
            let read = serde_json::from_str(&serde_json::to_string(&fields).unwrap()).unwrap();
            assert_eq!(Value::from_fields(exact_fields(read, bytes)), Ok(value));
        }
    }

    #[test]
    fn a_json_null_in_a_request_is_not_an_absent_value() {
        let value = Value::new("null", "application/json");
        let sent = serde_json::to_string(&optional_fields(Some(&value))).unwrap();
        assert_eq!(Value::from_fields(serde_json::from_str(&sent).unwrap()), Ok(value));
    }

    #[test]
    fn decodes_value_fields() {
        let raw = |text: &str| Some(RawValue::from_string(text.to_owned()).unwrap());
        let of = |fields| Value::from_fields(fields);
        assert_eq!(of((raw(r#""blue""#), None, None)), Ok(Value::new("blue", TEXT)));
        assert_eq!(of((raw("[1, 2]"), None, None)), Ok(Value::new("[1, 2]", "application/json")));
        assert_eq!(
            of((raw(r#""x""#), None, Some("application/json".into()))),
            Ok(Value::new(r#""x""#, "application/json"))
        );
        assert_eq!(of((None, Some("//4=".into()), None)), Ok(Value::new(&b"\xff\xfe"[..], OCTET_STREAM)));
        assert_eq!(of((raw("1"), Some(String::new()), None)), Err(InvalidValue::Both));
        assert_eq!(of((None, None, None)), Err(InvalidValue::Missing));
        assert_eq!(of((raw("1"), None, Some(TEXT.into()))), Err(InvalidValue::NotText(TEXT.into())));
        assert!(matches!(of((None, Some("?".into()), None)), Err(InvalidValue::Base64(_))));
    }

    proptest! {
        #[test]
        fn any_bytes_round_trip(
            bytes in prop_oneof![any::<Vec<u8>>(), "\\PC*".prop_map(String::into_bytes), "[\\[\\]{}\":,0-9 \n]*".prop_map(String::into_bytes)],
            content_type in prop_oneof![Just(TEXT), Just(OCTET_STREAM), Just("application/json"), Just("image/png")],
        ) {
            let value = Value::new(bytes, content_type);
            let back = Value::from_fields(value.to_fields()).unwrap();
            prop_assert_eq!(&back, &value);
            let (fields, bytes) = response_fields(Some(&value));
            prop_assert_eq!(Value::from_fields(exact_fields(fields, bytes)).unwrap(), value);
        }
    }
}
