//! The operations that a transaction can perform on keys and on other resources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::optional_fields;
use crate::{Instant, Key, SessionId, Span, Value};

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("examples" = [{"op": "get", "key": "a"}])))]
#[serde(into = "OperationWire", try_from = "OperationWire")]
pub enum Operation {
    /// `{"op":"get","key":"a"}`
    Get { key: Key },
    /// `{"op":"put","key":"a","value":"1"}`. With `keep_session`, the key keeps its current session or deadline.
    Put { key: Key, value: Value, session: Option<SessionId>, keep_session: bool },
    /// `{"op":"delete","key":"a"}`
    Delete { key: Key },
    /// `{"op":"delete","prefix":"a/"}`
    DeletePrefix { prefix: Key },
    /// `{"op":"release","lock":"deploy","session":"7587d8aa00000001"}` releases the session's hold or its position in
    /// the wait queue. With `token`, it releases only that grant. `"semaphore"` or `"election"` can replace `"lock"`.
    Release { holding: Holding, session: SessionId, token: Option<u64> },
    /// `{"op":"add","counter":"sold","delta":1}`. The result must be within `min` and `max`.
    Add { counter: String, delta: i64, min: Option<i64>, max: Option<i64> },
    /// `{"op":"send","queue":"ship","value":"order/1"}`
    Send { queue: String, message: Outgoing },
    /// `{"op":"publish","topic":"orders.paid","value":"1"}`. `message_key` sets the message's key.
    Publish { topic: String, value: Value, message_key: Option<String>, ttl: Option<Span> },
    /// `{"op":"ack","queue":"in","receipt":"r1:812-0.830"}`. A stale receipt fails the whole transaction.
    Ack { queue: String, receipt: String },
    /// `{"op":"ack","topic":"orders","subscription":"mail","receipt":"r1:…"}`. A stale receipt fails the whole
    /// transaction.
    AckSubscription { topic: String, subscription: String, receipt: String },
    /// A send or a publish with `"headers":{"trace":"7f"}`.
    WithHeaders { operation: Box<Operation>, headers: BTreeMap<String, String> },
}

/// The object that a release operation applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holding {
    Lock(String),
    /// All permits of the session.
    Semaphore(String),
    /// The leadership of an election. Releasing it resigns.
    Election(String),
}

/// A message that a transaction sends to a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    /// The message's payload.
    pub value: Value,
    /// The message group. At most one message of a group is in flight at a time.
    pub group: Option<String>,
    /// The priority in a queue of kind `priority`: 0 to 9, highest first.
    pub priority: Option<u8>,
    /// How long to wait before the first delivery.
    pub delay: Option<Span>,
    /// The time after which the message expires.
    pub ttl: Option<Span>,
    /// A deduplication ID. Within the queue's `dedup_window`, sends with the same ID count as one message.
    pub dedup_id: Option<String>,
}

impl From<Value> for Outgoing {
    fn from(value: Value) -> Self {
        Self { value, group: None, priority: None, delay: None, ttl: None, dedup_id: None }
    }
}

/// The union of all operations' JSON fields. [`FIELDS_BY_OP`] lists which fields each operation accepts.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct OperationWire {
    /// The operation: `get`, `put`, `delete`, `release`, `add`, `send`, `publish` or `ack`.
    pub op: String,
    /// For `get`, `put` and `delete`: the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// For `delete`, instead of `key`: delete all keys with this prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    /// The prefix in base64, instead of `prefix`, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
    /// For `put`, `send` and `publish`: the value, as a string for text or as embedded JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The value's media type.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// For `release`: the lock's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    lock: Option<String>,
    /// For `release`: the semaphore's name. All of the session's permits are released.
    #[serde(skip_serializing_if = "Option::is_none")]
    semaphore: Option<String>,
    /// For `release`: the name of the election to resign from.
    #[serde(skip_serializing_if = "Option::is_none")]
    election: Option<String>,
    /// For `put`: the session to attach the key to. For `release`: the session that holds or waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// For `release`: release only the grant with this fencing token.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    /// For `put`: keep the key attached to its current session.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_session: Option<bool>,
    /// For `put`: delete the key after this time, from a second to 100 years.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Span>,
    /// For `put`: delete the key at this time, which must be in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Instant>,
    /// For `put`: keep the key's current deadline or session. If it has neither, `expires_in` or `expires_at` applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_expiry: Option<bool>,
    /// For `add`: the counter's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    counter: Option<String>,
    /// For `add`: the amount to add, 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    delta: Option<i64>,
    /// For `add`: the lowest allowed result.
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<i64>,
    /// For `add`: the highest allowed result.
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<i64>,
    /// For `send` and `ack`: the queue's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    /// For `send`: the message group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// For `send`: the priority, 0 to 9, highest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<u8>,
    /// For `send`: how long to wait before the first delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<Span>,
    /// For `send` and `publish`: the time after which the message expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<Span>,
    /// For `send`: a deduplication ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    dedup_id: Option<String>,
    /// For `publish`, and for `ack` with `subscription`: the topic's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    /// For `publish`: the message's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    message_key: Option<String>,
    /// For `ack`: the delivery's receipt. A stale receipt fails the whole transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    receipt: Option<String>,
    /// For `ack` with `topic`: the subscription's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    subscription: Option<String>,
    /// For `send` and `publish`: application-defined message headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<BTreeMap<String, String>>,
}

/// The JSON fields that each operation accepts. `key`, `prefix` and `value` include their `_base64` variants.
const FIELDS_BY_OP: &[(&str, &[&str])] = &[
    ("get", &["key"]),
    (
        "put",
        &[
            "key",
            "value",
            "content_type",
            "session",
            "keep_session",
            "expires_in",
            "expires_at",
            "keep_expiry",
        ],
    ),
    ("delete", &["key", "prefix"]),
    ("release", &["lock", "semaphore", "election", "session", "token"]),
    ("add", &["counter", "delta", "min", "max"]),
    ("send", &["queue", "value", "content_type", "group", "priority", "delay", "ttl", "dedup_id", "headers"]),
    ("publish", &["topic", "value", "content_type", "message_key", "ttl", "headers"]),
    ("ack", &["queue", "topic", "subscription", "receipt"]),
];

impl Operation {
    /// Returns the operation's name, as in the JSON field `op`.
    #[must_use]
    #[doc(alias = "name")]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Put { .. } => "put",
            Self::Delete { .. } | Self::DeletePrefix { .. } => "delete",
            Self::Release { .. } => "release",
            Self::Add { .. } => "add",
            Self::Send { .. } => "send",
            Self::Publish { .. } => "publish",
            Self::Ack { .. } | Self::AckSubscription { .. } => "ack",
            Self::WithHeaders { operation, .. } => operation.word(),
        }
    }
}

impl From<Operation> for OperationWire {
    fn from(operation: Operation) -> Self {
        let mut wire = Self { op: operation.word().to_owned(), ..Self::default() };
        match operation {
            Operation::Get { key } | Operation::Delete { key } => {
                (wire.key, wire.key_base64) = key.to_fields();
            }
            Operation::Put { key, value, session, keep_session } => {
                (wire.key, wire.key_base64) = key.to_fields();
                wire.set_value(&value);
                wire.session = session;
                wire.keep_session = keep_session.then_some(true);
            }
            Operation::DeletePrefix { prefix } => (wire.prefix, wire.prefix_base64) = prefix.to_fields(),
            Operation::Release { holding, session, token } => {
                wire.session = Some(session);
                wire.token = token;
                match holding {
                    Holding::Lock(name) => wire.lock = Some(name),
                    Holding::Semaphore(name) => wire.semaphore = Some(name),
                    Holding::Election(name) => wire.election = Some(name),
                }
            }
            Operation::Add { counter, delta, min, max } => {
                wire.counter = Some(counter);
                wire.delta = Some(delta);
                wire.min = min;
                wire.max = max;
            }
            Operation::Send { queue, message } => {
                wire.queue = Some(queue);
                wire.set_value(&message.value);
                let Outgoing { group, priority, delay, ttl, dedup_id, .. } = message;
                wire.group = group;
                wire.priority = priority;
                wire.delay = delay;
                wire.ttl = ttl;
                wire.dedup_id = dedup_id;
            }
            Operation::Publish { topic, value, message_key, ttl } => {
                wire.set_value(&value);
                wire.topic = Some(topic);
                wire.message_key = message_key;
                wire.ttl = ttl;
            }
            Operation::WithHeaders { operation, headers } => {
                wire = Self::from(*operation);
                wire.headers.get_or_insert_default().extend(headers);
            }
            Operation::AckSubscription { topic, subscription, receipt } => {
                wire.topic = Some(topic);
                wire.subscription = Some(subscription);
                wire.receipt = Some(receipt);
            }
            Operation::Ack { queue, receipt } => {
                wire.queue = Some(queue);
                wire.receipt = Some(receipt);
            }
        }
        wire
    }
}

impl OperationWire {
    fn set_value(&mut self, value: &Value) {
        (self.value, self.value_base64, self.content_type) = optional_fields(Some(value));
    }

    /// Returns the names of the fields that are present, except `op`.
    fn present_fields(&self) -> impl Iterator<Item = &'static str> {
        [
            ("key", self.key.is_some() || self.key_base64.is_some()),
            ("prefix", self.prefix.is_some() || self.prefix_base64.is_some()),
            ("value", self.value.is_some() || self.value_base64.is_some()),
            ("content_type", self.content_type.is_some()),
            ("lock", self.lock.is_some()),
            ("semaphore", self.semaphore.is_some()),
            ("election", self.election.is_some()),
            ("session", self.session.is_some()),
            ("token", self.token.is_some()),
            ("keep_session", self.keep_session.is_some()),
            ("expires_in", self.expires_in.is_some()),
            ("expires_at", self.expires_at.is_some()),
            ("keep_expiry", self.keep_expiry.is_some()),
            ("counter", self.counter.is_some()),
            ("delta", self.delta.is_some()),
            ("min", self.min.is_some()),
            ("max", self.max.is_some()),
            ("queue", self.queue.is_some()),
            ("group", self.group.is_some()),
            ("priority", self.priority.is_some()),
            ("delay", self.delay.is_some()),
            ("ttl", self.ttl.is_some()),
            ("dedup_id", self.dedup_id.is_some()),
            ("topic", self.topic.is_some()),
            ("message_key", self.message_key.is_some()),
            ("receipt", self.receipt.is_some()),
            ("subscription", self.subscription.is_some()),
            ("headers", self.headers.is_some()),
        ]
        .into_iter()
        .filter_map(|(name, present)| present.then_some(name))
    }
}

impl TryFrom<OperationWire> for Operation {
    type Error = String;

    fn try_from(mut wire: OperationWire) -> Result<Self, String> {
        if wire.op.is_empty() {
            return Err("op is missing".to_owned());
        }
        let Some((op, allowed)) = FIELDS_BY_OP.iter().find(|(op, _)| *op == wire.op) else {
            let known: Vec<&str> = FIELDS_BY_OP.iter().map(|(op, _)| *op).collect();
            return Err(format!("op is not one of {}: op={:?}", known.join(", "), wire.op));
        };
        if let Some(stray) = wire.present_fields().find(|name| !allowed.contains(name)) {
            return Err(format!("{op} does not take {stray}; it takes {}", allowed.join(", ")));
        }
        if wire.expires_in.is_some() || wire.expires_at.is_some() {
            return Err("an Operation cannot have a deadline; read a TxnSpec instead".to_owned());
        }

        if let Some(headers) = wire.headers.take() {
            return Ok(Self::WithHeaders { operation: Box::new(wire.try_into()?), headers });
        }

        let needs = |name: &str| format!("{op} needs {name}");
        let key = Key::from_fields(wire.key, wire.key_base64)?;
        let prefix = Key::from_fields(wire.prefix, wire.prefix_base64)?;
        let members = (wire.value, wire.value_base64, wire.content_type);
        let value = || Value::from_fields(members).map_err(|error| error.to_string());
        Ok(match *op {
            "get" => Self::Get { key: key.ok_or_else(|| needs("key"))? },
            "put" => Self::Put {
                key: key.ok_or_else(|| needs("key"))?,
                value: value()?,
                session: wire.session,
                keep_session: wire.keep_session == Some(true) || wire.keep_expiry == Some(true),
            },
            "delete" => match (key, prefix) {
                (Some(key), None) => Self::Delete { key },
                (None, Some(prefix)) => Self::DeletePrefix { prefix },
                _ => return Err("delete needs key or prefix, not both".to_owned()),
            },
            "release" => Self::Release {
                holding: match (wire.lock, wire.semaphore, wire.election) {
                    (Some(name), None, None) => Holding::Lock(name),
                    (None, Some(name), None) => Holding::Semaphore(name),
                    (None, None, Some(name)) => Holding::Election(name),
                    _ => return Err("release needs one of lock, semaphore, election".to_owned()),
                },
                token: wire.token,
                session: wire.session.ok_or_else(|| needs("session"))?,
            },
            "add" => Self::Add {
                counter: wire.counter.ok_or_else(|| needs("counter"))?,
                delta: wire.delta.unwrap_or(1),
                min: wire.min,
                max: wire.max,
            },
            "send" => Self::Send {
                queue: wire.queue.ok_or_else(|| needs("queue"))?,
                message: Outgoing {
                    value: value()?,
                    group: wire.group,
                    priority: wire.priority,
                    delay: wire.delay,
                    ttl: wire.ttl,
                    dedup_id: wire.dedup_id,
                },
            },
            "publish" => Self::Publish {
                topic: wire.topic.ok_or_else(|| needs("topic"))?,
                value: value()?,
                message_key: wire.message_key,
                ttl: wire.ttl,
            },
            _ if wire.topic.is_some() || wire.subscription.is_some() => match wire.queue {
                Some(_) => return Err("ack needs queue, or topic and subscription, not both".to_owned()),
                None => Self::AckSubscription {
                    topic: wire.topic.ok_or_else(|| needs("topic"))?,
                    subscription: wire.subscription.ok_or_else(|| needs("subscription"))?,
                    receipt: wire.receipt.ok_or_else(|| needs("receipt"))?,
                },
            },
            _ => Self::Ack {
                queue: wire.queue.ok_or_else(|| needs("queue"))?,
                receipt: wire.receipt.ok_or_else(|| needs("receipt"))?,
            },
        })
    }
}
