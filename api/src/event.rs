//! Events, each of which describes one change to a key or to another object.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::{exact_fields, response_fields};
use crate::{Instant, Key, Mode, Progress, SessionId, SessionState, Status, Value};

/// One change to a key or to another object, such as a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Event"))]
#[serde(into = "EventWire", try_from = "EventWire")]
#[non_exhaustive]
pub struct EventInfo {
    /// The resource type, such as `kv`, `sessions` or `locks`.
    #[doc(alias = "resource type")]
    pub family: String,
    /// The operation: `put`, `delete`, or one specific to the resource type, such as `acquire`.
    pub op: String,
    /// The key. Only present for the resource type `kv`.
    pub key: Option<Key>,
    /// The object's name, for all resource types except `kv`.
    pub name: Option<String>,
    /// The affected part of the object, such as a message, service instance or group member.
    pub item: Option<String>,
    /// The new value, if the event has one.
    pub value: Option<Value>,
    /// The number of changes to the key since it was created, including this one. It is 0 or absent for a delete.
    pub version: u64,
    /// The revision of the previous change. It is 0 or absent if the key did not exist.
    pub previous_revision: u64,
    /// True if the key did not exist before.
    pub create: bool,
    /// Why the event happened, if `op` does not say: `session_expired`, `session_closed` or `broken`; for a key at
    /// its deadline `expired`; for a removed message `acked`, `dead_lettered`, `expired`, `deleted`, `purged` or
    /// `redriven`; for a returned one `nacked` or `timed_out`. Newer servers may add causes.
    pub cause: Option<String>,
    /// The session that the key is attached to, or the session of the holder or waiter.
    pub session: Option<SessionId>,
    /// The fencing token, if the event is a grant.
    pub token: Option<u64>,
    /// The lock mode, if applicable.
    pub mode: Option<Mode>,
    /// Free-form text with which the client identified itself, if any.
    pub owner: Option<String>,
    /// The session's state, for an event about a live session.
    pub state: Option<SessionState>,
    /// The session's progress, if it reports any.
    pub progress: Option<Progress>,
    /// The W3C `traceparent` of the request that caused the event, if it was traced and the node still has it.
    pub traceparent: Option<String>,
    /// The user or token whose request caused the event, if authentication is enabled. It is absent on a grant or
    /// delivery that another client's request caused, such as a release.
    pub principal: Option<String>,
    /// Why a hold or a barrier was broken, or why a delivery failed.
    pub reason: Option<String>,
    /// The status of a service instance after the event.
    pub status: Option<Status>,
    /// The size in bytes of a value that was left out.
    pub size: Option<u64>,
    /// When the written key expires, if it has a deadline.
    pub expires_at: Option<Instant>,
    /// Where a message that is `sent` or `removed` came from, with its group and deduplication ID. Absent if it has none
    /// of these.
    pub origin: Option<Box<MessageOrigin>>,
}

/// Where a message was before it entered its queue, and the names that its sender gave it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MessageOrigin {
    /// The topic from which it was forwarded, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Its sequence number in that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The queue in which it became a dead letter, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Its ID in that queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Its message group, which for a forwarded message is its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The deduplication ID with which it was sent, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_id: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct EventWire {
    /// The resource type, such as `kv`, `sessions` or `locks`.
    family: String,
    /// The operation: `put`, `delete`, or one specific to the resource type, such as `acquire`.
    op: String,
    /// The key, if the resource type is `kv` and the key is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The object's name, for all resource types except `kv`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The affected part of the object, such as a message, service instance or group member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    item: Option<String>,
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The exact stored bytes in base64. Only present if `value` is JSON that was reformatted to fit on one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact_base64: Option<String>,
    /// The value's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// The number of changes to the key since it was created, including this one. It is 0 or absent for a delete.
    #[serde(default, skip_serializing_if = "is_zero")]
    version: u64,
    /// The revision of the previous change. It is 0 or absent if the key did not exist.
    #[serde(default, skip_serializing_if = "is_zero")]
    previous_revision: u64,
    /// True if the key did not exist before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    create: bool,
    /// Why the event happened, if `op` does not say: `session_expired`, `session_closed` or `broken`; for a key at
    /// its deadline `expired`; for a removed message `acked`, `dead_lettered`, `expired`, `deleted`, `purged` or
    /// `redriven`; for a returned one `nacked` or `timed_out`. Newer servers may add causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The session that the key is attached to, or the session of the holder or waiter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// The fencing token, if the event is a grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    /// The lock mode, if applicable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mode: Option<Mode>,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// The session's state, for an event about a live session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state: Option<SessionState>,
    /// The session's progress, if it reports any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    progress: Option<Progress>,
    /// The W3C `traceparent` of the request that caused the event, if it was traced and the node still has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    /// The user or token whose request caused the event, if authentication is enabled. It is absent on a grant or
    /// delivery that another client's request caused, such as a release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    principal: Option<String>,
    /// Why a hold or a barrier was broken, or why a delivery failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The status of a service instance after the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
    /// The size in bytes of a value that was left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    /// When the written key expires, if it has a deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires_at: Option<Instant>,
    /// Where a message that is `sent` or `removed` came from, with its group and deduplication ID. Absent if it has none
    /// of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<Box<MessageOrigin>>,
    /// This and `time` belong to a [`crate::HistoryEvent`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub time: Option<Instant>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<EventInfo> for EventWire {
    fn from(event: EventInfo) -> Self {
        let (key, key_base64) = event.key.as_ref().map_or((None, None), Key::to_fields);
        let ((value, value_base64, content_type), exact_base64) = response_fields(event.value.as_ref());
        let EventInfo { family, op, name, item, version, previous_revision, create, cause, session, .. } =
            event;
        let EventInfo {
            token,
            mode,
            owner,
            state,
            progress,
            traceparent,
            principal,
            reason,
            status,
            size,
            expires_at,
            origin,
            ..
        } = event;

        Self {
            family,
            op,
            key,
            key_base64,
            name,
            item,
            value,
            value_base64,
            exact_base64,
            content_type,
            version,
            previous_revision,
            create,
            cause,
            session,
            token,
            mode,
            owner,
            state,
            progress,
            traceparent,
            principal,
            reason,
            status,
            size,
            expires_at,
            origin,
            revision: None,
            time: None,
        }
    }
}

impl TryFrom<EventWire> for EventInfo {
    type Error = String;

    fn try_from(wire: EventWire) -> Result<Self, String> {
        let members = exact_fields((wire.value, wire.value_base64, wire.content_type), wire.exact_base64);
        Ok(Self {
            family: wire.family,
            op: wire.op,
            key: Key::from_fields(wire.key, wire.key_base64)?,
            name: wire.name,
            item: wire.item,
            value: Value::from_optional_fields(members).map_err(|error| error.to_string())?,
            version: wire.version,
            previous_revision: wire.previous_revision,
            create: wire.create,
            cause: wire.cause,
            session: wire.session,
            token: wire.token,
            mode: wire.mode,
            owner: wire.owner,
            state: wire.state,
            progress: wire.progress,
            traceparent: wire.traceparent,
            principal: wire.principal,
            reason: wire.reason,
            status: wire.status,
            size: wire.size,
            expires_at: wire.expires_at,
            origin: wire.origin,
        })
    }
}
