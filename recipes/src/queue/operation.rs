//! The operations and the configuration of queues.

use coracle_store::command::Attach;
use coracle_store::{ContentType, FeatureLevel, Millis, Revision, SessionId, Trace, Value};
use minicbor::{Decode, Encode};

use super::barrier::{BarrierQueueConfig, Control};
use super::{Flow, FlowChange, MessageId, QueueReceiveOptions, Ticket};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Send(#[n(0)] Send),
    #[n(1)]
    Receive(#[n(0)] Receive),
    /// Collects the messages assigned to a receiver that waited. This starts their visibility timeout.
    #[n(2)]
    Collect(#[n(0)] Box<str>, #[n(1)] Ticket),
    /// Removes a waiting receiver and requeues its uncollected messages. Does nothing if the receiver is already gone.
    #[n(3)]
    Leave(#[n(0)] Box<str>, #[n(1)] Ticket),
    #[n(4)]
    Ack(#[n(0)] Receipts),
    #[n(5)]
    Nack(#[n(0)] Receipts, #[n(1)] Nack),
    /// Restarts the visibility timeout, with this duration or the queue's default.
    #[n(6)]
    Renew(#[n(0)] Receipts, #[n(1)] Option<Millis>),
    /// Removes one message in any state.
    #[n(7)]
    Remove(#[n(0)] Box<str>, #[n(1)] MessageId),
    /// Removes one batch of the messages sent up to revision `until`, optionally including those in flight.
    #[n(8)]
    Purge {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        until: Revision,
        #[n(2)]
        in_flight: bool,
    },
    /// Moves up to `limit` dead letters back to their original queues, or to the queue `to`. Starts after the message
    /// `after`.
    #[n(9)]
    Redrive {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        to: Option<Box<str>>,
        #[n(2)]
        limit: u32,
        #[n(3)]
        after: Option<MessageId>,
    },
    /// Sets the configuration, and keeps the stored flow control. `None` restores all defaults.
    #[n(10)]
    Configure(#[n(0)] Box<str>, #[n(1)] Option<Config>),
    /// Pauses or resumes delivery.
    #[n(11)]
    Pause {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        is_paused: bool,
    },
    /// Transfers the role of active consumer. The session `to` must be alive.
    #[n(12)]
    Transfer {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        from: SessionId,
        #[n(2)]
        to: SessionId,
    },
    /// Signals, opens or breaks the filling generation of a barrier queue.
    #[n(13)]
    Control(#[n(0)] Control),
    /// Deletes the queue with its configuration and messages. Waiting receivers continue to wait.
    #[n(14)]
    Delete(#[n(0)] Box<str>),
    /// Like [`Self::Redrive`], but moves only these dead letters. The IDs are those in the dead-letter queue.
    #[n(15)]
    RedriveIds {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        to: Option<Box<str>>,
        #[n(2)]
        ids: Vec<MessageId>,
    },
    /// Sets the configuration, and changes the flow control.
    #[n(16)]
    ConfigureFlow {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        config: Box<Config>,
        #[n(2)]
        flow: FlowChange,
    },
    /// Changes only the flow control.
    #[n(17)]
    ChangeFlow(#[n(0)] Box<str>, #[n(1)] FlowChange),
    /// Like [`Self::ConfigureFlow`], but ignores `paused`, so that a paused queue stays paused.
    #[n(18)]
    Reconfigure(#[n(0)] Box<str>, #[n(1)] Box<Config>, #[n(2)] FlowChange),
    /// Removes the waiting messages with this dedup ID. Requires feature level 10.
    #[n(19)]
    Cancel(#[n(0)] Box<str>, #[n(1)] Box<str>),
    /// Ends the delays of one batch of the messages with IDs in `first..=last`. Requires feature level 12.
    #[n(20)]
    Expedite {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        first: MessageId,
        #[n(2)]
        last: MessageId,
        /// Selects only `last`, and the messages of its group that it would otherwise overtake.
        #[n(3)]
        is_single: bool,
    },
    /// Removes up to 1,000 messages. Those in flight stay, unless `in_flight` is set. Requires feature level 13.
    #[n(21)]
    PurgeIds {
        #[n(0)]
        queue: Box<str>,
        #[n(1)]
        ids: Vec<MessageId>,
        #[n(2)]
        in_flight: bool,
    },
    /// Ends the delays of up to 1,000 messages. Requires feature level 13.
    #[n(22)]
    ExpediteIds(#[n(0)] Box<str>, #[n(1)] Vec<MessageId>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Send {
    #[n(0)]
    pub queue: Box<str>,
    /// 1..=1000 messages, which are added atomically and consecutively.
    #[n(1)]
    pub messages: Vec<Message>,
    /// For a barrier queue, the session whose end withdraws the items before their release. Otherwise `None`.
    #[n(2)]
    pub attach: Attach,
    /// For a barrier queue, the only generation that the items may enter. Requires feature level 10.
    #[n(3)]
    pub generation: Option<u64>,
    /// If true, a message is never a duplicate, and replaces the waiting ones with its dedup ID. Requires feature
    /// level 10.
    #[n(4)]
    pub replaces: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Message {
    #[n(0)]
    pub value: Value,
    #[n(1)]
    pub content_type: ContentType,
    /// 0..=9, highest first. Only allowed in a priority queue.
    #[n(2)]
    pub priority: u8,
    /// The message group. At most [`Flow::group_concurrency`] of its messages are in flight at a time.
    #[n(3)]
    pub group: Option<Box<str>>,
    #[n(4)]
    pub delay: Millis,
    /// The message is not delivered later than this after the send.
    #[n(5)]
    pub ttl: Option<Millis>,
    /// A send that repeats this ID within the deduplication window refers to the same message.
    #[n(6)]
    pub dedup_id: Option<Box<str>>,
    #[n(7)]
    pub headers: Vec<Header>,
    /// For a barrier queue, the producer's ID for the item. It is unique within a generation.
    #[n(8)]
    pub item: Option<Box<str>>,
    /// The message's own trace context, instead of that of the request.
    #[n(9)]
    pub trace: Option<Trace>,
}

/// A name and value that are delivered with a message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Header {
    #[n(0)]
    pub name: Box<str>,
    #[n(1)]
    pub value: Box<str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Receive {
    #[n(0)]
    pub queue: Box<str>,
    #[n(1)]
    pub terms: QueueReceiveOptions,
    /// The consuming session, or a private session that lives while the receiver waits (longer, if `bound` is set).
    #[n(2)]
    pub attach: Attach,
    /// Whether to join the wait queue if no message is ready.
    #[n(3)]
    pub wait: bool,
    /// Receipts to acknowledge in the same entry.
    #[n(4)]
    pub acks: Vec<Receipt>,
    /// A human-readable name of the receiver, of 1..=512 bytes. Requires feature level 7.
    #[n(5)]
    pub owner: Option<Box<str>>,
}

/// Identifies one delivery of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Receipt {
    #[n(0)]
    pub id: MessageId,
    /// The revision of the entry that assigned the message.
    #[n(1)]
    pub delivery: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Receipts {
    #[n(0)]
    pub queue: Box<str>,
    /// 1..=100.
    #[n(1)]
    pub receipts: Vec<Receipt>,
    /// Whether to reject the whole operation if any receipt is stale.
    #[n(2)]
    pub all: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Nack {
    /// The delay before the next delivery. It overrides the queue's backoff.
    #[n(0)]
    pub delay: Option<Millis>,
    /// If true, the delivery does not count as an attempt, for example because the worker is shutting down.
    #[n(1)]
    pub uncounted: bool,
    /// Whether to dead-letter the message immediately.
    #[n(2)]
    pub fatal: bool,
    /// A free-form reason, which is stored with the message.
    #[n(3)]
    pub reason: Box<str>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Kind {
    #[default]
    #[n(0)]
    Fifo,
    #[n(1)]
    Priority,
    #[n(2)]
    Barrier,
}

/// What a send to a full queue does. [Topics](crate::topic::Overflow) have the same variants with other stored numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Overflow {
    #[default]
    #[n(0)]
    Reject,
    /// The oldest ready message of the lowest priority is dead-lettered.
    #[n(1)]
    DropOldest,
}

/// The configuration of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Config {
    #[n(0)]
    pub kind: Kind,
    /// The visibility timeout: how long after a delivery the message becomes visible again.
    #[n(1)]
    pub visibility: Millis,
    /// The number of failed deliveries after which a message is dead-lettered. 0 means never.
    #[n(2)]
    pub max_deliveries: u32,
    /// The dead-letter queue. `None` means the queue's name followed by `.dead`.
    #[n(3)]
    pub dead_letter: Option<Box<str>>,
    #[n(4)]
    pub retry: Option<Backoff>,
    /// Use [`Self::retention_limit`], which knows whether this applies.
    #[n(5)]
    pub retention: Millis,
    /// The maximum number of messages. With `None`, only the quota limits it.
    #[n(6)]
    pub max_length: Option<u64>,
    #[n(7)]
    pub overflow: Overflow,
    #[n(8)]
    pub dedup_window: Millis,
    #[n(9)]
    pub single_active: bool,
    #[n(10)]
    pub paused: bool,
    /// Set for a barrier queue, and only for one.
    #[n(11)]
    pub barrier: Option<BarrierQueueConfig>,
    /// Set if the configuration exists only because the queue is paused. It is then deleted when the queue resumes.
    #[n(12)]
    pub implied: Option<bool>,
    /// `None` for the defaults. Ignored in an operation, which has a [`FlowChange`] instead.
    #[n(13)]
    pub flow: Option<Flow>,
    /// The queue is deleted once it has been [unused](super::expiry) for this long. Requires feature level 12.
    #[n(14)]
    pub ttl: Option<Millis>,
    /// The maximum total size of the message values. Requires feature level 13.
    #[n(15)]
    pub max_bytes: Option<u64>,
    /// Marks a `retention` that was set to [`UNSET_RETENTION`].
    #[n(16)]
    pub is_retention_set: Option<bool>,
}

/// The stored `retention` of a queue that has none. Below feature level 13, it applies like any other.
pub const UNSET_RETENTION: Millis = Millis(14 * 24 * 3_600_000);

impl Config {
    /// Returns the retention, if one was set.
    #[must_use]
    pub fn named_retention(&self) -> Option<Millis> {
        (self.retention != UNSET_RETENTION || self.is_retention_set.is_some()).then_some(self.retention)
    }

    /// Returns the age at which a message is dropped.
    pub(super) fn retention_limit(&self, level: FeatureLevel) -> Option<Millis> {
        if level.keeps_owed_messages() { self.named_retention() } else { Some(self.retention) }
    }
}

/// Exponential backoff. The delay after the nth failed delivery is `min * factor^(n-1)` with jitter, at most `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Backoff {
    #[n(0)]
    pub min: Millis,
    #[n(1)]
    pub max: Millis,
    /// 1..=10.
    #[n(2)]
    pub factor: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            kind: Kind::Fifo,
            visibility: Millis(30_000),
            max_deliveries: 5,
            dead_letter: None,
            retry: None,
            retention: UNSET_RETENTION,
            max_length: None,
            overflow: Overflow::Reject,
            dedup_window: Millis(300_000),
            single_active: false,
            paused: false,
            barrier: None,
            implied: None,
            flow: None,
            ttl: None,
            max_bytes: None,
            is_retention_set: None,
        }
    }
}
