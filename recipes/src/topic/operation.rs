//! The operations, outcomes and rejections of topics.

use coracle_store::{ContentType, Millis, Revision, SessionId, Timestamp, Trace, Value};
use minicbor::{Decode, Encode};

use super::{
    DeadLetterInfo, Receipt, Receive, Received, Retention, Settings, SettingsChange, Settle, Start,
    Subscription, SubscriptionName,
};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Publish(#[n(0)] Publish),
    /// Replaces a topic's settings. `None` restores the defaults.
    #[n(1)]
    Configure(#[n(0)] Box<str>, #[n(1)] Option<Retention>),
    /// Deletes one batch of a topic's messages and subscriptions. Repeat it while the outcome reports more.
    #[n(2)]
    Delete(#[n(0)] Box<str>),
    /// Creates a durable subscription, or replaces the settings of an existing one, except for `forward_to`.
    #[n(3)]
    Subscribe {
        #[n(0)]
        name: SubscriptionName,
        #[n(1)]
        settings: Settings,
        #[n(2)]
        start: Start,
    },
    #[n(4)]
    Unsubscribe(#[n(0)] SubscriptionName),
    #[n(5)]
    Receive(#[n(0)] Receive),
    #[n(6)]
    Settle {
        #[n(0)]
        name: SubscriptionName,
        #[n(1)]
        receipts: Vec<Receipt>,
        #[n(2)]
        how: Settle,
    },
    #[n(7)]
    Seek(#[n(0)] SubscriptionName, #[n(1)] Start),
    /// Acknowledges one delivery, and rejects a stale receipt. For transactions. Requires feature level 4.
    #[n(8)]
    Ack(#[n(0)] SubscriptionName, #[n(1)] Receipt),
    /// Like [`Self::Subscribe`], but changes only some settings, and can set `forward_to`. Requires feature level 11.
    #[n(9)]
    Declare {
        #[n(0)]
        name: SubscriptionName,
        #[n(1)]
        change: SettingsChange,
        #[n(2)]
        start: Start,
    },
}

/// Messages for one topic, which are appended atomically and consecutively.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Publish {
    #[n(0)]
    pub topic: Box<str>,
    /// 1..=[`super::MAX_PUBLISH_BATCH`] messages, with a total size of at most [`super::MAX_PUBLISH_BYTES`].
    #[n(1)]
    pub messages: Vec<NewTopicMessage>,
    /// If set, this must be the seq of the newest message, retained or not. 0 also matches a topic that has had no
    /// publish since it was created.
    #[n(2)]
    pub expect_last_seq: Option<u64>,
}

/// A message to publish.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NewTopicMessage {
    /// The message key, used by `max_per_key` and by filters: 1..=512 bytes.
    #[n(0)]
    pub key: Option<Box<str>>,
    #[n(1)]
    pub ttl: Option<Millis>,
    /// At most 4 KiB in total.
    #[n(2)]
    pub headers: Vec<(Box<str>, Box<str>)>,
    #[n(3)]
    pub content_type: ContentType,
    #[n(4)]
    pub body: Value,
    /// Set if a subscription dead-lettered the message. Clients cannot set it.
    #[n(5)]
    pub dead: Option<DeadLetterInfo>,
    /// The message's own trace context, instead of that of the request.
    #[n(6)]
    pub trace: Option<Trace>,
}

/// A stored message. Its revision and content type are on the key's record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Message {
    #[n(0)]
    pub time: Timestamp,
    /// The number of its publish within the revision.
    #[n(1)]
    pub number: u64,
    #[n(2)]
    pub key: Option<Box<str>>,
    #[n(3)]
    pub expires: Option<Timestamp>,
    #[n(4)]
    pub headers: Vec<(Box<str>, Box<str>)>,
    #[n(5)]
    pub body: Value,
    #[n(6)]
    pub dead: Option<DeadLetterInfo>,
    /// The trace context of the call that published it.
    #[n(7)]
    pub trace: Option<Trace>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[allow(clippy::large_enum_variant, reason = "one at a time, encoded and moved once")]
pub enum Outcome {
    /// The first and last seq of the published messages. Their revision is that of the entry.
    #[n(0)]
    Published {
        #[n(0)]
        first: u64,
        #[n(1)]
        last: u64,
    },
    /// Whether the topic had no settings before, and its current settings.
    #[n(1)]
    Configured {
        #[n(0)]
        is_new: bool,
        #[n(1)]
        retention: Retention,
    },
    /// The numbers of deleted messages and subscriptions, and whether there are more.
    #[n(2)]
    Deleted {
        #[n(0)]
        messages: u64,
        #[n(1)]
        subscriptions: u64,
        #[n(2)]
        more: bool,
    },
    /// Whether the subscription is new, and its current state.
    #[n(3)]
    Subscribed {
        #[n(0)]
        is_new: bool,
        #[n(1)]
        subscription: Subscription,
    },
    #[n(4)]
    Unsubscribed,
    #[n(5)]
    Received(#[n(0)] Received),
    /// Whether each receipt referred to a current delivery and, for a renewal, the visibility timeout.
    #[n(6)]
    Settled {
        #[n(0)]
        were_current: Vec<bool>,
        #[n(1)]
        visibility: Option<Millis>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The name is not a valid topic name or pattern.
    #[n(0)]
    NoSubject(#[n(0)] Box<str>),
    /// `expect_last_seq` did not match. Contains the actual seq.
    #[n(1)]
    LastSeq(#[n(0)] u64),
    /// The publish exceeds the retention limits. Contains the numbers of messages and bytes that it would result in.
    #[n(2)]
    Full {
        #[n(0)]
        messages: u64,
        #[n(1)]
        bytes: u64,
        /// The topic, if it can make room by removing handled messages.
        #[n(2)]
        topic: Option<Box<str>>,
    },
    #[n(3)]
    NoTopic,
    #[n(4)]
    NoSubscription,
    /// The exclusive subscription already has a consumer. Contains its session and the revision at which it started.
    #[n(5)]
    Consumed(#[n(0)] SessionId, #[n(1)] Revision),
    /// Receiving from an exclusive subscription requires a session.
    #[n(6)]
    NeedsSession,
    /// The subscription has the maximum number of unsettled deliveries.
    #[n(7)]
    TooManyInFlight(#[n(0)] u64),
    #[n(8)]
    TooManySubscriptions(#[n(0)] u64),
    /// The publish alone is larger than the topic's retention limits.
    #[n(9)]
    TooLarge,
    /// The receipt does not refer to a current delivery.
    #[n(10)]
    Stale,
    /// The subscription has no receivers, because it forwards into this queue.
    #[n(11)]
    Forwards(#[n(0)] Box<str>),
}
