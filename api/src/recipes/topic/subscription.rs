//! Request and response bodies for durable subscriptions to topics.

use serde::{Deserialize, Serialize};

use super::{Gap, TopicDeliveryInfo};
use crate::{Instant, ReceiptResult, SessionId, Span};

/// How a subscription distributes its messages among receivers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SubscriptionMode {
    /// All receivers share the messages.
    #[default]
    Shared,
    /// One session receives all messages. When it ends, the next session that tries to receive takes over.
    Exclusive,
}

/// Body of `PUT /v1/topics/{topic}/subscriptions/{name}`. An omitted setting keeps its value, and `null` returns it to its
/// default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SubscriptionConfig"))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SubscriptionSpec {
    /// Where a new subscription starts: `new` (the default), `first`, `last`, a sequence number or a timestamp. An
    /// existing subscription keeps its position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// How messages are distributed among receivers. The default is `shared`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<SubscriptionMode>,
    /// If set, only messages whose key matches this pattern are delivered. The syntax is that of topic patterns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// How long a delivery may stay unacknowledged before it is redelivered: 1 second to 12 hours, default 30 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visibility: Option<Span>,
    /// The number of deliveries after which a message becomes a dead letter: 0 (never) to 1000, default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u64>,
    /// The dead-letter topic. The default is `{topic}.dead`, or `{subscription}.dead` for a pattern.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// The queue that gets each matching message exactly once and in order, with its key as the group. The
    /// subscription then has no receivers. An empty name stops the forwarding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_to: Option<String>,
}

/// The current state of a durable subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Subscription"))]
#[doc(alias = "consumer group")]
#[non_exhaustive]
pub struct SubscriptionInfo {
    /// The subscription's name.
    pub name: String,
    /// The topic or pattern that it subscribes to.
    pub topic: String,
    /// How messages are distributed among receivers. The default is `shared`.
    pub mode: SubscriptionMode,
    /// If set, only messages whose key matches this pattern are delivered. The syntax is that of topic patterns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// How long a delivery may stay unacknowledged before it is redelivered.
    pub visibility: Span,
    /// The number of deliveries after which a message becomes a dead letter, or 0 for never.
    pub max_deliveries: u64,
    /// The name of the dead-letter topic.
    pub dead_letter: String,
    /// All messages up to this sequence number (for a pattern, this revision) have been delivered once or skipped.
    pub after: u64,
    /// The number of messages not yet delivered, or a lower bound of it.
    pub lag: u64,
    /// True if the actual lag may be greater than `lag`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lag_is_more: bool,
    /// When the oldest undelivered message was published. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Instant>,
    /// The number of unacknowledged messages that are delivered or delayed.
    pub in_flight: u64,
    /// The number of messages waiting to be redelivered.
    pub returned: u64,
    /// The total number of deliveries so far.
    pub delivered: u64,
    /// The total number of acknowledged deliveries.
    pub acked: u64,
    /// The total number of messages that became dead letters.
    pub dead: u64,
    /// How many times a gap was reported because retention removed undelivered or unacknowledged messages.
    pub gaps: u64,
    /// The session that currently receives from an exclusive subscription, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<SessionId>,
    /// When the subscription was created.
    pub created: Instant,
    /// When a client last received from the subscription, to the minute. Absent if none has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_read: Option<Instant>,
    /// The queue into which the subscription forwards its messages, if any. They count as delivered and acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward_to: Option<String>,
    /// Why that queue does not take the next message. Absent while forwarding works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<HeldBack>,
    /// The number of messages that expired unconsumed since that problem was last dismissed. Absent if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
    /// The session names of the consumers that have the 50 oldest messages in flight, the oldest first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_consumers: Option<Vec<String>>,
}

/// Why a subscription cannot forward its next message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SubscriptionHeldBack"))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HeldBack {
    /// The queue has reached its `max_length` or `max_bytes`.
    QueueFull,
    /// The queue has become a barrier queue.
    QueueKindMismatch,
    /// The roles of the principal that set `forward_to` have reached their byte limit.
    LimitReached,
    /// The cluster's quota is full.
    QuotaExceeded,
    /// The roles of the principal that set `forward_to` may no longer read the topics or write the queue.
    PermissionDenied,
    /// A reason that this version does not know.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// Response to receiving from a subscription.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TopicReceived"))]
#[non_exhaustive]
pub struct TopicBatch {
    /// The delivered messages. Empty if none arrived before the wait ended.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<super::TopicDelivery>"))]
    pub items: Vec<TopicDeliveryInfo>,
    /// The results for the request's `acks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acks: Vec<ReceiptResult>,
    /// The range of messages that retention removed before they could be read, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// The session that the deliveries are attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Time until `session` expires unless it is renewed. Absent if there is no session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
