//! Response bodies for counters, which are also used to allocate blocks of IDs.

use serde::{Deserialize, Serialize};

/// Response of `GET /v1/counters/{name}`. A counter that was never written has the value 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Counter {
    /// The counter's name.
    pub name: String,
    /// The current value, within ±(2^53 - 1).
    pub value: i64,
    /// The revision of the last change, for use with `if_match`. It is 0 if the counter was never written.
    pub mod_revision: u64,
}

/// Response to adding to, setting or deleting a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Counted {
    /// The value after the request.
    pub value: i64,
    /// The value before the request. After `add?delta=100`, the numbers from `previous + 1` to `value` are reserved for
    /// the caller.
    pub previous: i64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
