//! The outcomes and rejections of queue operations.

use coracle_store::{ContentType, Millis, Revision, SessionId, Timestamp, Trace, Value};
use minicbor::{Decode, Encode};

use super::barrier::rerun::ItemBinding;
use super::{BarrierMessageRole, Header, Kind, MessageId, Receipt, Ticket};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    #[n(0)]
    Sent(#[n(0)] Vec<Sent>),
    #[n(1)]
    Delivered(#[n(0)] Delivered),
    /// The receiver is waiting, attached to the session. Poll it with [`super::receiver_state`], and then collect.
    /// `acked` reports which of the receive's `acks` were current.
    #[n(2)]
    Waiting {
        #[n(0)]
        ticket: Ticket,
        #[n(1)]
        session: SessionId,
        #[n(2)]
        acked: Vec<bool>,
    },
    /// Which receipts were current, in request order. Those deliveries were settled, or renewed for the given time.
    #[n(3)]
    Settled {
        #[n(0)]
        were_current: Vec<bool>,
        #[n(1)]
        visibility: Option<Millis>,
    },
    /// The number of messages that were removed or moved, and whether there may be more.
    #[n(4)]
    Moved {
        #[n(0)]
        count: u64,
        #[n(1)]
        has_more: bool,
    },
    /// Whether the queue was not configured before.
    #[n(5)]
    Configured {
        #[n(0)]
        is_new: bool,
    },
    #[n(6)]
    Done,
    /// The generation that was signaled, opened or broken, whether this released it, and its number of items.
    #[n(7)]
    Controlled {
        #[n(0)]
        generation: u64,
        #[n(1)]
        released: bool,
        #[n(2)]
        items: u64,
    },
    /// The number of dead letters that were moved back and, if there may be more, the message to continue after.
    #[n(8)]
    Redriven(#[n(0)] u64, #[n(1)] Option<MessageId>),
    /// The number of dead letters that were moved back, and those that were not. If the entry reached its size limit,
    /// these cover only the first IDs of the request, and the others need another entry.
    #[n(9)]
    RedrivenIds(#[n(0)] u64, #[n(1)] Vec<SkippedMessage>),
    #[n(10)]
    Canceled(#[n(0)] Canceled),
    /// The number of messages that were expedited and, if there are more, the one to continue with.
    #[n(11)]
    Expedited {
        #[n(0)]
        count: u64,
        #[n(1)]
        next: Option<MessageId>,
    },
    /// The entry has examined this many of the listed IDs, and affected `count` messages. The rest need another entry.
    #[n(12)]
    Examined {
        #[n(0)]
        ids: u64,
        #[n(1)]
        count: u64,
    },
}

/// What a cancellation did to the messages with a dedup ID.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Canceled {
    #[n(0)]
    pub removed: u64,
    /// The messages that are in flight, or beyond what one entry removes. At most 10,000 are counted.
    #[n(1)]
    pub remaining: u64,
}

/// A message that a redrive named but did not move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SkippedMessage {
    #[n(0)]
    pub id: MessageId,
    #[n(1)]
    pub reason: SkipReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum SkipReason {
    /// The dead-letter queue has no message with this ID.
    #[n(0)]
    NotFound,
    /// The message is in flight, delayed or blocked in the dead-letter queue, or its generation is still being dead-lettered
    /// or delivered again.
    #[n(1)]
    NotReady,
    /// The redrive names no destination, and the message was sent directly to the dead-letter queue, or belongs to a
    /// generation that cannot be delivered again.
    #[n(2)]
    NoOrigin,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Sent {
    #[n(0)]
    pub id: MessageId,
    /// Whether the message had been sent before. If so, `id` is the ID of the first send.
    #[n(1)]
    pub duplicate: bool,
    /// In a barrier queue, the generation that the item belongs to.
    #[n(2)]
    pub generation: Option<u64>,
    /// In a barrier queue, the session to which the item is attached until its generation is released.
    #[n(3)]
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Delivered {
    #[n(0)]
    pub messages: Vec<Delivery>,
    /// Which of the receive's `acks` were current.
    #[n(1)]
    pub acked: Vec<bool>,
    /// The session to which the deliveries are attached.
    #[n(2)]
    pub session: Option<SessionId>,
}

/// A message as it is delivered to its consumer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Delivery {
    #[n(0)]
    pub id: MessageId,
    /// The delivery revision, which forms the receipt together with `id`.
    #[n(1)]
    pub delivery: Revision,
    /// The number of deliveries, including this one.
    #[n(2)]
    pub deliveries: u32,
    #[n(3)]
    pub sent: Timestamp,
    #[n(4)]
    pub priority: u8,
    #[n(5)]
    pub group: Option<Box<str>>,
    #[n(6)]
    pub headers: Vec<Header>,
    #[n(7)]
    pub value: Value,
    #[n(8)]
    pub content_type: ContentType,
    /// When the message becomes visible again, unless the session ends first. `None` if only the session's end requeues
    /// it, or if it was already deleted (at most once).
    #[n(9)]
    pub until: Option<Timestamp>,
    #[n(10)]
    pub death: Option<DeadLetterOrigin>,
    /// The message's place in a barrier queue's generation.
    #[n(11)]
    pub generation_info: Option<GenerationInfo>,
    /// When the message went in flight. `None` if it was already deleted (at most once).
    #[n(12)]
    pub since: Option<Timestamp>,
    /// Set if a subscription has forwarded the message.
    #[n(13)]
    pub source: Option<TopicSource>,
    #[n(14)]
    pub trace: Option<Trace>,
}

/// The topic message that a subscription has forwarded.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TopicSource {
    #[n(0)]
    pub topic: Box<str>,
    #[n(1)]
    pub seq: u64,
    /// Set from feature level 12 if it is a subscription's dead letter.
    #[n(2)]
    pub dead: Option<Box<crate::topic::DeadLetterInfo>>,
}

/// The role and place of a delivered message within its barrier queue generation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GenerationInfo {
    #[n(0)]
    pub role: BarrierMessageRole,
    #[n(1)]
    pub generation: u64,
    /// For an item, its index in arrival order: 0..size.
    #[n(2)]
    pub ordinal: Option<u64>,
    /// The number of items in the generation when it was released.
    #[n(3)]
    pub size: u64,
    /// The item ID that the producer gave it.
    #[n(4)]
    pub id: Option<Box<str>>,
    /// The slot of a generation that was redriven. Its number may not be unique any more.
    #[n(5)]
    pub rerun_slot: Option<u64>,
}

/// Where a dead letter came from, and why it was dead-lettered.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeadLetterOrigin {
    #[n(0)]
    pub queue: Box<str>,
    #[n(1)]
    pub id: MessageId,
    #[n(2)]
    pub deliveries: u32,
    /// `max_deliveries`, `overflow`, or the reason given in a nack.
    #[n(3)]
    pub reason: Box<str>,
    /// When the message was sent to the original queue.
    #[n(4)]
    pub sent: Timestamp,
    /// The original priority. A redrive restores it, as well as `group` and `item`.
    #[n(5)]
    pub priority: Option<u8>,
    #[n(6)]
    pub group: Option<Box<str>>,
    /// The item ID that the producer gave it.
    #[n(7)]
    pub item: Option<Box<str>>,
    /// A redrive lets the sender cancel the message by this ID again.
    #[n(8)]
    pub dedup_id: Option<Box<str>>,
    /// Set for an item that must not count in another generation.
    #[n(9)]
    pub binding: Option<Box<ItemBinding>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The queue is full.
    #[n(0)]
    Full {
        #[n(0)]
        length: u64,
        #[n(1)]
        max_length: u64,
    },
    /// The delivery was already settled, has timed out, or never existed.
    #[n(1)]
    ReceiptStale(#[n(0)] Receipt),
    #[n(2)]
    MessageNotFound(#[n(0)] MessageId),
    /// The queue's kind does not support the named option or operation.
    #[n(3)]
    WrongKind(#[n(0)] Kind, #[n(1)] Box<str>),
    /// A `single_active` queue requires a session, because it identifies consumers by their sessions.
    #[n(4)]
    SessionRequired,
    #[n(5)]
    TooManyWaiters(#[n(0)] u64),
    /// The kind can only change while the queue is empty. Contains the number of messages.
    #[n(6)]
    NotEmpty(#[n(0)] u64),
    /// The receiver is not waiting and has no assigned messages.
    #[n(7)]
    TicketGone,
    /// The session is not the queue's active consumer. Contains the one that is, if any.
    #[n(8)]
    NotActive(#[n(0)] Option<SessionId>),
    /// The queue or its configuration does not exist.
    #[n(9)]
    NotFound,
    /// The queue is not configured to wait for a signal of that name.
    #[n(10)]
    SignalUnknown(#[n(0)] Box<str>),
    /// Only the current holder of the named lock or election may control the queue.
    #[n(11)]
    NotInCharge(#[n(0)] Box<str>),
    /// The queue's retention would drop the message before its delay ends.
    #[n(12)]
    DelayPastRetention {
        #[n(0)]
        delay: Millis,
        #[n(1)]
        retention: Millis,
    },
    /// The message's TTL would drop it before its delay ends.
    #[n(13)]
    DelayPastTtl {
        #[n(0)]
        delay: Millis,
        #[n(1)]
        ttl: Millis,
    },
    /// A send named another generation than the one that is filling.
    #[n(14)]
    GenerationMismatch {
        #[n(0)]
        requested: u64,
        #[n(1)]
        filling: u64,
    },
    /// The message's value does not fit within the queue's `max_bytes`.
    #[n(15)]
    BytesExceeded {
        #[n(0)]
        bytes: u64,
        #[n(1)]
        max_bytes: u64,
    },
}
