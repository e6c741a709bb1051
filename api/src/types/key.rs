//! Keys and their JSON encoding: a string if the key is valid UTF-8, and base64 otherwise.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

/// A key in the key-value store: arbitrary bytes. In JSON it is the field `key`, or `key_base64` if it is not UTF-8.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    #[must_use]
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self(bytes.into())
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Returns the key as a string if it is valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }

    /// Returns the JSON fields `key` and `key_base64`, of which exactly one is set.
    pub(crate) fn to_fields(&self) -> (Option<String>, Option<String>) {
        match self.as_str() {
            Some(text) => (Some(text.to_owned()), None),
            None => (None, Some(BASE64.encode(&self.0))),
        }
    }

    /// Decodes a key from the JSON fields `key` and `key_base64`. Returns `None` if both are absent.
    ///
    /// # Errors
    /// Fails if both are present or the base64 is invalid.
    pub(crate) fn from_fields(text: Option<String>, base64: Option<String>) -> Result<Option<Self>, String> {
        match (text, base64) {
            (None, None) => Ok(None),
            (Some(text), None) => Ok(Some(Self(text.into()))),
            (None, Some(encoded)) => match BASE64.decode(&encoded) {
                Ok(bytes) => Ok(Some(Self(bytes.into()))),
                Err(error) => Err(format!("key_base64 is not base64: {error}")),
            },
            (Some(_), Some(_)) => Err("key and key_base64 are mutually exclusive".to_owned()),
        }
    }

    /// Like [`Self::from_fields`], for a key that is required.
    ///
    /// # Errors
    /// Fails if neither or both fields are present, or the base64 is invalid.
    pub(crate) fn from_required_fields(text: Option<String>, base64: Option<String>) -> Result<Self, String> {
        Self::from_fields(text, base64)?.ok_or_else(|| "key is missing".to_owned())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Key {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}
