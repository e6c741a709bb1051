//! Response bodies for fences. A fence records the highest fencing token that an external store has seen.

use serde::{Deserialize, Serialize};

/// Response of `GET /v1/fences/{resource}`. A fence that was never checked has the token 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Fence {
    /// The name of the protected resource.
    pub name: String,
    /// The highest fencing token seen so far.
    pub token: u64,
    /// The revision at which `token` was last raised, or 0 if the fence was never checked.
    pub mod_revision: u64,
}

/// Response to a successful fence check. Lower tokens are rejected from now on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FencePassed {
    /// The fencing token that was accepted.
    pub token: u64,
    /// The highest token before this check. Absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<u64>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
