//! The timers of topics and subscriptions, and which module handles each.

use coracle_store::{Millis, Timestamp, Txn};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::limits::Retention;
use super::log::{TopicHandle, TopicState};
use super::position::MessagePosition;
use super::removal::{self, Removal};
use super::subscription::SubscriptionName;
use super::subscription_keys::SubscriptionKeys;
use super::{dead_letters, delivery, forwarding, retention, retired, upgrade};
use crate::encoded;

/// The payload of a topic timer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum TopicTimer {
    /// The oldest message of a topic has reached `max_age`.
    #[n(0)]
    Age(#[n(0)] Box<str>),
    /// The TTL of one message has ended.
    #[n(1)]
    Message(#[n(0)] Box<str>, #[n(1)] u64),
    /// Continues to enforce `max_per_key`, after this cursor in the key index.
    #[n(2)]
    Sweep(#[n(0)] Box<str>, #[n(1)] ByteVec),
    /// Continues to enforce the limits, after they were lowered or had to wait for forwarding.
    #[n(3)]
    Shrink(#[n(0)] Box<str>),
    /// The visibility timeout or delay of a delivery to the subscription `name` has ended.
    #[n(4)]
    Delivery {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        position: MessagePosition,
    },
    /// The same as `Delivery`, for a numbered incarnation of the subscription.
    #[n(5)]
    IncarnationDelivery {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        position: MessagePosition,
        #[n(3)]
        incarnation: u64,
    },
    /// Continues to delete the deliveries of an incarnation of a subscription.
    #[n(6)]
    DeleteDeliveries {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        incarnation: Option<u64>,
    },
    /// Continues to publish a subscription's pending dead letters.
    #[n(7)]
    DeadLetter {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
    },
    /// Continues to review the topics of a pattern, after this one. See [`retired::review`].
    #[n(8)]
    Review {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        after: Box<str>,
    },
    /// Continues to look for lapsed subscriptions, after this one.
    #[n(9)]
    FindLapsed(#[n(0)] SubscriptionName),
    /// Resumes the forwarding subscriptions that have regained access, after this one if there is one.
    #[n(10)]
    ResumeDenied(#[n(0)] Option<SubscriptionName>),
}

/// Finds the names at the start of a [`TopicTimer`]: a topic, or a subject and one of its subscriptions.
pub(crate) fn timer_owner(what: &[u8]) -> std::ops::Range<usize> {
    let mut decoder = minicbor::Decoder::new(what);
    // A variant is an array of its number and of the array of its fields.
    let _ = (decoder.array(), decoder.u32(), decoder.array());
    let start = decoder.position();
    let mut end = start;
    while decoder.str().is_ok() {
        end = decoder.position();
    }
    start..end
}

impl TopicTimer {
    pub fn encode(&self) -> Vec<u8> {
        encoded(self)
    }
}

/// Handles one of the topic timers.
pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    match minicbor::decode(what).expect("only topics set their timers") {
        TopicTimer::Age(name) => update_topic(txn, &name, retention::on_age),
        TopicTimer::Message(name, seq) => update_topic(txn, &name, |txn, topic, log, _| {
            removal::remove(txn, topic, log, seq, Removal::Ttl);
        }),
        TopicTimer::Sweep(name, place) => update_topic(txn, &name, |txn, topic, log, retention| {
            retention::sweep(txn, topic, log, retention, place.into());
        }),
        TopicTimer::Shrink(name) => update_topic(txn, &name, retention::shrink),
        TopicTimer::Delivery { subject, name, position } => {
            delivery::on_timer(txn, SubscriptionKeys::new(&subject, &name, None), position);
        }
        TopicTimer::IncarnationDelivery { subject, name, position, incarnation } => {
            delivery::on_timer(txn, SubscriptionKeys::new(&subject, &name, Some(incarnation)), position);
        }
        TopicTimer::DeleteDeliveries { subject, name, incarnation } => {
            SubscriptionKeys::new(&subject, &name, incarnation).delete_deliveries(txn);
        }
        TopicTimer::DeadLetter { subject, name } => {
            dead_letters::on_timer(txn, &SubscriptionKeys::new(&subject, &name, None));
        }
        TopicTimer::Review { subject, after } => retired::review_pattern(txn, &subject, &after),
        TopicTimer::FindLapsed(after) => upgrade::find_lapsed(txn, Some(after)),
        TopicTimer::ResumeDenied(after) => forwarding::resume_denied(txn, after.as_ref()),
    }
}

/// Changes a topic and saves its counters. Does nothing if the topic no longer exists.
pub(super) fn update_topic(
    txn: &mut Txn<'_>,
    name: &str,
    change: impl FnOnce(&mut Txn<'_>, &TopicHandle<'_>, &mut TopicState, &Retention),
) {
    let topic = TopicHandle::new(name);
    let Some(mut log) = topic.log(txn.view()) else { return };
    let retention = topic.retention(txn.view()).unwrap_or_default();

    change(txn, &topic, &mut log, &retention);
    topic.save(txn, log);
}

/// Returns a deadline just after now, so that the remaining work runs in a separate entry.
pub(super) fn next_entry_time(txn: &Txn<'_>) -> Timestamp {
    txn.now().after(Millis(1))
}
