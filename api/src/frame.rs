//! The frames of watch streams. Each is sent as one line of JSON (NDJSON) or as one server-sent event.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::{exact_fields, response_fields};
use crate::{Entry, Instant, Key, Mode, Problem, Progress, SessionId, SessionState, Value};

/// Why the server ends a stream. In every case, resume on another node after the last revision received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ByeReason {
    /// The node is shutting down.
    Shutdown,
    /// The number of frames requested with `limit` has been sent.
    Limit,
    /// The node has lost contact with its cluster.
    NoLeader,
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// One frame of a watch. `I` is the item type of the watched resource, such as [`Entry`] or [`crate::Lock`].
#[derive(Debug, Clone, PartialEq)]
pub enum Frame<I = Entry> {
    /// The state at `revision`. A large snapshot is split into frames, of which all but the last have `more` set.
    Snapshot { revision: u64, items: Vec<I>, more: bool },
    /// The watch has caught up. Later frames are live changes.
    Synced { revision: u64 },
    /// All changes of one revision to the watched objects. A revision is never split across frames.
    Change { revision: u64, time: Instant, events: Vec<Event> },
    /// There are no further changes up to `revision`.
    Progress { revision: u64 },
    /// The changes after `from`, up to and including `to`, have been compacted. A snapshot follows.
    Gap { from: u64, to: u64 },
    /// The stream ends because the client read too slowly. Resume after `revision`.
    Lagged { revision: u64 },
    /// The server ends the stream. Resume after `revision`.
    Bye { reason: ByeReason, revision: u64 },
    /// The stream ends with an error.
    Error { problem: Problem },
    /// A frame type that this version does not know. Ignore it.
    Other { kind: String },
}

impl<I> Frame<I> {
    /// Returns the value of the JSON field `type`, which is also the name of the server-sent event.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Frame::Snapshot { .. } => "snapshot",
            Frame::Synced { .. } => "synced",
            Frame::Change { .. } => "change",
            Frame::Progress { .. } => "progress",
            Frame::Gap { .. } => "gap",
            Frame::Lagged { .. } => "lagged",
            Frame::Bye { .. } => "bye",
            Frame::Error { .. } => "error",
            Frame::Other { kind } => kind,
        }
    }

    /// Returns the revision after which to resume once this frame is processed. An incomplete snapshot has none.
    #[must_use]
    pub fn resume_after(&self) -> Option<u64> {
        match self {
            Frame::Snapshot { revision, more: false, .. }
            | Frame::Synced { revision }
            | Frame::Change { revision, .. }
            | Frame::Progress { revision }
            | Frame::Lagged { revision }
            | Frame::Bye { revision, .. } => Some(*revision),
            Frame::Snapshot { .. } | Frame::Gap { .. } | Frame::Error { .. } | Frame::Other { .. } => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct FrameWire<I> {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time: Option<Instant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    events: Option<Vec<Event>>,
    #[serde(default = "no_items", skip_serializing_if = "Option::is_none")]
    items: Option<Vec<I>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<ByeReason>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
}

// A plain `#[serde(default)]` would require `I: Default`.
fn no_items<I>() -> Option<Vec<I>> {
    None
}

impl<I: Serialize + Clone> Serialize for Frame<I> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut wire = FrameWire {
            kind: self.kind().to_owned(),
            revision: None,
            time: None,
            events: None,
            items: None,
            more: None,
            from: None,
            to: None,
            reason: None,
            problem: None,
        };
        match self.clone() {
            Frame::Snapshot { revision, items, more } => {
                (wire.revision, wire.items, wire.more) = (Some(revision), Some(items), more.then_some(true));
            }
            Frame::Change { revision, time, events } => {
                (wire.revision, wire.time, wire.events) = (Some(revision), Some(time), Some(events));
            }
            Frame::Synced { revision } | Frame::Progress { revision } | Frame::Lagged { revision } => {
                wire.revision = Some(revision);
            }
            Frame::Gap { from, to } => (wire.from, wire.to) = (Some(from), Some(to)),
            Frame::Bye { reason, revision } => (wire.reason, wire.revision) = (Some(reason), Some(revision)),
            Frame::Error { problem } => wire.problem = Some(problem),
            Frame::Other { .. } => {}
        }
        wire.serialize(serializer)
    }
}

impl<'de, I: Deserialize<'de>> Deserialize<'de> for Frame<I> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error as _;

        let wire = FrameWire::<I>::deserialize(deserializer)?;
        let revision = wire.revision.ok_or_else(|| D::Error::missing_field("revision"));
        Ok(match wire.kind.as_str() {
            "snapshot" => Frame::Snapshot {
                revision: revision?,
                items: wire.items.unwrap_or_default(),
                more: wire.more.unwrap_or(false),
            },
            "synced" => Frame::Synced { revision: revision? },
            "change" => Frame::Change {
                revision: revision?,
                time: wire.time.unwrap_or_else(|| Instant::from_unix_ms(0)),
                events: wire.events.ok_or_else(|| D::Error::missing_field("events"))?,
            },
            "progress" => Frame::Progress { revision: revision? },
            "gap" => Frame::Gap {
                from: wire.from.ok_or_else(|| D::Error::missing_field("from"))?,
                to: wire.to.ok_or_else(|| D::Error::missing_field("to"))?,
            },
            "lagged" => Frame::Lagged { revision: revision? },
            "bye" => Frame::Bye { reason: wire.reason.unwrap_or(ByeReason::Other), revision: revision? },
            "error" => {
                Frame::Error { problem: wire.problem.ok_or_else(|| D::Error::missing_field("problem"))? }
            }
            _ => Frame::Other { kind: wire.kind },
        })
    }
}

/// One change to a key or to another object, such as a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "EventWire", try_from = "EventWire")]
pub struct Event {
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
    /// The reason for a change that no request asked for directly, such as `session_expired`.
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
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct EventWire {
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
    /// The reason for a change that no request asked for directly, such as `session_expired`.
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
    progress: Option<Progress>,
    /// The W3C `traceparent` of the request that caused the event, if it was traced and the node still has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<Event> for EventWire {
    fn from(event: Event) -> Self {
        let (key, key_base64) = event.key.as_ref().map_or((None, None), Key::to_fields);
        let ((value, value_base64, content_type), exact_base64) = response_fields(event.value.as_ref());
        let Event { family, op, name, item, version, previous_revision, create, cause, session, .. } = event;
        let Event { token, mode, owner, state, progress, traceparent, .. } = event;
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
        }
    }
}

impl TryFrom<EventWire> for Event {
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
        })
    }
}
