//! Request and response bodies for topics: retention settings, messages, streams and subscriptions.

pub(crate) mod subscription;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub use self::subscription::{HeldBack, SubscriptionInfo, SubscriptionMode, SubscriptionSpec, TopicBatch};
use crate::types::value::{exact_fields, optional_fields, response_fields};
use crate::{ByeReason, Instant, Overflow, Problem, Span, Value};

/// A topic's retention limits (`PUT /v1/topics/{topic}`). An omitted setting keeps its value, `null` returns it to its
/// default, and 0 means no limit. A limit that you set removes even messages that a subscription still needs. A default
/// limit never does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct TopicConfig {
    /// The maximum age of a message. The default is 24 hours, or no limit if `max_per_key` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<Span>,
    /// The maximum total size in bytes, default 64 MiB. A message counts as its body, key and headers plus 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub max_bytes: Option<u64>,
    /// The maximum number of retained messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_messages: Option<u64>,
    /// How many of each key's newest messages are retained, at most 100. With 1, the topic is a table of current
    /// values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_per_key: Option<u64>,
    /// What happens when `max_bytes` or `max_messages` is reached. The default is `drop_oldest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overflow: Option<Overflow>,
    /// Whether a full topic rejects publishes even if all its subscriptions have finished with some messages. By default,
    /// it removes those messages to make room. It requires `overflow=reject`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_handled: Option<bool>,
}

/// The current state of a topic, or of a pattern that has subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Topic {
    /// The topic's name, or the pattern.
    pub name: String,
    /// The number of retained messages.
    pub messages: u64,
    /// The size of the retained messages, in bytes.
    pub bytes: u64,
    /// The sequence number of the last message published, even if it is no longer retained, or 0 if there was none.
    pub last_seq: u64,
    /// The sequence number of the oldest retained message. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_seq: Option<u64>,
    /// When the oldest retained message was published. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_time: Option<Instant>,
    /// The number of subscriptions to this name.
    pub subscriptions: u64,
    /// The number of subscriptions to the patterns that match this topic. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern_subscriptions: Option<u64>,
    /// The retention limits. One that has its default is omitted. Absent for a pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub config: Option<TopicConfig>,
    /// Whether the limits were set explicitly rather than being the defaults.
    pub configured: bool,
}

/// Response to a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Published {
    /// The sequence number of the first message. Only present for a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_seq: Option<u64>,
    /// The sequence number of the message, or of a batch's last message. It is 0 if the caller may not read the topic.
    pub seq: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to deleting a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicDeleted {
    /// The number of messages deleted.
    pub messages: u64,
    /// The number of subscriptions deleted.
    pub subscriptions: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Body of a publish with `batch=true`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PublishBatch {
    /// The messages, in order.
    pub items: Vec<PublishItem>,
}

/// One message of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "PublishWire", try_from = "PublishWire")]
pub struct PublishItem {
    /// The message key, if any. It is used by `max_per_key` and by subscription filters.
    pub key: Option<String>,
    /// The time after which the message expires.
    pub ttl: Option<Span>,
    /// Application-defined message headers.
    pub headers: BTreeMap<String, String>,
    /// The message's payload.
    pub value: Value,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct PublishWire {
    /// The message key, if any. It is used by `max_per_key` and by subscription filters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The time after which the message expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ttl: Option<Span>,
    /// Application-defined message headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The value's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
}

impl From<PublishItem> for PublishWire {
    fn from(item: PublishItem) -> Self {
        let PublishItem { key, ttl, headers, value } = item;
        let (value, value_base64, content_type) = optional_fields(Some(&value));
        Self { key, ttl, headers, value, value_base64, content_type }
    }
}

impl TryFrom<PublishWire> for PublishItem {
    type Error = String;

    fn try_from(wire: PublishWire) -> Result<Self, String> {
        let PublishWire { key, ttl, headers, value, value_base64, content_type } = wire;
        let value =
            Value::from_fields((value, value_base64, content_type)).map_err(|error| error.to_string())?;
        Ok(Self { key, ttl, headers, value })
    }
}

/// A message of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "MessageWire", try_from = "MessageWire")]
pub struct TopicMessage {
    /// The name of the topic that the message was published to.
    pub topic: String,
    /// The message's sequence number in its topic.
    pub seq: u64,
    /// The revision at which the message was published.
    pub revision: u64,
    /// When the message was published.
    pub time: Instant,
    /// The message key, if any. It is used by `max_per_key` and by subscription filters.
    pub key: Option<String>,
    /// The message's payload.
    pub value: Value,
    /// Application-defined message headers.
    pub headers: BTreeMap<String, String>,
    /// When the message expires. Absent if it has no TTL.
    pub expires: Option<Instant>,
    /// The message's origin. Only present for a dead letter from a subscription.
    pub dead: Option<DeadLetter>,
}

/// The origin of a dead letter: the subscription that failed to process the message, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TopicDeadLetter"))]
pub struct DeadLetter {
    /// The topic that the message was originally published to.
    pub topic: String,
    /// The message's sequence number in the original topic.
    pub seq: u64,
    /// The topic or pattern of the subscription.
    pub subject: String,
    /// The subscription's name.
    pub subscription: String,
    /// The number of times that the message was delivered.
    pub deliveries: u64,
    /// Why the message became a dead letter.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A message that a subscription has delivered to a receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "MessageWire", try_from = "MessageWire")]
pub struct TopicDelivery {
    /// Identifies a subscription's delivery for `ack`, `nack` and `renew`.
    pub receipt: String,
    /// The number of times that the subscription has delivered the message, starting at 1.
    pub deliveries: u64,
    /// When the delivery's visibility timeout ends. Absent if the delivery ends only with its session.
    pub until: Option<Instant>,
    /// The delivered message.
    pub message: TopicMessage,
}

/// A [`TopicDelivery`] with the time for which it is valid, and its trace context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "MessageWire", try_from = "MessageWire")]
#[non_exhaustive]
pub struct TopicDeliveryInfo {
    pub delivery: TopicDelivery,
    /// Time until the visibility timeout ends, counted from when the response was built. Absent if the delivery has none.
    /// A delivery with a session ends with the session or after `valid_for`, whichever is first.
    pub valid_for: Option<Span>,
    /// The W3C `traceparent` of the call that published the message, if it was traced.
    pub traceparent: Option<String>,
}

impl From<TopicDelivery> for TopicDeliveryInfo {
    fn from(delivery: TopicDelivery) -> Self {
        Self { delivery, valid_for: None, traceparent: None }
    }
}

impl From<TopicDeliveryInfo> for MessageWire {
    fn from(TopicDeliveryInfo { delivery, valid_for, traceparent }: TopicDeliveryInfo) -> Self {
        Self { valid_for, traceparent, ..delivery.into() }
    }
}

impl TryFrom<MessageWire> for TopicDeliveryInfo {
    type Error = String;

    fn try_from(mut wire: MessageWire) -> Result<Self, String> {
        Ok(Self {
            valid_for: wire.valid_for,
            traceparent: wire.traceparent.take(),
            delivery: wire.try_into()?,
        })
    }
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct MessageWire {
    /// Identifies a subscription's delivery for `ack`, `nack` and `renew`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    receipt: Option<String>,
    /// The number of times that the subscription has delivered the message, starting at 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deliveries: Option<u64>,
    /// When the delivery's visibility timeout ends, by the cluster's clock. Absent if the delivery ends only with its
    /// session. A receiver should use `valid_for`, which does not depend on its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Instant>,
    /// Time until the visibility timeout ends, counted from when the response was built. Absent if the delivery has none.
    /// A delivery with a session ends with the session or after `valid_for`, whichever is first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    valid_for: Option<Span>,
    /// For a subscription's delivery, the W3C `traceparent` of the call that published the message, if it was traced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    /// The name of the topic that the message was published to.
    topic: String,
    /// The message's sequence number in its topic.
    seq: u64,
    /// The revision at which the message was published.
    revision: u64,
    /// When the message was published.
    time: Instant,
    /// The message key, if any. It is used by `max_per_key` and by subscription filters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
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
    /// Application-defined message headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    /// When the message expires. Absent if it has no TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<Instant>,
    /// The message's origin. Only present for a dead letter from a subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dead: Option<DeadLetter>,
}

impl From<TopicMessage> for MessageWire {
    fn from(message: TopicMessage) -> Self {
        let TopicMessage { topic, seq, revision, time, key, value, headers, expires, dead } = message;
        let ((value, value_base64, content_type), exact_base64) = response_fields(Some(&value));
        Self {
            receipt: None,
            deliveries: None,
            until: None,
            valid_for: None,
            traceparent: None,
            topic,
            seq,
            revision,
            time,
            key,
            value,
            value_base64,
            exact_base64,
            content_type,
            headers,
            expires,
            dead,
        }
    }
}

impl TryFrom<MessageWire> for TopicMessage {
    type Error = String;

    fn try_from(wire: MessageWire) -> Result<Self, String> {
        let MessageWire { topic, seq, revision, time, key, headers, expires, dead, .. } = wire;
        let members = exact_fields((wire.value, wire.value_base64, wire.content_type), wire.exact_base64);
        let value = Value::from_fields(members).map_err(|error| error.to_string())?;
        Ok(Self { topic, seq, revision, time, key, value, headers, expires, dead })
    }
}

impl From<TopicDelivery> for MessageWire {
    fn from(delivery: TopicDelivery) -> Self {
        let TopicDelivery { receipt, deliveries, until, message } = delivery;
        Self { receipt: Some(receipt), deliveries: Some(deliveries), until, ..message.into() }
    }
}

impl TryFrom<MessageWire> for TopicDelivery {
    type Error = String;

    fn try_from(mut wire: MessageWire) -> Result<Self, String> {
        let receipt = wire.receipt.take().ok_or("receipt is missing")?;
        let deliveries = wire.deliveries.ok_or("deliveries is missing")?;
        Ok(Self { receipt, deliveries, until: wire.until, message: wire.try_into()? })
    }
}

/// A range of messages that retention removed before they were read: after `from`, up to and including `to`. Positions
/// are sequence numbers for a topic, and revisions for a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Gap {
    /// The last position before the gap.
    pub from: u64,
    /// The last position in the gap.
    pub to: u64,
}

/// A page of `GET /v1/topics/{topic}/messages`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicMessages {
    /// The messages of this page.
    pub items: Vec<TopicMessage>,
    /// Pass this as `after` to read the next page. It is a sequence number for a topic, or a revision for a pattern.
    pub after: u64,
    /// Whether more messages are already available.
    pub more: bool,
    /// The range of messages that retention removed before they could be read, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// One frame of a stream of topic messages.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TopicMessageFrame"))]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum TopicFrame {
    /// All matching messages published in one revision. A revision is never split across frames.
    Change {
        /// The revision at which the messages were published.
        revision: u64,
        /// The position to resume after: a sequence number for a topic, or a revision for a pattern.
        after: u64,
        /// The messages, in order.
        #[serde(rename = "events")]
        messages: Vec<TopicMessage>,
    },
    /// All retained messages have been sent. Later frames are live messages.
    Synced { revision: u64, after: u64 },
    /// No further messages were published up to `revision`.
    Progress { revision: u64, after: u64 },
    /// Retention removed the messages after `from`, up to and including `to`, before they were read. The stream
    /// continues with the oldest retained message.
    Gap { from: u64, to: u64 },
    /// The stream ends because the client read more slowly than retention removed messages. Resume after `after`.
    Lagged { after: u64 },
    /// The server ends the stream. Resume after `after`.
    Bye { reason: ByeReason, after: u64 },
    /// The stream ends with an error.
    Error { problem: Problem },
    /// A frame type that this version does not know. Ignore it.
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other { kind: String },
}

impl TopicFrame {
    /// Returns the position after which to resume once this frame is processed.
    #[must_use]
    pub fn resume_after(&self) -> Option<u64> {
        match self {
            Self::Change { after, .. }
            | Self::Synced { after, .. }
            | Self::Progress { after, .. }
            | Self::Lagged { after }
            | Self::Bye { after, .. } => Some(*after),
            Self::Gap { .. } | Self::Error { .. } | Self::Other { .. } => None,
        }
    }
}

#[derive(Deserialize)]
struct FrameWire {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    after: Option<u64>,
    #[serde(default)]
    events: Vec<TopicMessage>,
    #[serde(default)]
    from: Option<u64>,
    #[serde(default)]
    to: Option<u64>,
    #[serde(default)]
    reason: Option<ByeReason>,
    #[serde(default)]
    problem: Option<Problem>,
}

impl<'de> Deserialize<'de> for TopicFrame {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error as _;

        let FrameWire { kind, revision, after, events: messages, from, to, reason, problem } =
            FrameWire::deserialize(deserializer)?;
        let position = after.ok_or_else(|| D::Error::missing_field("after"));
        Ok(match kind.as_str() {
            "change" => Self::Change { revision, after: position?, messages },
            "synced" => Self::Synced { revision, after: position? },
            "progress" => Self::Progress { revision, after: position? },
            "lagged" => Self::Lagged { after: position? },
            "bye" => Self::Bye { reason: reason.unwrap_or(ByeReason::Other), after: position? },
            "gap" => Self::Gap {
                from: from.ok_or_else(|| D::Error::missing_field("from"))?,
                to: to.ok_or_else(|| D::Error::missing_field("to"))?,
            },
            "error" => Self::Error { problem: problem.ok_or_else(|| D::Error::missing_field("problem"))? },
            _ => Self::Other { kind },
        })
    }
}
