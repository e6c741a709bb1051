//! Queue messages, as they are sent and received.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::WaitingFor;
use crate::types::value::{exact_fields, optional_fields, response_fields};
use crate::{Instant, SessionId, Span, Value, ValueEncoding};

/// One message in the body of `POST /v1/queues/{name}/messages?batch=true`. To send a single message, put its value in
/// the body and pass the other fields as query parameters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSend"))]
#[serde(into = "SendWire", try_from = "SendWire")]
pub struct Send {
    /// The message's payload.
    pub value: Value,
    /// The message group, if any. By default, one message of a group is in flight at a time.
    pub group: Option<String>,
    /// The priority in a queue of kind `priority`: 0 to 9, highest first.
    pub priority: Option<u8>,
    /// How long to wait before the first delivery.
    pub delay: Option<Span>,
    /// The time after which the message expires and is no longer delivered.
    pub ttl: Option<Span>,
    /// A deduplication ID. Within the queue's `dedup_window`, sends with the same ID count as one message.
    pub dedup_id: Option<String>,
    /// The producer's ID for a barrier queue item. Each ID counts once per generation.
    pub id: Option<String>,
    /// Application-defined message headers.
    pub headers: BTreeMap<String, String>,
}

/// A batch of messages that is enqueued atomically and consecutively.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSendMany"))]
#[serde(deny_unknown_fields, default)]
pub struct SendMany {
    /// The messages, in order.
    pub items: Vec<Send>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct SendWire {
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The value's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// The message group, if any. By default, one message of a group is in flight at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The priority in a queue of kind `priority`: 0 to 9, highest first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    priority: Option<u8>,
    /// How long to wait before the first delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delay: Option<Span>,
    /// The time after which the message expires and is no longer delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl: Option<Span>,
    /// A deduplication ID. Within the queue's `dedup_window`, sends with the same ID count as one message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dedup_id: Option<String>,
    /// The producer's ID for a barrier queue item. Each ID counts once per generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// Application-defined message headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
}

impl From<Value> for Send {
    fn from(value: Value) -> Self {
        Self {
            value,
            group: None,
            priority: None,
            delay: None,
            ttl: None,
            dedup_id: None,
            id: None,
            headers: BTreeMap::new(),
        }
    }
}

impl From<Send> for SendWire {
    fn from(send: Send) -> Self {
        let Send { value, group, priority, delay, ttl, dedup_id, id, headers } = send;
        let (value, value_base64, content_type) = optional_fields(Some(&value));
        Self { value, value_base64, content_type, group, priority, delay, ttl, dedup_id, id, headers }
    }
}

impl TryFrom<SendWire> for Send {
    type Error = String;

    fn try_from(wire: SendWire) -> Result<Self, String> {
        let SendWire {
            value,
            value_base64,
            content_type,
            group,
            priority,
            delay,
            ttl,
            dedup_id,
            id,
            headers,
        } = wire;
        let value = Value::from_fields((value, value_base64, content_type)).map_err(|e| e.to_string())?;
        Ok(Self { value, group, priority, delay, ttl, dedup_id, id, headers })
    }
}

/// The state of a queue message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueMessageState"))]
#[serde(rename_all = "snake_case")]
pub enum MessageState {
    Ready,
    /// Waiting behind another message of its group.
    Blocked,
    Delayed,
    InFlight,
    /// A barrier queue item that is not, or not yet, available to receivers.
    Held,
}

/// The type of a barrier queue message that is not an ordinary item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueMessageRole"))]
#[serde(rename_all = "snake_case")]
pub enum MessageRole {
    /// Represents all items of its generation. Its receipt applies to all of them.
    Batch,
    /// Delivered after the last item of its generation.
    Finalizer,
}

/// A queue message, as returned by a receive or by a read that does not deliver it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueMessage"))]
#[serde(into = "MessageWire", try_from = "MessageWire")]
pub struct Message {
    /// The message's ID.
    pub id: String,
    /// Identifies this delivery for `ack`, `nack` and `renew`. Only the receiver of the message gets it.
    pub receipt: Option<String>,
    /// The message's state. Only present when messages are read without being received.
    pub state: Option<MessageState>,
    /// The message's payload.
    pub value: Value,
    /// The number of deliveries that count toward `max_deliveries`, including this one.
    pub deliveries: u32,
    /// When the message was sent.
    pub sent: Instant,
    /// The priority in a queue of kind `priority`: 0 to 9, highest first.
    pub priority: u8,
    /// The message group, if any. By default, one message of a group is in flight at a time.
    pub group: Option<String>,
    /// Application-defined message headers.
    pub headers: BTreeMap<String, String>,
    /// When the message expires and is no longer delivered.
    pub expires: Option<Instant>,
    /// When the visibility timeout or delay ends. Absent if the delivery ends only with its session.
    pub until: Option<Instant>,
    /// When the current delivery began. Only present for a message in flight.
    pub since: Option<Instant>,
    /// The session that the delivery is attached to, if any.
    pub session: Option<SessionId>,
    /// The reason that the consumer gave for the last failed delivery.
    pub reason: Option<String>,
    /// The message's origin. Only present for a dead letter.
    pub dead: Option<DeadLetter>,
    /// The ID that the producer gave to a barrier queue item.
    pub name: Option<String>,
    /// The type of a barrier queue message. Absent for an ordinary item.
    pub role: Option<MessageRole>,
    /// The generation of a released barrier queue item, or of a batch or finalizer message.
    pub generation: Option<u64>,
    /// The item's index in its released generation, starting at 0.
    pub ordinal: Option<u64>,
    /// The number of items in the released generation.
    pub size: Option<u64>,
    /// For the role `batch`: all items of the generation, in order.
    pub items: Option<Vec<Message>>,
}

/// A [`Message`] with the details of its delivery, or the reason why it waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "MessageWire", try_from = "MessageWire")]
#[non_exhaustive]
pub struct MessageInfo {
    pub message: Message,
    /// Time until the visibility timeout ends, counted from when the response was built. Absent if the delivery has none.
    /// A delivery with a session ends with the session or after `valid_for`, whichever is first.
    pub valid_for: Option<Span>,
    /// The `owner` of the receive, or else its session's name. Only present when a message in flight is read.
    pub owner: Option<String>,
    /// The size of the whole value in bytes. Only present with `preview`.
    pub value_size: Option<u64>,
    /// True if `preview` cut the value, so that the message has only its first bytes.
    pub truncated: bool,
    /// Why the message has not been delivered. Only present when a waiting message is read.
    pub waiting_for: Option<WaitingFor>,
    /// The deduplication ID with which the message was sent. Only present when a message is read.
    pub dedup_id: Option<String>,
    /// The topic to which the message was published, if a subscription has forwarded it.
    pub topic: Option<String>,
    /// The message's sequence number in that topic.
    pub seq: Option<u64>,
    /// The origin of that topic's message. Only present if it is a dead letter from a subscription.
    pub topic_dead: Option<crate::DeadLetter>,
    /// The W3C `traceparent` of the call that sent or published the message, if it was traced.
    pub traceparent: Option<String>,
}

impl From<Message> for MessageInfo {
    fn from(message: Message) -> Self {
        Self {
            message,
            valid_for: None,
            owner: None,
            value_size: None,
            truncated: false,
            waiting_for: None,
            dedup_id: None,
            topic: None,
            seq: None,
            topic_dead: None,
            traceparent: None,
        }
    }
}

impl From<MessageInfo> for MessageWire {
    fn from(info: MessageInfo) -> Self {
        let MessageInfo {
            message,
            valid_for,
            owner,
            value_size,
            truncated,
            waiting_for,
            dedup_id,
            topic,
            seq,
            topic_dead,
            traceparent,
        } = info;

        // The beginning of a value must not be mistaken for the whole text or JSON document.
        let wire = if truncated { ValueEncoding::Base64.scope(|| message.into()) } else { message.into() };
        Self {
            waiting_for,
            value_size,
            truncated,
            dedup_id,
            topic,
            seq,
            topic_dead,
            traceparent,
            valid_for,
            owner,
            ..wire
        }
    }
}

impl TryFrom<MessageWire> for MessageInfo {
    type Error = String;

    fn try_from(mut wire: MessageWire) -> Result<Self, String> {
        let MessageWire { valid_for, value_size, truncated, waiting_for, seq, .. } = wire;
        Ok(Self {
            valid_for,
            owner: wire.owner.take(),
            value_size,
            truncated,
            waiting_for,
            dedup_id: wire.dedup_id.take(),
            topic: wire.topic.take(),
            seq,
            topic_dead: wire.topic_dead.take(),
            traceparent: wire.traceparent.take(),
            message: wire.try_into()?,
        })
    }
}

/// The origin of a dead letter, and why it left its queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueDeadLetter"))]
pub struct DeadLetter {
    /// The name of the original queue.
    pub queue: String,
    /// The message's ID in the original queue.
    pub id: String,
    /// The number of deliveries from the original queue.
    pub deliveries: u32,
    /// Why it became a dead letter: `max_deliveries`, `fatal`, `overflow`, or the reason that the consumer gave.
    pub reason: String,
    /// When the message was originally sent.
    pub sent: Instant,
    /// The original priority, which a redrive restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The original message group, which a redrive restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The ID that the producer gave to the item, if it came from a barrier queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct MessageWire {
    /// The message's ID.
    id: String,
    /// Identifies this delivery for `ack`, `nack` and `renew`. Only the receiver of the message gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    receipt: Option<String>,
    /// The message's state. Only present when messages are read without being received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state: Option<MessageState>,
    /// Why the message has not been delivered. Only present when a waiting message is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    waiting_for: Option<WaitingFor>,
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
    /// The size of the whole value in bytes. Only present with `preview`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_size: Option<u64>,
    /// True if `preview` cut the value. `value_base64` then has its first bytes, which may end within a character.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
    /// The number of deliveries that count toward `max_deliveries`, including this one.
    #[serde(default)]
    deliveries: u32,
    /// When the message was sent.
    sent: Instant,
    /// The priority in a queue of kind `priority`: 0 to 9, highest first.
    #[serde(default, skip_serializing_if = "is_zero")]
    priority: u8,
    /// The message group, if any. By default, one message of a group is in flight at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// Application-defined message headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    /// The deduplication ID with which the message was sent. Only present when a message is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dedup_id: Option<String>,
    /// The topic to which the message was published, if a subscription has forwarded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    /// The message's sequence number in that topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    seq: Option<u64>,
    /// The origin of that topic's message. Only present if it is a dead letter from a subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topic_dead: Option<crate::DeadLetter>,
    /// The W3C `traceparent` of the call that sent or published the message, if it was traced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    /// When the message expires and is no longer delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<Instant>,
    /// When the visibility timeout or delay ends, by the cluster's clock. Absent if the delivery ends only with its
    /// session. A receiver should use `valid_for`, which does not depend on its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Instant>,
    /// Time until the visibility timeout ends, counted from when the response was built. Absent if the delivery has none.
    /// A delivery with a session ends with the session or after `valid_for`, whichever is first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    valid_for: Option<Span>,
    /// When the current delivery began. Only present for a message in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since: Option<Instant>,
    /// The session that the delivery is attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// The `owner` of the receive, or else its session's name. Only present when a message in flight is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// The reason that the consumer gave for the last failed delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The message's origin. Only present for a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dead: Option<DeadLetter>,
    /// The ID that the producer gave to a barrier queue item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The type of a barrier queue message. Absent for an ordinary item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<MessageRole>,
    /// The generation of a released barrier queue item, or of a batch or finalizer message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    /// The item's index in its released generation, starting at 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ordinal: Option<u64>,
    /// The number of items in the released generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
    /// For the role `batch`: all items of the generation, in order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    items: Option<Vec<Message>>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(priority: &u8) -> bool {
    *priority == 0
}

impl From<Message> for MessageWire {
    fn from(message: Message) -> Self {
        let ((value, value_base64, content_type), exact_base64) = response_fields(Some(&message.value));
        let Message { id, receipt, state, value: _, deliveries, sent, priority, group, headers, .. } =
            message;
        let Message { expires, until, since, session, reason, dead, .. } = message;
        let Message { name, role, generation, ordinal, size, items, .. } = message;

        Self {
            id,
            receipt,
            state,
            value,
            value_base64,
            exact_base64,
            content_type,
            value_size: None,
            truncated: false,
            waiting_for: None,
            deliveries,
            sent,
            priority,
            group,
            headers,
            dedup_id: None,
            topic: None,
            seq: None,
            topic_dead: None,
            traceparent: None,
            expires,
            until,
            valid_for: None,
            since,
            session,
            owner: None,
            reason,
            dead,
            name,
            role,
            generation,
            ordinal,
            size,
            items,
        }
    }
}

impl TryFrom<MessageWire> for Message {
    type Error = String;

    fn try_from(wire: MessageWire) -> Result<Self, String> {
        let value = Value::from_fields(exact_fields(
            (wire.value, wire.value_base64, wire.content_type),
            wire.exact_base64,
        ));
        Ok(Self {
            id: wire.id,
            receipt: wire.receipt,
            state: wire.state,
            value: value.map_err(|error| error.to_string())?,
            deliveries: wire.deliveries,
            sent: wire.sent,
            priority: wire.priority,
            group: wire.group,
            headers: wire.headers,
            expires: wire.expires,
            until: wire.until,
            since: wire.since,
            session: wire.session,
            reason: wire.reason,
            dead: wire.dead,
            name: wire.name,
            role: wire.role,
            generation: wire.generation,
            ordinal: wire.ordinal,
            size: wire.size,
            items: wire.items,
        })
    }
}
