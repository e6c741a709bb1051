//! The key layout of one subscription. Its keys start with the subject, `u` and the subscription's name.
//!
//! | Key after that prefix | Value | Notes |
//! |---|---|---|
//! | `s` | [`Subscription`] | Settings, cursor and counts |
//! | `f` position | [`InFlight`] | Delivered or delayed. Attached to the receiver's session, if it has one |
//! | `wr` position | [`Returned`] | Requeued. Delivered again before any new message |
//! | `wx` | | The consumer of an exclusive subscription. Attached to its session |
//! | `l` position | | A pending dead letter. See [`super::dead_letters`] |
//!
//! Seeking or unsubscribing deletes all deliveries. If there are many, the subscription starts a new *incarnation*, and
//! timers delete the old keys. The deliveries of a numbered incarnation are under `g` and `wg`, followed by the
//! incarnation and the position.

use coracle_store::{Cause, Key, Record, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::RESOURCE_TYPE;
use super::log::{TopicHandle, decoded, put};
use super::position::MessagePosition;
use super::subscription::{Subscription, SubscriptionName};
use super::timers::{TopicTimer, next_entry_time};
use crate::shared::{names, timer};

pub(super) const SUBSCRIPTION: u8 = b'u';
const RECORD: u8 = b's';
const IN_FLIGHT: u8 = b'f';
const DEAD_LETTER: u8 = b'l';
/// Replaces the usual tag in the delivery keys of a numbered incarnation.
const INCARNATION: u8 = b'g';
/// The tag of the keys that waiting receivers watch.
const WAKE: u8 = b'w';
const RETURNED: u8 = b'r';
const CONSUMER: u8 = b'x';
/// Maximum number of deliveries that one entry deletes.
const MAX_DELETED_PER_ENTRY: usize = 256;

/// A delivery that is unsettled, or a message that waits for its delay to end.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct InFlight {
    #[n(0)]
    pub topic: Box<str>,
    /// The number of deliveries, including this one.
    #[n(1)]
    pub deliveries: u64,
    /// The revision of the entry that delivered it, or 0 while it is delayed. With the position, this forms the
    /// receipt.
    #[n(2)]
    pub delivered: Revision,
    /// When the visibility timeout or delay ends. `None` means when the session ends.
    #[n(3)]
    pub until: Option<Timestamp>,
    /// Set if retention or its TTL has removed the message, so that it is [lost](super::unconsumed) if the delivery fails.
    #[n(4)]
    pub is_removed: Option<bool>,
    /// The `owner` of the receive, if the quota had space for it.
    #[n(5)]
    pub owner: Option<Box<str>>,
}

/// A message that was requeued.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Returned {
    #[n(0)]
    pub topic: Box<str>,
    /// The number of deliveries so far.
    #[n(1)]
    pub deliveries: u64,
}

/// Builds the keys of one subscription, and loads and stores its record.
pub(super) struct SubscriptionKeys<'n> {
    pub subject: &'n str,
    pub name: &'n str,
    prefix: Vec<u8>,
    incarnation: Option<u64>,
}

impl SubscriptionName {
    pub(super) fn keys(&self) -> SubscriptionKeys<'_> {
        SubscriptionKeys::new(&self.subject, &self.name, None)
    }
}

impl<'n> SubscriptionKeys<'n> {
    pub fn new(subject: &'n str, name: &'n str, incarnation: Option<u64>) -> Self {
        let key = TopicHandle::new(subject).key(SUBSCRIPTION, &names::encode(name));
        Self { subject, name, prefix: key.as_bytes().to_vec(), incarnation }
    }

    pub fn subscription_name(&self) -> SubscriptionName {
        SubscriptionName { subject: self.subject.into(), name: self.name.into() }
    }

    /// Reads the subscription's record. From then on, delivery keys are built for its current incarnation.
    pub fn load(&mut self, view: View<'_>) -> Option<Subscription> {
        let record = view.get(&self.record())?;
        let subscription: Subscription = decoded(&record.value);
        self.incarnation = subscription.incarnation;
        Some(subscription)
    }

    pub fn store(&self, txn: &mut Txn<'_>, subscription: &Subscription) {
        put(txn, self.record(), subscription);
    }

    pub fn in_flight(&self, position: MessagePosition) -> Key {
        self.delivery_key(&[IN_FLIGHT], &[], &position.bytes())
    }

    pub fn returned(&self, position: MessagePosition) -> Key {
        self.delivery_key(&[RETURNED], &[WAKE], &position.bytes())
    }

    pub fn record(&self) -> Key {
        self.key(&[RECORD], &[])
    }

    /// Returns the prefix of the keys that waiting receivers watch.
    pub fn wake_prefix(&self) -> Key {
        self.key(&[WAKE], &[])
    }

    /// Returns the prefix of all in-flight deliveries.
    pub fn all_in_flight(&self) -> Key {
        self.delivery_key(&[IN_FLIGHT], &[], &[])
    }

    /// Returns the prefix of all requeued messages.
    pub fn all_returned(&self) -> Key {
        self.delivery_key(&[RETURNED], &[WAKE], &[])
    }

    pub fn consumer(&self) -> Key {
        self.key(&[WAKE, CONSUMER], &[])
    }

    pub fn dead_letter(&self, position: MessagePosition) -> Key {
        self.key(&[DEAD_LETTER], &position.bytes())
    }

    /// Returns the prefix of all pending dead letters.
    pub fn dead_letters(&self) -> Key {
        self.key(&[DEAD_LETTER], &[])
    }

    /// Returns the first requeued message.
    pub fn first_returned(&self, view: View<'_>) -> Option<(MessagePosition, Returned)> {
        let (key, record) = view.with_prefix(self.all_returned()).next()?;
        Some((MessagePosition::from_key(key), decoded(&record.value)))
    }

    /// Returns the first message that is in flight, requeued, or about to become a dead letter.
    pub fn first_unsettled(&self, view: View<'_>, subscription: &Subscription) -> Option<MessagePosition> {
        let kinds = [
            (subscription.in_flight > 0).then(|| self.all_in_flight()),
            (subscription.returned > 0).then(|| self.all_returned()),
            (subscription.dead > 0).then(|| self.dead_letters()),
        ];
        let first = |all: Key| Some(MessagePosition::from_key(view.forward_from_prefix(all).next()?.0));
        kinds.into_iter().flatten().filter_map(first).min()
    }

    /// Returns whether this message is in flight, requeued, or about to become a dead letter.
    pub fn is_unsettled(&self, view: View<'_>, position: MessagePosition) -> bool {
        [Self::in_flight, Self::returned, Self::dead_letter]
            .iter()
            .any(|key| view.get(&key(self, position)).is_some())
    }

    /// Sets the timer that ends a delivery's visibility timeout or delay.
    pub fn set_timer(&self, txn: &mut Txn<'_>, position: MessagePosition, at: Timestamp) {
        timer::set_derived(txn, || self.timer_key(position, at));
    }

    pub fn clear_timer(&self, txn: &mut Txn<'_>, position: MessagePosition, at: Timestamp) {
        timer::clear_derived(txn, || self.timer_key(position, at));
    }

    fn timer_key(&self, position: MessagePosition, at: Timestamp) -> Key {
        timer::key(at, RESOURCE_TYPE, &self.timer_payload(position))
    }

    pub fn timer_payload(&self, position: MessagePosition) -> Vec<u8> {
        timer_payload(self.subscription_name(), self.incarnation, position)
    }

    /// Deletes one batch of this incarnation's deliveries, which invalidates their receipts. Returns true if a timer
    /// will delete the rest, in which case the caller must start a new incarnation.
    pub fn delete_deliveries(&self, txn: &mut Txn<'_>) -> bool {
        let most = if txn.level().bounded_entries() { MAX_DELETED_PER_ENTRY } else { usize::MAX };
        let flying = self.all_in_flight();
        let back = self.all_returned();
        let view = txn.view();
        let flying =
            view.with_prefix(flying).map(|(key, record)| (key, decoded::<InFlight>(&record.value).until));
        let all = flying.chain(view.with_prefix(back).map(|(key, _)| (key, None)));
        let some: Vec<_> = all.map(|(key, until)| (key.clone(), until)).take(most).collect();

        for (key, until) in &some {
            txn.delete(key, Cause::Command);
            if let Some(at) = until {
                self.clear_timer(txn, MessagePosition::from_key(key), *at);
            }
        }

        let more = some.len() == most;
        if more {
            let alarm = TopicTimer::DeleteDeliveries {
                subject: self.subject.into(),
                name: self.name.into(),
                incarnation: self.incarnation,
            };
            timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &alarm.encode());
        }
        more
    }

    /// Builds a delivery key for this incarnation.
    fn delivery_key(&self, part: &[u8], before: &[u8], rest: &[u8]) -> Key {
        match self.incarnation {
            None => self.key(&[before, part].concat(), rest),
            Some(incarnation) => {
                self.key(&[before, &[INCARNATION], &incarnation.to_be_bytes()].concat(), rest)
            }
        }
    }

    fn key(&self, part: &[u8], rest: &[u8]) -> Key {
        Key::new(RESOURCE_TYPE, &[&self.prefix[1..], part, rest].concat())
    }
}

fn timer_payload(name: SubscriptionName, incarnation: Option<u64>, position: MessagePosition) -> Vec<u8> {
    let SubscriptionName { subject, name } = name;
    match incarnation {
        None => TopicTimer::Delivery { subject, name, position },
        Some(incarnation) => TopicTimer::IncarnationDelivery { subject, name, position, incarnation },
    }
    .encode()
}

/// Returns the timer that a record implies, if it is a delivery with a visibility timeout or a delay.
pub(crate) fn delivery_timer(key: &Key, record: &Record) -> Option<Key> {
    let incarnation = match after_subscription_name(key)? {
        [IN_FLIGHT, ..] => None,
        [INCARNATION, rest @ ..] => Some(u64::from_be_bytes(*rest.first_chunk()?)),
        _ => return None,
    };
    let until = decoded::<InFlight>(&record.value).until?;

    let (subject, rest) = names::split(key.name())?;
    let (name, _) = names::split(rest.get(1..)?)?;
    let name = SubscriptionName { subject: subject.into(), name: name.into() };
    Some(timer::key(until, RESOURCE_TYPE, &timer_payload(name, incarnation, MessagePosition::from_key(key))))
}

/// Returns the bytes up to the position, if the key is that of a delivery.
pub(super) fn delivery_group(key: &Key) -> Option<&[u8]> {
    let is_delivery = matches!(after_subscription_name(key)?, [IN_FLIGHT | INCARNATION, ..]);
    let (group, _) = key.as_bytes().split_last_chunk::<24>().filter(|_| is_delivery)?;
    Some(group)
}

/// Returns the rest of a subscription's key, without copying the names.
fn after_subscription_name(key: &Key) -> Option<&[u8]> {
    let rest = key.name()[names::encoded_length(key.name())?..].strip_prefix(&[SUBSCRIPTION])?;
    Some(&rest[names::encoded_length(rest)?..])
}

/// Parses the bytes after `u` into the subscription's name and the kind of key.
pub(super) fn parse_key(subject: &str, rest: &[u8]) -> Option<(SubscriptionName, SubscriptionKeyKind)> {
    let (name, rest) = names::split(rest)?;
    let part = match rest.split_first()? {
        (&RECORD, _) => SubscriptionKeyKind::Record,
        (&(IN_FLIGHT | INCARNATION), _) => SubscriptionKeyKind::InFlight,
        (&WAKE, [RETURNED | INCARNATION, ..]) => SubscriptionKeyKind::Returned,
        _ => SubscriptionKeyKind::Consumer,
    };
    Some((SubscriptionName { subject: subject.into(), name: name.into() }, part))
}

#[derive(Clone, Copy)]
pub(super) enum SubscriptionKeyKind {
    Record,
    InFlight,
    Returned,
    Consumer,
}
