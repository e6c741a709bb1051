//! Encodes messages as JSON like etcd's gateway: bytes in base64, 64-bit integers as strings, enums by name, and zero
//! values omitted.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, STANDARD};
use base64::{Engine, alphabet};
use bytes::Bytes;
use serde_json::{Map, Value};

/// A base64 decoder that is as lenient as etcd's.
const BASE64_DECODER: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// The JSON encoding of a field type. For an enum, `names` lists the names of its values, starting at 0.
pub trait Json: Sized {
    fn write(&self, out: &mut Vec<u8>, names: &[&str]);
    fn read(value: &Value, names: &[&str]) -> Result<Self, String>;
    fn is_zero(&self) -> bool;
}

/// Writes one JSON object.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    pub fn begin(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, is_empty: true }
    }

    pub fn member(&mut self, name: &str, value: &impl Json, names: &[&str]) {
        if !value.is_zero() {
            self.name(name);
            value.write(self.out, names);
        }
    }

    fn name(&mut self, name: &str) {
        if !std::mem::take(&mut self.is_empty) {
            self.out.push(b',');
        }
        quoted(self.out, name);
        self.out.push(b':');
    }

    pub fn end(self) {
        self.out.push(b'}');
    }
}

/// Writes a JSON string. `text` must need no escaping.
fn quoted(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

/// Reads the fields of a JSON object. Unknown fields are ignored, as in etcd.
pub struct JsonFields<'a>(&'a Map<String, Value>);

pub fn members(value: &Value) -> Result<JsonFields<'_>, String> {
    value.as_object().map(JsonFields).ok_or_else(|| "not an object".to_owned())
}

impl JsonFields<'_> {
    /// Reads a field, ignoring case and underscores: `rangeEnd` matches `range_end`, and `ttl` matches `TTL`.
    pub fn get<T: Json + Default>(&self, name: &str, names: &[&str]) -> Result<T, String> {
        self.find(name).map_or_else(
            || Ok(T::default()),
            |value| T::read(value, names).map_err(|why| format!("{name}: {why}")),
        )
    }

    fn find(&self, name: &str) -> Option<&Value> {
        fn letters(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
        }
        let similar =
            || self.0.iter().find(|(given, _)| letters(given).eq(letters(name))).map(|(_, value)| value);
        self.0.get(name).or_else(similar).filter(|value| !value.is_null())
    }
}

/// A type error that quotes the value. Do not use it for strings or whole messages, which may contain a password.
fn not(expected: &str, value: &Value) -> String {
    format!("not {expected}: {:.60}", value.to_string())
}

macro_rules! numbers {
    ($($type:ty, $is_quoted:literal;)*) => {$(
        impl Json for $type {
            fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
                let digits = self.to_string();
                if $is_quoted { quoted(out, &digits) } else { out.extend_from_slice(digits.as_bytes()) }
            }

            fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
                let digits = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                // Division in Python and JavaScript can turn an integer into a number such as 30.0.
                digits.strip_suffix(".0").unwrap_or(&digits).parse().map_err(|_| not("a whole number", value))
            }

            fn is_zero(&self) -> bool {
                *self == 0
            }
        }
    )*};
}

numbers! {
    i64, true;
    u64, true;
    u32, false;
}

/// Only enums are `i32`.
impl Json for i32 {
    fn write(&self, out: &mut Vec<u8>, names: &[&str]) {
        match usize::try_from(*self).ok().and_then(|number| names.get(number)) {
            Some(name) => quoted(out, name),
            None => out.extend_from_slice(self.to_string().as_bytes()),
        }
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        let found =
            (0..).zip(names).find(|(_, name)| value.as_str().is_some_and(|it| it.eq_ignore_ascii_case(name)));
        let number = found.map(|(number, _)| number).or_else(|| i64::read(value, &[]).ok()?.try_into().ok());
        number.ok_or_else(|| not(&format!("one of {}", names.join(", ")), value))
    }

    fn is_zero(&self) -> bool {
        *self == 0
    }
}

/// Reads only what is written as a floating-point number. Any other value is zero.
impl Json for f64 {
    fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
        out.extend_from_slice(Value::from(*self).to_string().as_bytes());
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        Ok(value.as_f64().filter(|_| value.is_f64()).unwrap_or_default())
    }

    fn is_zero(&self) -> bool {
        *self == 0.0
    }
}

impl Json for bool {
    fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| not("true or false", value))
    }

    fn is_zero(&self) -> bool {
        !self
    }
}

impl Json for String {
    fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
        out.extend_from_slice(Value::from(self.as_str()).to_string().as_bytes());
    }

    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        value.as_str().map(str::to_owned).ok_or_else(|| "not a string".to_owned())
    }

    fn is_zero(&self) -> bool {
        self.is_empty()
    }
}

impl Json for Bytes {
    fn write(&self, out: &mut Vec<u8>, _: &[&str]) {
        out.push(b'"');
        let start = out.len();
        out.resize(start + self.len().div_ceil(3) * 4, 0);
        STANDARD.encode_slice(self, &mut out[start..]).expect("the buffer has the encoded length");
        out.push(b'"');
    }

    /// Accepts the standard and URL-safe alphabets, optional padding, and the line breaks that `base64` inserts.
    fn read(value: &Value, _: &[&str]) -> Result<Self, String> {
        let text = value.as_str().ok_or_else(|| not("base64", value))?.replace(['\r', '\n'], "");
        let bare = if text.len() % 4 == 0 { text.trim_end_matches('=') } else { &text };
        let decoded = BASE64_DECODER
            .decode(bare)
            .or_else(|_| BASE64_DECODER.decode(bare.replace('-', "+").replace('_', "/")));
        decoded.map(Into::into).map_err(|_| not("base64", value))
    }

    fn is_zero(&self) -> bool {
        self.is_empty()
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, out: &mut Vec<u8>, names: &[&str]) {
        if let Some(value) = self {
            value.write(out, names);
        }
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        T::read(value, names).map(Some)
    }

    fn is_zero(&self) -> bool {
        self.is_none()
    }
}

impl<T: Json> Json for Vec<T> {
    fn write(&self, out: &mut Vec<u8>, names: &[&str]) {
        out.push(b'[');
        for (number, item) in self.iter().enumerate() {
            out.extend((number > 0).then_some(b','));
            item.write(out, names);
        }
        out.push(b']');
    }

    fn read(value: &Value, names: &[&str]) -> Result<Self, String> {
        value
            .as_array()
            .ok_or_else(|| not("an array", value))?
            .iter()
            .map(|item| T::read(item, names))
            .collect()
    }

    fn is_zero(&self) -> bool {
        self.is_empty()
    }
}
