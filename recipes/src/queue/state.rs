//! The records that are stored under a queue's keys.

use coracle_store::{Millis, Revision, SessionId, Timestamp, Trace};
use minicbor::{Decode, Encode};

use super::dropped::DroppedCount;
use super::keys::{MessageId, ReadyPosition};
use super::suspects::Suspect;
use super::turns::Turns;
use super::{DeadLetterOrigin, Header, TopicSource, Totals};
use crate::shared::token_bucket::Bucket;

/// The counts of a queue. The record exists while the queue has messages or waiters. A configured queue keeps it for its
/// totals, and a barrier queue also because it numbers the generations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct QueueHead {
    /// Messages that can be delivered now.
    #[n(0)]
    pub ready: u64,
    /// Messages that are blocked behind another of their group.
    #[n(1)]
    pub blocked: u64,
    #[n(2)]
    pub delayed: u64,
    #[n(3)]
    pub in_flight: u64,
    /// The number of waiting receivers.
    #[n(4)]
    pub waiting: u64,
    /// Whether the queue has a configuration. Most have none, and this flag saves the lookup.
    #[n(5)]
    pub configured: bool,
    /// When the retention timer next checks the oldest message.
    #[n(6)]
    pub retention: Option<Timestamp>,
    /// The slot of the generation that is being delivered. Equal to `filling` if there is none.
    #[n(7)]
    pub front: u64,
    /// The slot of the generation that is filling.
    #[n(8)]
    pub filling: u64,
    /// Items of generations that are not being delivered.
    #[n(9)]
    pub held: u64,
    /// The total size of the message values.
    #[n(10)]
    pub bytes: u64,
    /// The newest generation's number. It differs from the slot, because a broken generation that carries over its
    /// items keeps the slot and gets a new number.
    #[n(11)]
    pub generation: u64,
    /// The number of IDs that `contains` waits for.
    #[n(12)]
    pub declared: u64,
    /// The number of released generations that are drained in order and are not done. `None` if they have not been
    /// counted since there were last none.
    #[n(13)]
    pub queued_generations: Option<u64>,
    /// The queue's current incarnation. A new one starts when the queue is deleted with more messages than one entry
    /// can remove. Its messages have their own keys, separate from those that await cleanup.
    #[n(14)]
    pub incarnation: Option<u64>,
    /// The number of earlier incarnations that await cleanup.
    #[n(15)]
    pub incarnations_to_clean: Option<u32>,
    #[n(16)]
    pub dropped: Option<DroppedCount>,
    /// Set from feature level 7.
    #[n(17)]
    pub totals: Option<Totals>,
    /// The messages that get their last delivery in turn, the current one first. Never an empty list.
    #[n(18)]
    pub suspects: Option<Vec<Suspect>>,
    #[n(19)]
    pub turns: Option<Turns>,
    /// The tokens of the queue's rate. `None` is a full bucket.
    #[n(20)]
    pub bucket: Option<Bucket>,
    /// When the timer for the next token fires.
    #[n(21)]
    pub rate_timer: Option<Timestamp>,
    /// The messages up to this one are in the [index of dedup IDs](super::dedup_index), even if they were sent below
    /// feature level 11.
    #[n(22)]
    pub indexed_upto: Option<MessageId>,
    /// When the queue's TTL ends, for which a timer is set.
    #[n(23)]
    pub expires: Option<Timestamp>,
}

/// A message as it was sent. A delivery does not rewrite it, and so does not copy it. The content type is on the record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct MessageBody<'b> {
    #[n(0)]
    pub sent: Timestamp,
    #[n(1)]
    pub priority: u8,
    #[b(2)]
    pub group: Option<&'b str>,
    /// When the message's TTL ends.
    #[n(3)]
    pub expires: Option<Timestamp>,
    #[n(4)]
    pub headers: Vec<Header>,
    #[cbor(b(5), with = "minicbor::bytes")]
    pub value: &'b [u8],
    /// Set if the message is a dead letter.
    #[n(6)]
    pub death: Option<DeadLetterOrigin>,
    /// Set if the message belongs to a generation of a barrier queue.
    #[b(7)]
    pub item: Option<ItemArrival<'b>>,
    /// The dedup ID, if the message can be found by it while it waits.
    #[b(8)]
    pub dedup_id: Option<&'b str>,
    /// The schedule that sent the message.
    #[b(9)]
    pub schedule: Option<&'b str>,
    /// Replaces the queue's `max_deliveries`.
    #[n(10)]
    pub max_deliveries: Option<u32>,
    /// Set if a subscription has forwarded the message.
    #[n(11)]
    pub source: Option<TopicSource>,
    /// The trace context of the call that sent or published it.
    #[n(12)]
    pub trace: Option<Trace>,
    /// If it was redriven, its queue and ID before it became a dead letter.
    #[n(13)]
    pub redriven_from: Option<(Box<str>, MessageId)>,
}

impl MessageBody<'_> {
    /// Returns when the message's TTL ends, unless that no longer applies.
    pub fn expiry(&self, history: &DeliveryHistory) -> Option<Timestamp> {
        self.expires.filter(|_| history.has_started.is_none())
    }
}

/// The place of a message in a generation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct ItemArrival<'b> {
    #[n(0)]
    pub slot: u64,
    /// The arrival number within the generation, starting at 0 and including withdrawn items. For a batch or finalizer
    /// message, this is the slot of its generation instead.
    #[n(1)]
    pub number: u64,
    /// The item ID that the producer gave it.
    #[b(2)]
    pub id: Option<&'b str>,
    #[n(3)]
    pub role: BarrierMessageRole,
    /// Set if the item was sent without naming its generation, so that it may count in another. Only from feature level 11.
    #[n(4)]
    pub is_portable: Option<bool>,
}

/// The role of a message in a barrier queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum BarrierMessageRole {
    #[n(0)]
    Item,
    /// Represents all items of its generation.
    #[n(1)]
    Batch,
    /// Follows the last item of its generation.
    #[n(2)]
    Finalizer,
}

/// The delivery history of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct DeliveryHistory {
    /// The number of deliveries that count towards `max_deliveries`.
    #[n(0)]
    pub deliveries: u32,
    /// The reason that the consumer gave for the last failure.
    #[n(1)]
    pub reason: Option<Box<str>>,
    /// Set if the message is a [run](super::scheduled) that has met its starting deadline.
    #[n(2)]
    pub has_started: Option<bool>,
}

/// The state of a delayed message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Delayed {
    #[n(0)]
    pub history: DeliveryHistory,
    #[n(1)]
    pub until: Timestamp,
    /// Whether the message awaits a retry and is still active in its [group](super::groups).
    #[n(2)]
    pub retry: bool,
    /// If set, the message is dead-lettered with this reason when the delay ends. This is used when the entry in which
    /// it failed had used its budget.
    #[n(3)]
    pub dead_letter_reason: Option<Box<str>>,
}

/// A delivery that is not settled.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct InFlightMessage {
    #[n(0)]
    pub history: DeliveryHistory,
    /// The revision of the entry that assigned the message. It is part of the receipt.
    #[n(1)]
    pub delivery: Revision,
    #[n(2)]
    pub since: Timestamp,
    /// The end of the visibility timeout, which implies a timer. With `None`, only the session's end requeues it.
    #[n(3)]
    pub until: Option<Timestamp>,
    /// The session to which the key is attached.
    #[n(4)]
    pub session: Option<SessionId>,
    /// Set while the message is assigned to a waiting receiver that has not collected it.
    #[n(5)]
    pub ticket: Option<super::Ticket>,
    #[n(6)]
    pub position: ReadyPosition,
    /// The `owner` of the receive.
    #[n(7)]
    pub owner: Option<Box<str>>,
}

/// A receiver that is waiting, or that has an assignment to collect.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct ReceiverRecord {
    #[n(0)]
    pub session: SessionId,
    /// The options of its receive request.
    #[n(1)]
    pub terms: QueueReceiveOptions,
    #[n(2)]
    pub since: Timestamp,
    /// The `owner` of the receive.
    #[n(3)]
    pub owner: Option<Box<str>>,
}

/// The options of a receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct QueueReceiveOptions {
    /// The maximum number of messages: 1..=100.
    #[n(0)]
    pub max: u32,
    /// The visibility timeout. `None` means the queue's default without a session, and no timeout with a session.
    #[n(1)]
    pub visibility: Option<Millis>,
    /// Whether the messages are requeued when the session ends.
    #[n(2)]
    pub bound: bool,
    /// Whether the messages are deleted on delivery.
    #[n(3)]
    pub at_most_once: bool,
    /// The node through which the receiver waits. Set from feature level 3.
    #[n(4)]
    pub node: Option<u64>,
}

/// The messages assigned to a waiting receiver.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Assignment {
    #[n(0)]
    pub waiter: ReceiverRecord,
    #[n(1)]
    pub messages: Vec<MessageId>,
    /// The messages are requeued unless they are collected by this time, for which a timer is set.
    #[n(2)]
    pub until: Timestamp,
}

impl QueueHead {
    /// Returns the total number of messages.
    pub fn length(&self) -> u64 {
        self.ready + self.blocked + self.delayed + self.in_flight + self.held
    }

    /// Returns whether the queue has anything to report, apart from a configuration.
    pub fn is_visible(&self) -> bool {
        !self.is_idle() || self.dropped.is_some()
    }

    /// Returns whether the queue has neither messages nor waiting receivers.
    pub fn is_idle(&self) -> bool {
        self.length() == 0 && self.waiting == 0
    }

    /// Returns the number of the next generation.
    pub fn next_generation(&self, epoch_start: Revision) -> u64 {
        self.generation.max(epoch_start.0) + 1
    }
}
