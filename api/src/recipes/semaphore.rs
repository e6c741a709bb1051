//! Request and response bodies for semaphores.

use serde::{Deserialize, Serialize};

use crate::recipes::lock::is_false;
use crate::{Instant, SessionId, Span};

/// Response (200) to an acquire that was granted its permits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PermitsAcquired {
    /// The session that holds the permits.
    pub session: SessionId,
    /// The fencing token. Each holder has its own, which is greater than those of all earlier grants.
    pub token: u64,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The number of permits held.
    pub permits: u64,
}

/// Body of `PUT /v1/semaphores/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SemaphoreConfig {
    /// The total number of permits.
    pub limit: u64,
}

/// Response of `GET /v1/semaphores/{name}`: the current state of a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Semaphore {
    /// The semaphore's name.
    pub name: String,
    /// The total number of permits.
    pub limit: u64,
    /// The number of available permits. It is 0 if the limit was lowered below the number held.
    pub free: u64,
    /// The current holders, at most 1000.
    #[serde(default)]
    pub holders: Vec<PermitHolder>,
    /// True if `holders` is truncated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub more_holders: bool,
    /// The waiters, in the order in which they will be granted permits.
    #[serde(default)]
    pub waiters: Vec<PermitWaiter>,
    /// The total number of waiters. Only present if `waiters` is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
}

/// A session that holds permits of a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PermitHolder {
    /// The session that holds the permits.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The claim's free-form description, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The fencing token. It is greater than those of all earlier grants.
    pub token: u64,
    /// The number of permits held.
    pub permits: u64,
    /// When the permits were granted.
    pub since: Instant,
    /// Time until the session expires. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
}

/// A claim in a semaphore's wait queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PermitWaiter {
    /// The waiting session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The claim's free-form description, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The number of permits requested.
    pub permits: u64,
    /// When the claim started waiting.
    pub since: Instant,
    /// The position in the wait queue. Position 1 is next.
    pub position: u64,
}

/// Response of `DELETE /v1/semaphores/{name}`, which breaks a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PermitsBroken {
    /// The previous holders, at most 500. Their fencing tokens are no longer valid.
    pub broken: Vec<PermitHolder>,
    /// True if `broken` is truncated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub more: bool,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
