//! The current state of a queue: its message counts, totals and waiting receivers.

use serde::{Deserialize, Serialize};

use super::{Draining, Filling, QueueDedup, QueueOrder, QueueSpec, WaitingFor};
use crate::{Instant, Rate, SessionId, Span};

/// Response of `GET /v1/queues/{name}`: the current state of a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Queue"))]
#[non_exhaustive]
pub struct QueueInfo {
    /// The queue's name.
    pub name: String,
    /// The effective configuration, including defaults.
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    #[cfg_attr(feature = "schema", schemars(with = "QueueSpec"))]
    pub config: QueueSpec,
    /// Whether the queue was configured explicitly. A configured queue continues to exist when it is empty.
    pub configured: bool,
    /// The total number of messages.
    pub length: u64,
    /// The number of messages ready for delivery.
    pub ready: u64,
    /// The number of messages waiting behind another message of their group.
    pub blocked: u64,
    /// The number of messages whose delay has not elapsed.
    pub delayed: u64,
    /// The number of messages delivered but not yet acknowledged.
    pub in_flight: u64,
    /// The number of barrier queue items that are not, or not yet, available to receivers.
    #[serde(default)]
    pub held: u64,
    /// The number of messages in the dead-letter queue.
    pub dead: u64,
    /// The name of the dead-letter queue, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// The number of messages removed without becoming dead letters, because their `ttl` or the `retention` passed.
    /// Absent if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<u64>,
    /// The total size of the message values, in bytes.
    pub bytes: u64,
    /// The number of waiting receivers.
    pub waiting: u64,
    /// When the oldest remaining message was sent. Absent if the queue is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Instant>,
    /// The age of the oldest remaining message. Absent if the queue is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_age: Option<Span>,
    /// The active consumer's session, if the queue is `single_active` and has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<SessionId>,
    /// The first 100 waiting receivers. Absent in a list of queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumers: Option<Vec<ConsumerInfo>>,
    /// For a barrier queue: the generation that is collecting items.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filling: Option<Filling>,
    /// For a barrier queue: the released generation that is being delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draining: Option<Draining>,
    /// For a barrier queue: the number of released generations that are waiting to be delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generations_waiting: Option<u64>,
    /// What has happened to the queue's messages since it was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<Totals>,
    /// When a delivery started that has now lasted over ten visibility timeouts. Its handler may be stuck.
    /// Absent if there is none among the eight oldest messages in flight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_since: Option<Instant>,
    /// `fair` if groups take turns. Absent for the default, as are the other settings of flow control.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<QueueOrder>,
    /// How many messages of one group can be in flight, where 0 means any number. Absent if 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_concurrency: Option<u32>,
    /// How many messages can be in flight. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u32>,
    /// The rate of deliveries, such as `100/1m`. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub rate: Option<Rate>,
    /// How many deliveries an idle queue can make at once. Only present with `rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
    /// `while_waiting` if a `dedup_id` lasts only until its message is delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup: Option<QueueDedup>,
    /// Why the ready messages cannot be delivered: `paused`, `max_in_flight` or `rate`. Absent if they can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<WaitingFor>,
    /// When the rate allows the next delivery. Only present if `waiting_for` is `rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_delivery: Option<Instant>,
    /// How long the queue is kept while it is unused. Absent if it is kept until it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
}

/// Counters that start when a queue is created. They restart when it is deleted, and when an unconfigured queue
/// disappears because it has no messages and no waiting receivers. Compare two readings only if `since` is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueTotals"))]
#[non_exhaustive]
pub struct Totals {
    /// The number of messages added, including redriven messages and arriving dead letters, but not duplicates.
    pub sent: u64,
    /// The number of messages acknowledged.
    pub acked: u64,
    /// The number of failed deliveries: nacks, visibility timeouts and expired sessions. A message can fail many times.
    pub failed: u64,
    /// The number of messages moved to the dead-letter queue.
    pub dead: u64,
    /// When counting began.
    pub since: Instant,
}

impl Totals {
    /// Creates totals that are all 0.
    #[must_use]
    pub fn new(since: Instant) -> Self {
        Self { sent: 0, acked: 0, failed: 0, dead: 0, since }
    }
}

/// A receiver that is waiting for messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueConsumer"))]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The receiver's session.
    pub session: SessionId,
    /// When the receiver started waiting.
    pub since: Instant,
    /// The maximum number of messages that it requested.
    pub max: u32,
    /// The `owner` of the receive, or else the session's name. Absent if it has neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl ConsumerInfo {
    #[must_use]
    pub fn new(session: SessionId, since: Instant, max: u32) -> Self {
        Self { session, since, max, owner: None }
    }
}

/// Response of `GET /v1/queues/{name}/sources`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueSources"))]
#[non_exhaustive]
pub struct Sources {
    /// The first 100 subscriptions whose topic the caller may read.
    pub items: Vec<Source>,
    /// The number of all subscriptions that forward into the queue.
    pub total: u64,
}

/// A subscription that forwards into a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueSource"))]
#[non_exhaustive]
pub struct Source {
    /// The topic or pattern that it subscribes to.
    pub topic: String,
    /// The subscription's name.
    pub name: String,
    /// The pattern that a message's key must match, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
}
