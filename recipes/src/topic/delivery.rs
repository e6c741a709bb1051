//! Settles a subscription's deliveries by receipt (ack, nack, renew), and requeues or dead-letters those that fail.

use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::limits::NAME_BYTES;
use coracle_store::{
    Cause, ContentType, Key, Millis, Record, Rejection as StoreRejection, Revision, SessionId, Timestamp,
    Txn, View,
};
use minicbor::{Decode, Encode};

use super::dead_letters::{DeadLetters, move_to_dead_letters};
use super::log::{TopicHandle, decoded, put};
use super::position::MessagePosition;
use super::read::MessageMetadata;
use super::settings::VISIBILITY_MS;
use super::subscription::{Subscription, SubscriptionName};
use super::subscription_keys::{InFlight, Returned, SubscriptionKeyKind, SubscriptionKeys};
use super::{Message, Outcome, Rejection, forwarding, retired, suspects, unconsumed};
use crate::shared::suspects::MAX_WAIT;
use crate::{DELAYED_PAST_EXPIRY, check_bounds, encode_value, encoded};

/// Maximum number of messages in one receive.
pub const MAX_RECEIVE_BATCH: usize = 100;
/// Maximum number of receipts in one operation.
pub const MAX_RECEIPTS: usize = 1_000;

/// Identifies one delivery: the message's position, and the revision that delivered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Receipt {
    #[n(0)]
    pub position: MessagePosition,
    #[n(1)]
    pub delivered: Revision,
}

impl Receipt {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encoded(self)
    }

    /// Decodes the output of [`Receipt::encode`]. Returns `None` for any other bytes.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        minicbor::decode(bytes).ok().filter(|receipt: &Self| receipt.encode() == bytes)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Receive {
    #[n(0)]
    pub from: SubscriptionName,
    /// `None`, `Session` or `Private`. With a session, unsettled deliveries are requeued as soon as it ends.
    #[n(1)]
    pub attach: Attach,
    /// The maximum number of messages: 1..=[`MAX_RECEIVE_BATCH`].
    #[n(2)]
    pub max: u64,
    /// The visibility timeout. `None` means the subscription's default without a session, and no timeout with one.
    #[n(3)]
    pub visibility: Option<Millis>,
    /// Receipts to acknowledge in the same entry, before receiving.
    #[n(4)]
    pub acks: Vec<Receipt>,
    /// Whether to acknowledge the messages on delivery (at most once).
    #[n(5)]
    pub ack: bool,
    /// The name of a session that the deliveries are detached from. Requires feature level 12.
    #[n(6)]
    pub owner: Option<Box<str>>,
}

/// The result of a receive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Received {
    #[n(0)]
    pub deliveries: Vec<Delivery>,
    /// Which of the acks referred to current deliveries.
    #[n(1)]
    pub acks: Vec<bool>,
    /// True if nothing was found within the scan limit, but more messages remain. The caller should receive again.
    #[n(2)]
    pub more: bool,
    /// Set if retention removed messages that the subscription had not seen, between these positions.
    #[n(3)]
    pub gap: Option<(u64, u64)>,
    #[n(4)]
    pub session: Option<SessionId>,
    /// In the reply to a retry, the deliveries that are left out because their messages have been removed since.
    #[n(5)]
    pub missing: Option<Vec<Receipt>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Delivery {
    #[n(0)]
    pub receipt: Receipt,
    #[n(1)]
    pub topic: Box<str>,
    /// The number of deliveries, starting at 1.
    #[n(2)]
    pub deliveries: u64,
    #[n(3)]
    pub content_type: ContentType,
    #[n(4)]
    pub message: Message,
    /// When the message is requeued unless it is settled. `None` means when the session ends.
    #[n(5)]
    pub until: Option<Timestamp>,
}

/// How to settle deliveries.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Settle {
    #[n(0)]
    Ack,
    #[n(1)]
    Nack(#[n(0)] Nack),
    /// Restarts the visibility timeout, with this duration or the subscription's default.
    #[n(2)]
    Renew(#[n(0)] Option<Millis>),
}

/// The options of a negative acknowledgement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Nack {
    /// The delay before the message is delivered again.
    #[n(0)]
    pub delay: Millis,
    /// If true, this delivery does not count as an attempt.
    #[n(1)]
    pub uncounted: bool,
    /// Whether to dead-letter the message immediately.
    #[n(2)]
    pub fatal: bool,
    /// A free-form reason, which is stored with the dead letter.
    #[n(3)]
    pub reason: Box<str>,
}

/// Where a dead letter came from, and why it was dead-lettered. It is stored with the message.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeadLetterInfo {
    #[n(0)]
    pub subscription: SubscriptionName,
    #[n(1)]
    pub topic: Box<str>,
    #[n(2)]
    pub seq: u64,
    #[n(3)]
    pub deliveries: u64,
    #[n(4)]
    pub reason: Box<str>,
    /// The subscriptions that dead-lettered the message earlier, if it was already a dead letter.
    #[n(5)]
    pub earlier_subscriptions: Option<Vec<SubscriptionName>>,
}

/// Settles deliveries, and returns which receipts were current. Stale receipts change nothing.
pub(super) fn settle(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    receipts: &[Receipt],
    how: &Settle,
) -> Result<Outcome, StoreRejection> {
    check_bounds("receipts", receipts.len(), 1, MAX_RECEIPTS)?;
    match how {
        Settle::Ack => txn.mark_acknowledged(),
        Settle::Nack(nack) => {
            check_bounds("reason", nack.reason.len(), 0, NAME_BYTES)?;
            let longest = usize::try_from(*VISIBILITY_MS.end()).unwrap_or(usize::MAX);
            check_bounds("delay", usize::try_from(nack.delay.0).unwrap_or(usize::MAX), 0, longest)?;
        }
        Settle::Renew(visibility) => visibility.map_or(Ok(()), check_visibility)?,
    }

    let mut keys = name.keys();
    let Some(mut subscription) = keys.load(txn.view()) else {
        return Err(Rejection::NoSubscription.into());
    };

    let visibility = match how {
        Settle::Renew(requested) => Some(requested.unwrap_or(subscription.settings.visibility)),
        Settle::Ack | Settle::Nack(_) => None,
    };
    let mut dead_letters = DeadLetters::for_entry();
    let one = |receipt: &Receipt| match how {
        Settle::Ack => acknowledge(txn, &keys, &mut subscription, *receipt),
        Settle::Nack(nack) => apply_nack(txn, &mut dead_letters, &keys, &mut subscription, (*receipt, nack)),
        Settle::Renew(_) => visibility.is_some_and(|visibility| renew(txn, &keys, *receipt, visibility)),
    };
    let were_current: Vec<bool> = receipts.iter().map(one).collect();

    if were_current.contains(&true) {
        suspects::advance(txn, &keys, &mut subscription);
        keys.store(txn, &subscription);
    }
    Ok(Outcome::Settled { were_current, visibility })
}

/// Returns whether a receipt belongs to a delivery that has been neither settled nor requeued.
#[must_use]
pub fn is_current(view: View<'_>, name: &SubscriptionName, receipt: Receipt) -> bool {
    let mut keys = name.keys();
    keys.load(view).is_some() && current_delivery(view, &keys, receipt).is_some()
}

/// Returns when the visibility timeout of a delivery ends. `None` if it has none, or if the receipt is stale.
#[must_use]
pub fn visibility_end(view: View<'_>, name: &SubscriptionName, receipt: Receipt) -> Option<Timestamp> {
    let mut keys = name.keys();
    keys.load(view)?;
    current_delivery(view, &keys, receipt)?.2.until
}

/// Returns the receipts of a session's in-flight messages from a subscription.
#[must_use]
pub fn receipts(view: View<'_>, name: &SubscriptionName, session: SessionId) -> Vec<Receipt> {
    let receipt = |key: Key| {
        let delivery: InFlight = decoded(&view.get(&key)?.value);
        Some(Receipt { position: MessagePosition::from_key(&key), delivered: delivery.delivered })
    };
    super::in_flight_keys(view, name, session).into_iter().filter_map(receipt).collect()
}

/// Returns the delivery of a receipt, if it is still current.
fn current_delivery(
    view: View<'_>,
    keys: &SubscriptionKeys<'_>,
    receipt: Receipt,
) -> Option<(Key, Arc<Record>, InFlight)> {
    let key = keys.in_flight(receipt.position);
    let record = view.get(&key)?.clone();
    let delivery: InFlight = decoded(&record.value);
    (delivery.delivered == receipt.delivered).then_some((key, record, delivery))
}

/// Deletes a current delivery and its timer, and returns it.
fn remove_in_flight(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    receipt: Receipt,
) -> Option<InFlight> {
    let (key, _, delivery) = current_delivery(txn.view(), keys, receipt)?;
    txn.delete(&key, Cause::Command);
    if let Some(at) = delivery.until {
        keys.clear_timer(txn, receipt.position, at);
    }
    subscription.in_flight -= 1;
    Some(delivery)
}

pub(super) fn acknowledge(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    receipt: Receipt,
) -> bool {
    let Some(delivery) = remove_in_flight(txn, keys, subscription, receipt) else { return false };
    subscription.acked += 1;
    retired::on_finished(txn, &delivery.topic, receipt.position.seq);
    true
}

fn apply_nack(
    txn: &mut Txn<'_>,
    dead_letters: &mut DeadLetters,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    (receipt, nack): (Receipt, &Nack),
) -> bool {
    let Some(mut delivery) = remove_in_flight(txn, keys, subscription, receipt) else { return false };
    delivery.deliveries -= u64::from(nack.uncounted);
    unconsumed::count_failed(txn, keys, &mut delivery);

    let is_too_late = expires_within(txn, &delivery.topic, receipt.position.seq, nack.delay);
    if nack.fatal || is_too_late {
        let reason = if is_too_late && nack.reason.is_empty() { DELAYED_PAST_EXPIRY } else { &nack.reason };
        move_to_dead_letters(txn, dead_letters, keys, subscription, (receipt.position, &delivery, reason));
    } else if nack.delay.0 > 0 && !is_out_of_attempts(subscription, delivery.deliveries) {
        delay(txn, keys, subscription, (receipt.position, delivery), nack.delay);
    } else {
        requeue_or_dead_letter(
            txn,
            dead_letters,
            keys,
            subscription,
            (receipt.position, delivery, &nack.reason),
        );
    }
    true
}

/// Returns whether a message's TTL, or a `max_age` that was set, would remove it before a delay ends.
fn expires_within(txn: &Txn<'_>, topic: &str, seq: u64, delay: Millis) -> bool {
    if delay.0 == 0 || !txn.level().dead_letters_late_retries() {
        return false;
    }

    let topic = TopicHandle::new(topic);
    let Some(record) = topic.message(txn.view(), seq) else { return false };
    let MessageMetadata { time, expires, .. } = decoded(&record.value);
    let max_age = topic.retention(txn.view()).and_then(|retention| retention.age_limit(txn.level()));
    expires.into_iter().chain(max_age.map(|age| time.after(age))).any(|end| end <= txn.now().after(delay))
}

/// Delays a message whose delivery has ended. It counts as in flight meanwhile.
pub(super) fn delay(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    (position, delivery): (MessagePosition, InFlight),
    duration: Millis,
) {
    let at = txn.now().after(duration);
    put(
        txn,
        keys.in_flight(position),
        &InFlight { delivered: Revision(0), until: Some(at), owner: None, ..delivery },
    );
    keys.set_timer(txn, position, at);
    subscription.in_flight += 1;
}

fn renew(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>, receipt: Receipt, visibility: Millis) -> bool {
    let Some((key, record, mut delivery)) = current_delivery(txn.view(), keys, receipt) else { return false };
    let at = txn.now().after(visibility);
    if let Some(old) = delivery.until.replace(at) {
        keys.clear_timer(txn, receipt.position, old);
    }
    keys.set_timer(txn, receipt.position, at);
    txn.put(key, encode_value(&delivery), ContentType::Binary, record.session());
    true
}

/// Handles the end of a visibility timeout or delay, unless the timer is from an earlier incarnation.
pub(super) fn on_timer(txn: &mut Txn<'_>, keys: SubscriptionKeys<'_>, position: MessagePosition) {
    let key = keys.in_flight(position);
    let mut keys = keys;
    let Some(mut subscription) = keys.load(txn.view()) else { return };
    let Some(mut delivery) = txn.get(&key).map(|record| decoded::<InFlight>(&record.value)) else { return };
    if key != keys.in_flight(position) || delivery.until.is_none_or(|until| until > txn.now()) {
        return;
    }

    txn.delete(&key, Cause::Command);
    subscription.in_flight -= 1;
    unconsumed::count_failed(txn, &keys, &mut delivery);

    let is_abandoned = delivery.delivered != Revision(0);
    if is_abandoned && suspects::add(txn, &keys, &mut subscription, position, delivery.deliveries) {
        delay(txn, &keys, &mut subscription, (position, delivery), MAX_WAIT);
    } else {
        let what = (position, delivery, "not acknowledged in time");
        requeue_or_dead_letter(txn, &mut DeadLetters::for_timer(), &keys, &mut subscription, what);
    }

    suspects::advance(txn, &keys, &mut subscription);
    keys.store(txn, &subscription);
}

/// Requeues the unsettled deliveries of ended sessions. A crash counts as a failed attempt, and a clean close does not.
pub(super) fn on_sessions_ended(
    txn: &mut Txn<'_>,
    gone: &[(SubscriptionName, SubscriptionKeyKind, Key, Arc<Record>)],
    cause: Cause,
) {
    let uncounted = cause == Cause::SessionClosed && txn.level().clean_close_is_no_attempt();
    let mut dead_letters = DeadLetters::for_entry();

    for of_one in gone.chunk_by(|one, next| one.0 == next.0) {
        let mut keys = of_one[0].0.keys();
        let Some(mut subscription) = keys.load(txn.view()) else { continue };
        let before = subscription.clone();

        for (_, _, key, record) in
            of_one.iter().filter(|(_, part, ..)| matches!(part, SubscriptionKeyKind::InFlight))
        {
            let position = MessagePosition::from_key(key);
            let mut delivery = decoded::<InFlight>(&record.value);
            if *key != keys.in_flight(position) {
                continue;
            }

            delivery.deliveries -= u64::from(uncounted);
            if let Some(at) = delivery.until {
                keys.clear_timer(txn, position, at);
            }
            subscription.in_flight -= 1;
            unconsumed::count_failed(txn, &keys, &mut delivery);

            let is_abandoned = cause == Cause::SessionExpired;
            if is_abandoned && suspects::add(txn, &keys, &mut subscription, position, delivery.deliveries) {
                delay(txn, &keys, &mut subscription, (position, delivery), MAX_WAIT);
            } else {
                let what = (position, delivery, "the session of its receiver ended");
                requeue_or_dead_letter(txn, &mut dead_letters, &keys, &mut subscription, what);
            }
        }

        suspects::advance(txn, &keys, &mut subscription);
        if subscription != before {
            keys.store(txn, &subscription);
        }
    }
}

/// Requeues a message at its old position, or dead-letters it if it has reached `max_deliveries`.
fn requeue_or_dead_letter(
    txn: &mut Txn<'_>,
    dead_letters: &mut DeadLetters,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    (position, delivery, reason): (MessagePosition, InFlight, &str),
) {
    if is_out_of_attempts(subscription, delivery.deliveries) {
        return move_to_dead_letters(txn, dead_letters, keys, subscription, (position, &delivery, reason));
    }
    let InFlight { topic, deliveries, .. } = delivery;
    put(txn, keys.returned(position), &Returned { topic, deliveries });
    subscription.returned += 1;
    if subscription.settings.forward_to.is_some() {
        forwarding::on_requeued(txn, &keys.subscription_name(), subscription);
    }
}

fn is_out_of_attempts(subscription: &Subscription, deliveries: u64) -> bool {
    let most = subscription.settings.max_deliveries;
    most > 0 && deliveries >= most
}

pub(super) fn check_visibility(visibility: Millis) -> Result<(), StoreRejection> {
    let ms = |bound: u64| usize::try_from(bound).unwrap_or(usize::MAX);
    check_bounds("visibility", ms(visibility.0), ms(*VISIBILITY_MS.start()), ms(*VISIBILITY_MS.end()))
}
