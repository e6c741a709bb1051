//! Request and response bodies for locks.

use serde::{Deserialize, Serialize};

use crate::{Instant, SessionId, Span};

/// How a lock is held: `exclusive` (the default) by one session, or `shared` with other readers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Exclusive,
    Shared,
}

impl Mode {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Mode::Exclusive => "exclusive",
            Mode::Shared => "shared",
        }
    }
}

/// Response (200) to an acquire that was granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Acquired {
    /// The session that holds the lock.
    pub session: SessionId,
    /// The fencing token. It is greater than those of all earlier grants.
    pub token: u64,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The lock mode: exclusive or shared.
    #[serde(default)]
    pub mode: Mode,
    /// The number of earlier grants since the lock was last idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordinal: Option<u64>,
    /// The number of releases needed to end the hold. Only present if it is more than one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// Response (200) of `POST /v1/locks` when all the locks were granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcquiredMany {
    /// The session that holds the lock.
    pub session: SessionId,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The granted locks, sorted by name.
    pub items: Vec<AcquiredOne>,
}

/// One of several locks that were acquired together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AcquiredOne {
    /// The lock's name.
    pub name: String,
    /// The fencing token. It is greater than those of all earlier grants.
    pub token: u64,
    /// The lock mode: exclusive or shared.
    #[serde(default)]
    pub mode: Mode,
}

/// Response (202) to an acquire with `keep=true` whose wait timed out. The claim keeps its position in the wait queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Waiting {
    /// The waiting session.
    pub session: SessionId,
    /// The position in the wait queue. Position 1 is next.
    pub position: u64,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The holders and earlier waiters that block this claim.
    #[serde(default)]
    pub blockers: Vec<Blocker>,
    /// If present, the lock is not granted to any client before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_until: Option<Instant>,
}

/// A holder or earlier waiter that blocks an acquire. Listed in 202 responses and in the error `lock_held`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Blocker {
    /// The blocking session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The fencing token, if the blocker is a holder. Absent if it is a waiter further ahead in the wait queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// When the blocker was granted its claim or started waiting.
    pub since: Instant,
    /// Time until the session expires. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The blocker's mode. Only present for a lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The blocker's number of permits. Only present for a semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u64>,
}

/// Response to a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Released {
    /// The sessions that were granted the lock as a result.
    #[serde(default)]
    pub released_to: Vec<SessionId>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The number of releases still needed. Only present if the lock remains held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// Response to renewing or transferring a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Renewed {
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The fencing token of the hold.
    pub token: u64,
}

/// Response of `DELETE /v1/locks/{name}`, which breaks a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Broken {
    /// The previous holders, at most 500. Their fencing tokens are no longer valid.
    pub broken: Vec<Holder>,
    /// True if `broken` is truncated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub more: bool,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// A current holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Holder {
    /// The session that holds the lock.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The claim's free-form description, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The fencing token. It is greater than those of all earlier grants.
    pub token: u64,
    /// The lock mode: exclusive or shared.
    #[serde(default)]
    pub mode: Mode,
    /// When the lock was granted.
    pub since: Instant,
    /// Time until the session expires. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The number of times that the session has acquired the lock without releasing it.
    #[serde(default = "one")]
    pub count: u64,
    /// The number of earlier grants since the lock was last idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordinal: Option<u64>,
    /// True if the lock has been held for longer than its `max_hold`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub overdue: bool,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
pub(crate) fn is_false(flag: &bool) -> bool {
    !flag
}

fn one() -> u64 {
    1
}

/// A claim in a lock's wait queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Waiter {
    /// The waiting session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The claim's free-form description, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The lock mode: exclusive or shared.
    #[serde(default)]
    pub mode: Mode,
    /// When the claim started waiting.
    pub since: Instant,
    /// The position in the wait queue. Position 1 is next.
    pub position: u64,
}

/// Response of `GET /v1/locks/{name}`: the current state of a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lock {
    /// The lock's name.
    pub name: String,
    /// The current holders, at most 1000.
    #[serde(default)]
    pub holders: Vec<Holder>,
    /// True if `holders` is truncated.
    #[serde(default, skip_serializing_if = "is_false")]
    pub more_holders: bool,
    /// The waiters, in the order in which they will be granted the lock.
    #[serde(default)]
    pub waiters: Vec<Waiter>,
    /// The total number of waiters. Only present if `waiters` is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// The lock's configuration, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub config: Option<LockConfig>,
    /// If present, the lock is not granted to any client before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_until: Option<Instant>,
}

/// One edge of a wait cycle, listed in the error `would_deadlock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitsFor {
    /// The waiting session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The lock that this session waits for. The next session in the cycle holds it or is ahead in its wait queue.
    pub lock: String,
}

/// Body of `PUT /v1/locks/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LockConfig {
    /// How long the lock is unavailable after a holder's session expires: 0 to 60 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_delay: Option<Span>,
    /// A hold that lasts longer than this is reported as overdue, but is not released.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_hold: Option<Span>,
    /// If an exclusive hold ends sooner than this, the lock is unavailable for the rest of this duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_hold: Option<Span>,
}

/// One lock in a request that acquires several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LockRef {
    /// The lock's name.
    pub name: String,
    /// The lock mode: exclusive or shared.
    #[serde(default)]
    pub mode: Mode,
}

/// Body of `POST /v1/locks`, which acquires several locks atomically: all or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct AcquireMany {
    /// The locks to acquire.
    pub items: Vec<LockRef>,
}
