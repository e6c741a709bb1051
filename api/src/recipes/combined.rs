//! Bodies of the requests that carry several independent sends or publishes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The most sends in one request.
pub const MAX_COMBINED_SENDS: usize = 100;

/// Several independent requests for `POST …/messages`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct CombinedSends {
    /// From 1 to 100 sends.
    pub sends: Vec<CombinedSend>,
}

/// One request for `POST …/messages`. It has the credentials of the request that carries it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CombinedSend {
    /// The percent-encoded query without `?`. It cannot have `wait`, `hold` or `batch`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub query: String,
    /// The HTTP headers, such as `Content-Type`, `Idempotency-Key` and `traceparent`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The body in base64.
    pub base64: String,
}

/// The responses to combined sends.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CombinedResults {
    /// One result per send, in request order.
    pub results: Vec<CombinedResult>,
}

/// The response that a send or a renewal would have got alone.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CombinedResult {
    /// The HTTP status.
    pub status: u16,
    /// The seconds of the `Retry-After` header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after: Option<u64>,
    /// The result, or a problem.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, serde_json::Value>"))]
    pub body: Box<RawValue>,
}
