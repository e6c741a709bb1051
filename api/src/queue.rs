//! Request and response bodies for queues: configuration, status and the results of operations.

mod barrier;
mod flow;
mod message;
mod status;

use serde::{Deserialize, Serialize};

pub use barrier::{Barrier, BarrierMode, Delivery, Draining, Filling, Finalizer, Names, OnBreak, OnDeadline};
pub use flow::{QueueDedup, QueueFlow, QueueOrder, QueueSpec, WaitingFor};
pub use message::{DeadLetter, Message, MessageInfo, MessageRole, MessageState, Send, SendMany};
pub use status::{ConsumerInfo, QueueInfo, Source, Sources, Totals};

use crate::{ReceiptResult, SessionId, Span};

/// The order in which a queue delivers messages. The default is `fifo`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum QueueKind {
    /// In the order in which they were sent.
    #[default]
    Fifo,
    /// Highest priority first.
    Priority,
    /// A barrier queue: items are held until a condition is met, then released together.
    Barrier,
}

/// Exponential backoff for redelivery. The delay after the n-th failed delivery is `min * factor^(n-1)`, plus up to
/// half of that as jitter. It stays between `min` and `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct QueueBackoff {
    /// The delay after the first failed delivery.
    pub min: Span,
    /// The maximum delay.
    pub max: Span,
    /// The multiplier: 1 to 10, default 2.
    #[serde(default = "two")]
    pub factor: u32,
}

fn two() -> u32 {
    2
}

/// Response to sending one message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSent"))]
pub struct Sent {
    /// The message's ID.
    pub id: String,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// True if the message had already been sent. `id` then refers to the original message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub duplicate: bool,
    /// The generation that the item belongs to. Only present for a barrier queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The item's index in its generation, starting at 0. Only present with `wait`, once the generation is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordinal: Option<u64>,
    /// The number of items in the generation. Only present with `wait`, once the generation is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The receipt with which the producer acknowledges the item. Only present with `wait` and `delivery=self`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// The session that a barrier queue item is attached to, if any. The item is withdrawn if the session ends before
    /// the release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Time until `session` expires unless it is renewed. Absent if there is no session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
}

/// Response to sending a batch of messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSentMany"))]
pub struct SentMany {
    /// One result per message, in request order.
    pub items: Vec<SentItem>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// The result for one message of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSentItem"))]
pub struct SentItem {
    /// The message's ID.
    pub id: String,
    /// True if the message had already been sent. `id` then refers to the original message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub duplicate: bool,
    /// The generation that the item belongs to. Only present for a barrier queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

/// Response to sending one message, or several with `batch=true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueSentOneOrMany"))]
#[serde(untagged)]
pub enum SentOneOrMany {
    One(Sent),
    Many(SentMany),
}

/// Response to a receive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueReceived"))]
#[non_exhaustive]
pub struct ReceivedBatch {
    /// The delivered messages. Empty if none were available.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<Message>"))]
    pub items: Vec<MessageInfo>,
    /// The results for the request's `acks`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acks: Vec<ReceiptResult>,
    /// The session that the deliveries are attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Time until `session` expires unless it is renewed. Absent if there is no session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The generation that the items belong to. Only present for a barrier queue with `delivery=broadcast`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Always false, because a response has all items of the generation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to a redrive of chosen messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueCount"))]
#[cfg_attr(feature = "schema", schemars(description = "Response to a purge or redrive."))]
#[non_exhaustive]
pub struct RedriveResult {
    /// The number of messages affected.
    pub count: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
    /// The messages that a redrive named with `id` but did not move. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Skipped>,
}

/// Response to a purge or redrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueCount"))]
pub struct Count {
    /// The number of messages affected.
    pub count: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// The number of selected messages in one part of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueMessageCount"))]
#[non_exhaustive]
pub struct MessageCount {
    /// The number of selected messages.
    pub count: u64,
    /// How many of them are in flight.
    pub in_flight: u64,
    /// The five groups with the most of them, the largest first.
    pub groups: Vec<GroupCount>,
    /// The number of messages that were examined.
    pub scanned: u64,
    /// Pass this as `until` to act only on the counted messages. It is the same for all parts.
    pub revision: u64,
    /// The `cursor` of the next part, whose counts must be added. Absent for the last part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The number of selected messages in one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueGroupCount"))]
pub struct GroupCount {
    /// The group's name.
    pub name: String,
    /// The number of its messages.
    pub count: u64,
}

/// A message that a redrive named but did not move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueSkipped"))]
#[non_exhaustive]
pub struct Skipped {
    /// The ID that the request named.
    pub id: String,
    /// Why the message was not moved.
    pub reason: SkipReason,
}

impl Skipped {
    #[must_use]
    pub fn new(id: String, reason: SkipReason) -> Self {
        Self { id, reason }
    }
}

/// Why a redrive did not move a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueSkipReason"))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SkipReason {
    /// The dead-letter queue has no message with this ID.
    NotFound,
    /// The message is in flight, delayed or blocked in the dead-letter queue.
    NotReady,
    /// The message was sent directly to the dead-letter queue, so the redrive needs `to`.
    NoOrigin,
    /// A reason that this version does not know.
    #[serde(other)]
    Other,
}

/// Response of `open`, `close` and `break` on a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueControlled"))]
pub struct Controlled {
    /// Whether delivery is paused.
    pub paused: bool,
    /// For a barrier queue: the generation that was signalled, opened or broken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Whether this request released the generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<bool>,
    /// The number of items in the generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to transferring a `single_active` queue to another consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueConsuming"))]
pub struct Consuming {
    /// The session of the new active consumer.
    pub consumer: SessionId,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
