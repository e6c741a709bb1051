//! Request and response bodies for latches. A latch counts down to zero once and then stays open.

use serde::{Deserialize, Serialize};

use crate::Span;

/// Body of `PUT /v1/latches/{name}`. Set either `count` or `members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LatchConfig {
    /// The number of count-downs that open the latch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The IDs that must each count down to open the latch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The latch is deleted this long after its last use: 1 second to 1 year. If absent, it exists until it is deleted
    /// explicitly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
}

/// The current state of a latch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Latch {
    /// The latch's name.
    pub name: String,
    /// The initial count.
    pub count: u64,
    /// The number of count-downs remaining.
    pub left: u64,
    /// Whether the count has reached zero. An open latch lets all waiters pass and never closes again.
    pub open: bool,
    /// The first 100 declared members that have not counted down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The latch is deleted this long after its last use. Absent if it has no TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
}

/// Response of `count_down`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CountedDown {
    /// The initial count.
    pub count: u64,
    /// The number of count-downs remaining.
    pub left: u64,
    /// False if this ID had already counted down, or the latch was already open.
    pub counted: bool,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
