//! Request and response bodies for sessions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Instant, Mode, SessionId, Span};

/// What happens to a session's keys when it expires or is closed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OnExpire {
    /// The keys are kept, and the claims are released.
    Release,
    /// The keys are deleted, and the claims are released.
    #[default]
    Delete,
}

/// The liveness state of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SessionState {
    Active,
    /// Two thirds of the TTL have passed without a renewal.
    Suspect,
    /// The session is alive, but its progress has not changed for `stall_after`.
    Stalled,
    Expired,
    #[serde(other)]
    Unknown,
}

/// Body of `POST /v1/sessions`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SessionCreate {
    /// The time to live: 1 second to 24 hours, default 15 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// A descriptive name for the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Application-defined metadata.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// What happens to the session's keys when it ends. The default is `delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_expire: Option<OnExpire>,
    /// How long a lock is unavailable after this session expires while holding it: 0 to 60 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_delay: Option<Span>,
    /// The session is stalled if its progress does not change for this long: 1 second to 24 hours. If absent, it never
    /// stalls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall_after: Option<Span>,
}

/// Response of `POST /v1/sessions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionCreated {
    /// The session's ID.
    pub id: SessionId,
    /// The session's time to live.
    pub ttl: Span,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// The progress that a session reports for its work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Progress {
    /// The completion percentage, 0 to 100.
    pub percent: u8,
    /// A free-form description of the progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The optional body of `POST /v1/sessions/{id}/renew`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SessionRenew {
    /// New progress to report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// New metadata for the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<BTreeMap<String, String>>,
}

/// Response to renewing a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionRenewed {
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The claims that the session holds.
    #[serde(default)]
    pub holds: Vec<Hold>,
    /// True if the session's progress has not changed for its `stall_after`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// What the session has lost since the revision `lost_after`, oldest first.
    #[serde(default)]
    pub lost: Vec<Lost>,
    /// The request's `after` or the oldest revision still in history, whichever is later.
    #[serde(default)]
    pub lost_after: u64,
    /// `lost` is complete up to this revision. Pass it as `after` in the next renewal.
    #[serde(default)]
    pub revision: u64,
}

/// A claim, key or other item that a live session lost without releasing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lost {
    /// The resource type, such as `locks` or `kv`.
    #[doc(alias = "resource type")]
    pub family: String,
    /// The object's name, or the key.
    pub name: String,
    /// The part of the object, if any: the ID of a service instance, group member or message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The fencing token of the grant, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// `broken`, `removed`, `deleted` or `taken`. An item can be taken by another writer, a visibility timeout or an
    /// operator.
    pub reason: String,
    /// The revision at which it was lost.
    pub revision: u64,
}

/// An item attached to a session other than a key or claim: a service instance, group membership or delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Attached {
    /// The resource type, such as `locks` or `kv`.
    pub family: String,
    /// The object's name.
    pub name: String,
    /// The part of the object, if any: the ID of a service instance, group member or message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The item's state, which depends on the resource type: `attached`, `joined` or `delivered`.
    pub state: String,
}

/// A claim that a session holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SessionHold"))]
pub struct Hold {
    /// The resource type, such as `locks` or `kv`.
    #[doc(alias = "resource type")]
    pub family: String,
    /// The object's name.
    pub name: String,
    /// The fencing token. It is greater than those of all earlier grants.
    pub token: u64,
    /// The lock mode. Absent for resource types that have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
}

/// A claim with which a session is waiting in a wait queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SessionWait"))]
pub struct Wait {
    /// The resource type, such as `locks` or `kv`.
    pub family: String,
    /// The object's name.
    pub name: String,
    /// The position in the wait queue. Position 1 is next.
    pub position: u64,
}

/// Identifies something that a session holds or held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SessionClaim"))]
pub struct Claim {
    /// The resource type, such as `locks` or `kv`.
    pub family: String,
    /// The object's name.
    pub name: String,
    /// The part of the object, if any: the ID of a service instance, group member or message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The fencing token of the grant, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
}

/// The current state of a session, as returned by `GET /v1/sessions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[doc(alias = "lease")]
pub struct Session {
    /// The session's ID.
    pub id: SessionId,
    /// A descriptive name for the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The principal that opened the session, such as the name in a client certificate, or `anonymous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The session's liveness state.
    pub state: SessionState,
    /// The session's time to live.
    pub ttl: Span,
    /// Time until the session expires, according to the Raft leader. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// What happens to the session's keys when it ends. The default is `delete`.
    #[serde(default)]
    pub on_expire: OnExpire,
    /// How long a lock is unavailable after this session expires while holding it: 0 to 60 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_delay: Option<Span>,
    /// The session is stalled if its progress does not change for this long: 1 second to 24 hours. If absent, it never
    /// stalls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall_after: Option<Span>,
    /// Since when the progress has not changed. Only present for a stalled session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_since: Option<Instant>,
    /// Application-defined metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// The progress that the session last reported, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub progress: Option<Progress>,
    /// When the session was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Instant>,
    /// The revision at which the session was created.
    pub create_revision: u64,
    /// The claims that the session holds.
    #[serde(default)]
    pub holds: Vec<Hold>,
    /// The claims with which the session is waiting.
    #[serde(default)]
    pub waits: Vec<Wait>,
    /// Service instances, group memberships and other items attached to the session.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<Attached>,
    /// The keys attached to the session. Keys that are not valid UTF-8 are percent-encoded.
    #[serde(default)]
    pub keys: Vec<String>,
}

/// A session in a list with `brief=true`, which counts what is attached to it instead of listing it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SessionBrief {
    /// The session's ID.
    pub id: SessionId,
    /// A descriptive name for the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The principal that opened the session, such as the name in a client certificate, or `anonymous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The session's liveness state.
    pub state: SessionState,
    /// The session's time to live.
    pub ttl: Span,
    /// Time until the session expires, according to the Raft leader. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// What happens to the session's keys when it ends. The default is `delete`.
    #[serde(default)]
    pub on_expire: OnExpire,
    /// How long a lock is unavailable after this session expires while holding it: 0 to 60 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_delay: Option<Span>,
    /// The session is stalled if its progress does not change for this long: 1 second to 24 hours. If absent, it never
    /// stalls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall_after: Option<Span>,
    /// Since when the progress has not changed. Only present for a stalled session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_since: Option<Instant>,
    /// Application-defined metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// The progress that the session last reported, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub progress: Option<Progress>,
    /// When the session was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Instant>,
    /// The revision at which the session was created.
    pub create_revision: u64,
    /// How much is attached to the session.
    pub counts: AttachmentCounts,
}

/// The lengths of the lists in a full session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SessionCounts"))]
#[non_exhaustive]
pub struct AttachmentCounts {
    /// The number of claims that the session holds.
    pub holds: u64,
    /// The number of claims with which the session is waiting.
    pub waits: u64,
    /// The number of service instances, group memberships and other items.
    pub items: u64,
    /// The number of keys.
    pub keys: u64,
}

impl SessionBrief {
    /// Replaces the lists of `session` with `counts`.
    #[must_use]
    pub fn new(session: Session, counts: AttachmentCounts) -> Self {
        Self {
            id: session.id,
            name: session.name,
            owner: session.owner,
            state: session.state,
            ttl: session.ttl,
            valid_for: session.valid_for,
            on_expire: session.on_expire,
            lock_delay: session.lock_delay,
            stall_after: session.stall_after,
            stalled_since: session.stalled_since,
            meta: session.meta,
            progress: session.progress,
            created: session.created,
            create_revision: session.create_revision,
            counts,
        }
    }
}

/// Response of `DELETE /v1/sessions/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionClosed {
    /// What was released by closing the session.
    #[serde(default)]
    pub released: Vec<Claim>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
