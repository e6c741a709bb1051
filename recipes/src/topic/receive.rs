//! Handles a receive from a subscription. Requeued messages are delivered first, and then new ones.

use coracle_store::command::Attach;
use coracle_store::limits::HOLDS;
use coracle_store::{
    Cause, ContentType, Millis, Rejection as StoreRejection, SessionId, Timestamp, Txn, View,
};

use super::delivery::{
    Delivery, MAX_RECEIPTS, MAX_RECEIVE_BATCH, Receipt, Receive, Received, acknowledge, check_visibility,
};
use super::read::{self, LocatedMessage, ScanLimits, TopicScan};
use super::settings::Mode;
use super::subscription::{MAX_IN_FLIGHT, Subscription, SubscriptionName, pending};
use super::subscription_keys::{InFlight, SubscriptionKeys};
use super::wakeup::is_cursor_stale;
use super::{Outcome, Rejection, gaps, interests, losses, retired, skip, suspects, unconsumed};
use crate::{check_bounds, encode_value};

/// A receive stops after the message that brings the total size of the bodies to this many bytes.
const MAX_BODY_BYTES: usize = 1024 * 1024;
/// Maximum number of messages and publishes that one receive scans.
const MAX_SCANNED: usize = 1_024;
/// How often `last_read` is updated for a receiver that finds nothing.
const LAST_READ_INTERVAL: Millis = Millis(60_000);

pub(super) fn receive(txn: &mut Txn<'_>, wanted: &Receive) -> Result<Outcome, StoreRejection> {
    let Receive { from, attach, max, visibility, acks, ack, owner } = wanted;
    let max = usize::try_from(*max).unwrap_or(usize::MAX);
    check_bounds("max", max, 1, MAX_RECEIVE_BATCH)?;
    check_bounds("acks", acks.len(), 0, MAX_RECEIPTS)?;
    visibility.map_or(Ok(()), check_visibility)?;

    let mut keys = from.keys();
    let Some(mut subscription) = keys.load(txn.view()) else {
        return Err(Rejection::NoSubscription.into());
    };
    if let Some(queue) = subscription.settings.forward_to {
        return Err(Rejection::Forwards(queue).into());
    }
    let before = subscription.clone();

    let mut acked = Vec::new();
    if txn.level().acks_before_receive() {
        // Acknowledge first, because that frees capacity in the session.
        acked = acknowledged(txn, &keys, &mut subscription, acks);
    }

    let session = txn.attach(attach, None)?;
    let owner = owner.as_deref().filter(|_| txn.level().follows_messages());
    let mut receiving = ReceiveContext { subscriber: keys, session, owner, until: None, needs_ack: !ack };
    receiving.become_consumer(txn, &subscription)?;
    receiving.until = receiving.deadline(txn.now(), *visibility, &subscription);
    if !txn.level().acks_before_receive() {
        acked = acknowledged(txn, &receiving.subscriber, &mut subscription, acks);
    }

    let max = max.min(receiving.session_capacity(txn));
    let mut deliveries = receiving.redeliver(txn, &mut subscription, max)?;
    let gap = gaps::report(txn, from, &mut subscription);

    let left = max - deliveries.len();
    let unsettled = subscription.in_flight + subscription.returned;
    let room = usize::try_from(MAX_IN_FLIGHT.saturating_sub(unsettled)).unwrap_or(usize::MAX);
    if room == 0 && deliveries.is_empty() {
        return Err(Rejection::TooManyInFlight(MAX_IN_FLIGHT).into());
    }

    let mut more = false;
    if left.min(room) > 0 {
        let mut ahead = next_messages(txn, from, &subscription, left.min(room));
        let expired = ahead.found.extract_if(.., |found| found.message.has_expired(txn.now())).count();
        unconsumed::count_expired(txn, from, expired as u64);

        more = !ahead.end && ahead.found.is_empty() && deliveries.is_empty();
        subscription.cursor = ahead.upto;
        for found in ahead.found {
            deliveries.push(receiving.deliver(txn, &mut subscription, found, 1)?);
        }
    }

    suspects::advance(txn, &receiving.subscriber, &mut subscription);
    save_subscription(txn, &receiving.subscriber, &before, subscription);
    let received = Received { deliveries, acks: acked, more, gap, session: receiving.session, missing: None };
    crate::stored_outcome::shorten_received(txn, &received);
    Ok(Outcome::Received(received))
}

/// Finds up to `messages` messages after the cursor that the subscription accepts.
fn next_messages(
    txn: &Txn<'_>,
    from: &SubscriptionName,
    subscription: &Subscription,
    messages: usize,
) -> TopicScan {
    let limits = ScanLimits { messages, bytes: MAX_BODY_BYTES, scanned: MAX_SCANNED, whole_revisions: false };
    if txn.level().skips_unrelated_messages() {
        skip::matching(txn.view(), from, subscription, subscription.cursor, limits)
    } else {
        read::matching(txn.view(), &from.subject, subscription.cursor, limits, |head| {
            subscription.accepts(from, head.key, head.dead.as_ref())
        })
    }
}

/// Estimates the size of the bodies that a receive would deliver now. If more follow the first 64 KiB, it assumes a full
/// response.
#[must_use]
pub fn expected_bytes(view: View<'_>, wanted: &Receive) -> usize {
    const MEASURED_BYTES: usize = 64 * 1024;
    let mut keys = wanted.from.keys();
    let Some(subscription) = keys.load(view) else { return 0 };

    let messages = usize::try_from(wanted.max).unwrap_or(usize::MAX);
    let limits = ScanLimits { messages, bytes: MEASURED_BYTES, scanned: MAX_SCANNED, whole_revisions: false };
    let TopicScan { mut found, upto, .. } =
        skip::matching(view, &wanted.from, &subscription, subscription.cursor, limits);
    let requeued = keys.first_returned(view);
    found.extend(requeued.and_then(|(at, returned)| read::message(view, &returned.topic, at.seq)));

    let bytes = found.iter().map(|found| found.message.body.len()).sum();
    let has_more =
        || found.len() < messages && pending(view, &wanted.from, &subscription, upto, MAX_SCANNED).ready;
    if bytes >= MEASURED_BYTES && has_more() { MAX_BODY_BYTES } else { bytes }
}

/// Returns whether the receive would succeed at `now` without delivering or changing anything. A receiver that is going
/// to wait does not need to propose it then.
#[must_use]
pub fn is_idle(view: View<'_>, wanted: &Receive, now: Timestamp) -> bool {
    let Receive { from, attach, visibility, acks, .. } = wanted;
    let session = match attach {
        Attach::None => None,
        Attach::Session(id) if view.session(*id).is_some() => Some(*id),
        Attach::Session(_) | Attach::Private(_) | Attach::Keep => return false,
    };

    let mut keys = from.keys();
    let Some(subscription) = keys.load(view) else { return false };
    let may_receive = subscription.settings.mode == Mode::Shared
        || view.get(&keys.consumer()).is_some_and(|consumer| consumer.session() == session);
    let ahead = pending(view, from, &subscription, subscription.cursor, MAX_SCANNED);

    may_receive
        && subscription.settings.forward_to.is_none()
        && acks.is_empty()
        && visibility.is_none_or(|visibility| check_visibility(visibility).is_ok())
        // Before losses were numbered, only the receive itself could find a gap.
        && subscription.last_loss_seen.is_some()
        && !is_last_read_due(&subscription, now)
&& !interests::is_unregistered(view, from, &subscription)
        && subscription.in_flight < MAX_IN_FLIGHT
        && !ahead.ready
        && ahead.end
        && !is_cursor_stale(view, from, &subscription)
        && !subscription.has_unreported_gap(view, from)
}

fn is_last_read_due(subscription: &Subscription, now: Timestamp) -> bool {
    subscription.last_read.unwrap_or(subscription.created).after(LAST_READ_INTERVAL) <= now
}

/// Writes the subscription if it has changed, or if `last_read` is due for an update.
fn save_subscription(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    before: &Subscription,
    mut now: Subscription,
) {
    if txn.level().numbers_losses() {
        let name = keys.subscription_name();
        if now == *before
            && !is_last_read_due(before, txn.now())
            && !interests::is_unregistered(txn.view(), &name, before)
        {
            return;
        }
        // This receive has just checked for losses after the cursor.
        now.last_loss_seen = Some(losses::latest_loss_number(txn.view()));
        now.last_read = Some(txn.now());
        // The subscription may date from a lower feature level.
        interests::register(txn, &name, &mut now);
    }
    if now != *before {
        keys.store(txn, &now);
    }
}

fn acknowledged(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    acks: &[Receipt],
) -> Vec<bool> {
    acks.iter().map(|receipt| acknowledge(txn, keys, subscription, *receipt)).collect()
}

struct ReceiveContext<'n> {
    subscriber: SubscriptionKeys<'n>,
    session: Option<SessionId>,
    owner: Option<&'n str>,
    until: Option<Timestamp>,
    /// Whether the deliveries must be acknowledged. False for at-most-once delivery.
    needs_ack: bool,
}

impl ReceiveContext<'_> {
    /// Makes this session the consumer of an exclusive subscription, or rejects the receive if another is.
    fn become_consumer(&self, txn: &mut Txn<'_>, subscription: &Subscription) -> Result<(), StoreRejection> {
        if subscription.settings.mode == Mode::Shared {
            return Ok(());
        }
        let Some(session) = self.session else { return Err(Rejection::NeedsSession.into()) };
        let key = self.subscriber.consumer();
        match txn.get(&key).map(|record| (record.session(), record.mod_revision)) {
            Some((Some(other), since)) if other != session => Err(Rejection::Consumed(other, since).into()),
            Some(_) => Ok(()),
            None => {
                txn.put(key, encode_value(&txn.now()), ContentType::Binary, Some(session));
                Ok(())
            }
        }
    }

    /// Returns when unacknowledged deliveries time out, or `None` if they need no ack or depend only on the session.
    fn deadline(
        &self,
        now: Timestamp,
        visibility: Option<Millis>,
        subscription: &Subscription,
    ) -> Option<Timestamp> {
        if !self.needs_ack {
            return None;
        }
        match (visibility, self.session) {
            (Some(visibility), _) => Some(now.after(visibility)),
            (None, Some(_)) => None,
            (None, None) => Some(now.after(subscription.settings.visibility)),
        }
    }

    /// Returns how many more keys can be attached to the session.
    fn session_capacity(&self, txn: &Txn<'_>) -> usize {
        let Some(session) = self.session.filter(|_| self.needs_ack) else { return usize::MAX };
        HOLDS.saturating_sub(txn.view().attached(session).count())
    }

    /// Delivers up to `max` requeued messages again.
    fn redeliver(
        &self,
        txn: &mut Txn<'_>,
        subscription: &mut Subscription,
        max: usize,
    ) -> Result<Vec<Delivery>, StoreRejection> {
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        for _ in 0..MAX_SCANNED {
            let Some((position, returned)) = self.subscriber.first_returned(txn.view()) else { break };
            if deliveries.len() == max || bytes >= MAX_BODY_BYTES {
                break;
            }

            txn.delete(&self.subscriber.returned(position), Cause::Command);
            subscription.returned -= 1;

            let Some(found) = read::message(txn.view(), &returned.topic, position.seq) else {
                if txn.level().numbers_losses() {
                    subscription.record_missed(
                        txn.view(),
                        self.subscriber.subject,
                        &returned.topic,
                        position,
                    );
                } else {
                    subscription.gaps += 1;
                }
                continue;
            };

            bytes += found.message.body.len();
            deliveries.push(self.deliver(txn, subscription, found, returned.deliveries + 1)?);
        }

        Ok(deliveries)
    }

    fn deliver(
        &self,
        txn: &mut Txn<'_>,
        subscription: &mut Subscription,
        found: LocatedMessage,
        deliveries: u64,
    ) -> Result<Delivery, StoreRejection> {
        unconsumed::mark_received(txn, &found);
        let LocatedMessage { topic, position, content_type, message } = found;
        let topic = Box::from(&*topic);
        let delivered = txn.revision();

        subscription.delivered += 1;
        if self.needs_ack {
            if let Some(session) = self.session {
                txn.attach(&Attach::Session(session), None)?;
            }
            let delivery = InFlight {
                topic: Box::clone(&topic),
                deliveries,
                delivered,
                until: self.until,
                is_removed: None,
                owner: self.owner.filter(|owner| txn.has_space_for(owner.len())).map(Into::into),
            };
            let key = self.subscriber.in_flight(position);
            txn.put(key, encode_value(&delivery), ContentType::Binary, self.session);
            if let Some(at) = self.until {
                self.subscriber.set_timer(txn, position, at);
            }
            subscription.in_flight += 1;
        } else {
            subscription.acked += 1;
            retired::on_finished(txn, &topic, position.seq);
        }

        let receipt = Receipt { position, delivered };
        let until = self.until;
        Ok(Delivery { receipt, topic, deliveries, content_type, message, until })
    }
}
