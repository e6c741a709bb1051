//! Flow control: the queue configuration that includes it, and the reasons for which a message waits.

use serde::{Deserialize, Serialize};

use super::{Barrier, QueueBackoff, QueueInfo, QueueKind};
use crate::{Limit, Overflow, Rate, Span};

/// A queue's configuration, and the body of `PUT /v1/queues/{name}`. An omitted setting keeps its value, and
/// `null` returns it to its default. `retry` and `barrier` are each one setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueConfig"))]
#[serde(deny_unknown_fields, default)]
pub struct QueueSpec {
    /// The delivery order. The default is `fifo`.
    pub kind: QueueKind,
    /// The visibility timeout: the time from a delivery until the message can be delivered again. 1 second to 366 days,
    /// default 30 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visibility: Option<Span>,
    /// The number of failed deliveries after which a message becomes a dead letter: 0 (never) to 1000, default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// The name of the dead-letter queue. The default is this queue's name followed by `.dead`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// The backoff after a failed delivery. If absent, the message is ready again immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<QueueBackoff>,
    /// Messages older than this are removed and counted as `dropped`. By default, they are kept until they are
    /// acknowledged. A message's `delay` must be shorter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Span>,
    /// The maximum number of messages, including those in flight. If absent, only the storage quota applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_length: Option<u64>,
    /// The maximum total size of the message values in bytes, including those in flight. If absent, only the storage
    /// quota applies.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub max_bytes: Option<u64>,
    /// What happens to a new message when `max_length` or `max_bytes` is reached. The default is `reject`.
    pub overflow: Overflow,
    /// How long a `dedup_id` is remembered. The default is 5 minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_window: Option<Span>,
    /// Whether only one consumer session may receive at a time.
    pub single_active: bool,
    /// Whether delivery is paused. `reset=all` does not resume a queue.
    pub paused: bool,
    /// The release condition and delivery mode. Only for a queue of kind `barrier`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub barrier: Option<Barrier>,
    /// The order among message groups. The default is `arrival`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub order: Option<QueueOrder>,
    /// How many messages of one group can be in flight: 0 (any number) to 1,000,000, default 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub group_concurrency: Option<u32>,
    /// How many messages can be in flight across all receivers: 0 (any number, the default) to 1,000,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub max_in_flight: Option<u32>,
    /// The rate of deliveries across all receivers, such as `100/1m`, or `unlimited` (the default).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub rate: Option<Limit<Rate>>,
    /// How many deliveries an idle queue can make at once. It requires `rate`, and defaults to its count.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub burst: Option<u64>,
    /// How long a `dedup_id` lasts. The default is `window`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub dedup: Option<QueueDedup>,
    /// A barrier queue is deleted after this long without a write, unless it is paused or has messages, signals, waiting
    /// receivers, dead letters or a listed loss. 1 second to 366 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub ttl: Option<Span>,
}

/// Body of `POST /v1/queues/{name}/flow`. Absent fields keep their values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct QueueFlow {
    /// The order among message groups. The default is `arrival`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<QueueOrder>,
    /// How many messages of one group can be in flight: 0 (any number) to 1,000,000, default 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_concurrency: Option<u32>,
    /// How many messages can be in flight across all receivers: 0 (any number, the default) to 1,000,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_in_flight: Option<u32>,
    /// The rate of deliveries across all receivers, such as `100/1m`, or `unlimited` (the default).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub rate: Option<Limit<Rate>>,
    /// How many deliveries an idle queue can make at once. It requires `rate`, and defaults to its count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
    /// How long a `dedup_id` lasts. The default is `window`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup: Option<QueueDedup>,
}

impl QueueSpec {
    /// Returns the settings of flow control.
    #[must_use]
    pub fn flow(&self) -> QueueFlow {
        let Self { order, group_concurrency, max_in_flight, rate, burst, dedup, .. } = *self;
        QueueFlow { order, group_concurrency, max_in_flight, rate, burst, dedup }
    }

    /// Replaces the settings of flow control.
    pub fn set_flow(&mut self, flow: QueueFlow) {
        QueueFlow {
            order: self.order,
            group_concurrency: self.group_concurrency,
            max_in_flight: self.max_in_flight,
            rate: self.rate,
            burst: self.burst,
            dedup: self.dedup,
        } = flow;
    }
}

impl QueueInfo {
    /// Returns the effective configuration, which makes a new queue like this one. A setting of flow control
    /// is absent where it has its default.
    #[must_use]
    pub fn full_config(&self) -> QueueSpec {
        let Self { order, group_concurrency, max_in_flight, rate, burst, dedup, .. } = *self;
        let mut config = QueueSpec { ttl: self.ttl, ..self.config.clone() };
        config.set_flow(QueueFlow {
            order,
            group_concurrency,
            max_in_flight,
            rate: rate.map(Limit::At),
            burst,
            dedup,
        });
        config
    }
}

/// The order in which a queue delivers the messages of different groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QueueOrder {
    /// The oldest message first.
    Arrival,
    /// Groups take turns, and the messages without a group share one turn. A higher priority still comes first.
    Fair,
}

/// How long a queue treats sends with the same `dedup_id` as one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QueueDedup {
    /// For `dedup_window` after the first send, even if that message has been processed.
    Window,
    /// Until the message is first delivered. A send after that adds a new message.
    WhileWaiting,
}

/// Why a message has not been delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "QueueWaitingFor"))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WaitingFor {
    /// It needs only a receiver, after the messages ahead of it.
    Receiver,
    /// An earlier message of its group has not been delivered yet.
    Group,
    /// Its group has as many messages in flight, or awaiting a retry, as `group_concurrency` allows.
    GroupConcurrency,
    /// The queue has `max_in_flight` messages in flight.
    MaxInFlight,
    /// The queue has used up its `rate`.
    Rate,
    /// The queue is paused.
    Paused,
    /// The `delay` of its send has not passed.
    Delay,
    /// The backoff after a failed delivery has not passed.
    Retry,
    /// Its generation of a barrier queue is not being delivered.
    Release,
    /// A reason that this version does not know.
    #[serde(other)]
    Other,
}
