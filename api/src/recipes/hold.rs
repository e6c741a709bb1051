//! The frames of `hold=true` streams, which keep a claim or session alive while the connection is open. All resource
//! types use the same frames.

use serde::{Deserialize, Serialize};

use crate::queue::Message;
use crate::{Blocker, ByeReason, Gap, Instant, Lost, Mode, Problem, SessionId, Span, TopicDelivery};

/// One frame of a `hold=true` stream, which keeps a claim or session alive while the connection is open.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum HoldFrame {
    /// The session is open (`POST /v1/sessions?hold=true`, `POST /v1/sessions/{id}/hold`).
    Opened {
        /// The session's ID.
        session: SessionId,
        /// The session's time to live.
        ttl: Span,
        /// Time until the session expires unless it is renewed, counted from when the request was sent.
        valid_for: Span,
    },
    /// The claim is in the wait queue. Sent when its position or blockers change, and at least every third of the TTL.
    Waiting {
        /// The position in the wait queue. Position 1 is next.
        position: u64,
        /// The holders and earlier waiters that block this claim.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        blockers: Vec<Blocker>,
    },
    Acquired(Granted),
    /// The claim or session is still held. Sent at least every third of the TTL.
    Held {
        /// Time until the session expires unless it is renewed, counted from when the request was sent.
        valid_for: Span,
    },
    /// The lock has been held for longer than its `max_hold`. It remains held.
    Overdue {
        /// When the lock was granted.
        since: Instant,
    },
    /// Messages from a queue or subscription. They stay in flight while the session is alive.
    Delivered {
        /// The session that the deliveries are attached to.
        session: SessionId,
        /// The delivered messages.
        items: Deliveries,
        /// The range of messages that retention removed before they could be delivered, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gap: Option<Gap>,
    },
    /// The generation of this barrier queue item has been released. The stream ends.
    Released {
        /// The item's message ID.
        id: String,
        /// The released generation.
        generation: u64,
        /// The item's index in the generation, starting at 0.
        ordinal: u64,
        /// The number of items in the generation.
        size: u64,
        /// The receipt for acknowledging the item. Only present with `delivery=self`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        receipt: Option<String>,
    },
    /// The session is alive, but has lost something that it held.
    Taken(Lost),
    /// The claim or session is no longer held. The stream ends.
    Lost {
        /// Why it was lost, such as `session_expired` or `broken`.
        reason: String,
        /// Further explanation, such as the reason given by the operator who broke the claim.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        detail: Option<String>,
    },
    Bye {
        /// Why the server ends the stream.
        reason: ByeReason,
    },
    Error {
        /// The error that ends the stream.
        problem: Problem,
    },
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// A claim that has just been granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Granted {
    /// The session that holds the claim.
    pub session: SessionId,
    /// The fencing token. For a barrier, it is the generation.
    pub token: u64,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The mode of a lock or key. Absent for other resource types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The participant's ID. Only present for a barrier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// For a barrier: the participant's arrival order, starting at 0. A cyclic barrier holds nothing after the release,
    /// so its stream ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
}

impl Granted {
    #[must_use]
    pub fn new(session: SessionId, token: u64, valid_for: Span) -> Self {
        Self { session, token, valid_for, mode: None, id: None, index: None }
    }
}

/// A list of messages delivered from a queue or from a topic subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Deliveries {
    OfQueue(Vec<Message>),
    OfTopic(Vec<TopicDelivery>),
}
