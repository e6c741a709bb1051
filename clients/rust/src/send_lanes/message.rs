//! Describes a message that can travel both alone and in a batch.

use std::collections::BTreeMap;

use coracle_api::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::ApiCall;
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

/// A larger value gains nothing from a batch, which has to encode it.
const MAX_VALUE_BYTES: usize = 32 << 10;
const MAX_CONTENT_TYPE_BYTES: usize = 255;

/// A send or publish. Its single call and its batch item must have the same effect.
pub(crate) trait Combinable: Send + Sync + 'static {
    /// The result of one message, which is also the response to its single call.
    type Output: DeserializeOwned + Send;

    fn client(&self) -> &Coracle;

    fn single_call(&self) -> ApiCall;

    fn batch_item(&self) -> &impl Serialize;

    /// Returns the result of each message from the response to a batch of `size`.
    fn batch_results(response: &ApiResponse, size: usize) -> Result<Vec<Self::Output>, Error>;
}

/// Returns whether a batch item stores this value and these headers exactly as a single call of `client` does.
pub(crate) fn is_exact_in_batch(client: &Coracle, value: &Value, headers: &BTreeMap<String, String>) -> bool {
    !client.is_traced()
        && !client.transport.show_only
        && value.bytes.len() <= MAX_VALUE_BYTES
        && is_verbatim_type(&value.content_type)
        && headers.iter().all(|(name, text)| is_lower_case_word(name) && is_verbatim_header(text))
}

/// The server checks, trims or replaces other content types in a single call, but not in a batch.
fn is_verbatim_type(content_type: &str) -> bool {
    let is_token = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.+-".contains(&byte))
    };
    let essence = content_type.split(';').next().unwrap_or_default();
    let (kind, subtype) = essence.split_once('/').unwrap_or_default();

    content_type.len() <= MAX_CONTENT_TYPE_BYTES
        && is_verbatim_header(content_type)
        && is_token(kind)
        && is_token(subtype)
        && !kind.eq_ignore_ascii_case("multipart")
        && !subtype.eq_ignore_ascii_case("x-www-form-urlencoded")
}

fn is_lower_case_word(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn is_verbatim_header(text: &str) -> bool {
    !text.is_empty() && text.trim_ascii() == text && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}
