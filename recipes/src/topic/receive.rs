//! Handles a receive from a subscription. Requeued messages are delivered first, and then new ones.

use coracle_store::command::Attach;
use coracle_store::limits::HOLDS;
use coracle_store::{Cause, ContentType, Level, Millis, Refusal as StoreRefusal, SessionId, Timestamp, Txn};

use super::delivery::{
    Delivery, RECEIPTS, RECEIVE, Receipt, Receive, Received, acknowledge, check_visibility,
};
use super::read::{self, Found, Reach};
use super::subscriber::{InFlight, Subscriber};
use super::subscription::{IN_FLIGHT_MAX, Mode, Name, Subscription};
use super::{FAMILY, Outcome, Refusal, former, losses, subject};
use crate::{bounded, row, timer};

/// A receive stops after the message that brings the total size of the bodies to this many bytes.
const BODIES: usize = 1024 * 1024;
/// Maximum number of messages and publishes that one receive scans.
const LOOKS: usize = 1_024;
/// How often `last_read` is updated for a receiver that finds nothing.
const READ: Millis = Millis(60_000);

pub(super) fn receive(txn: &mut Txn<'_>, wanted: &Receive) -> Result<Outcome, StoreRefusal> {
    let Receive { from, attach, max, visibility, acks, ack } = wanted;
    let max = usize::try_from(*max).unwrap_or(usize::MAX);
    bounded("max", max, 1, RECEIVE)?;
    bounded("acks", acks.len(), 0, RECEIPTS)?;
    visibility.map_or(Ok(()), check_visibility)?;
    let mut subscriber = from.subscriber();
    let Some(mut subscription) = subscriber.load(txn.view()) else {
        return Err(Refusal::NoSubscription.into());
    };
    let before = subscription.clone();
    let mut acked = Vec::new();
    if txn.level() >= Level::TWO {
        // Acknowledge first, because that frees capacity in the session.
        acked = acknowledged(txn, &subscriber, &mut subscription, acks);
    }
    let mut receiving = Receiving { subscriber, session: txn.attach(attach, None)?, until: None, kept: !ack };
    receiving.become_consumer(txn, &subscription)?;
    receiving.until = match (visibility, receiving.session) {
        (Some(visibility), _) if receiving.kept => Some(txn.now().after(*visibility)),
        (_, Some(_)) => None,
        (_, None) if *ack => None,
        (_, None) => Some(txn.now().after(subscription.settings.visibility)),
    };
    if txn.level() < Level::TWO {
        acked = acknowledged(txn, &receiving.subscriber, &mut subscription, acks);
    }
    let max = max.min(receiving.hands(txn));
    let mut deliveries = receiving.again(txn, &mut subscription, max)?;
    let gap = told(txn, from, &mut subscription);
    let left = max - deliveries.len();
    let unsettled = subscription.in_flight + subscription.returned;
    let room = usize::try_from(IN_FLIGHT_MAX.saturating_sub(unsettled)).unwrap_or(usize::MAX);
    if room == 0 && deliveries.is_empty() {
        return Err(Refusal::TooManyInFlight(IN_FLIGHT_MAX).into());
    }
    let mut more = false;
    if left.min(room) > 0 {
        let reach = Reach { messages: left.min(room), bytes: BODIES, looks: LOOKS, whole: false };
        let ahead = read::matching(txn.view(), &from.subject, subscription.cursor, reach, |head| {
            subscription.takes(from, head.key, head.dead.as_ref())
        });
        more = !ahead.end && ahead.found.is_empty() && deliveries.is_empty();
        subscription.cursor = ahead.upto;
        for found in ahead.found {
            deliveries.push(receiving.hand_out(txn, &mut subscription, found, 1)?);
        }
    }
    note(txn, &receiving.subscriber, &before, subscription);
    Ok(Outcome::Received(Received { deliveries, acks: acked, more, gap, session: receiving.session }))
}

/// Writes the subscription if it has changed, or if `last_read` is due for an update.
fn note(txn: &mut Txn<'_>, subscriber: &Subscriber<'_>, before: &Subscription, mut now: Subscription) {
    if txn.level() >= Level::TWO {
        let read = before.last_read.unwrap_or(before.created);
        if now == *before && read.after(READ) > txn.now() {
            return;
        }
        // This receive has just checked for losses after the cursor.
        (now.heard, now.last_read) = (Some(losses::heard(txn.view())), Some(txn.now()));
    }
    if now != *before {
        subscriber.store(txn, &now);
    }
}

fn acknowledged(
    txn: &mut Txn<'_>,
    subscriber: &Subscriber<'_>,
    subscription: &mut Subscription,
    acks: &[Receipt],
) -> Vec<bool> {
    acks.iter().map(|receipt| acknowledge(txn, subscriber, subscription, *receipt)).collect()
}

struct Receiving<'n> {
    subscriber: Subscriber<'n>,
    session: Option<SessionId>,
    until: Option<Timestamp>,
    /// Whether the deliveries must be acknowledged. False for at-most-once delivery.
    kept: bool,
}

impl Receiving<'_> {
    /// Makes this session the consumer of an exclusive subscription, or rejects the receive if another is.
    fn become_consumer(&self, txn: &mut Txn<'_>, subscription: &Subscription) -> Result<(), StoreRefusal> {
        if subscription.settings.mode == Mode::Shared {
            return Ok(());
        }
        let Some(session) = self.session else { return Err(Refusal::NeedsSession.into()) };
        let key = self.subscriber.consumer();
        match txn.get(&key).map(|record| (record.session, record.mod_revision)) {
            Some((Some(other), since)) if other != session => Err(Refusal::Consumed(other, since).into()),
            Some(_) => Ok(()),
            None => {
                txn.put(key, row(&txn.now()), ContentType::Binary, Some(session));
                Ok(())
            }
        }
    }

    /// Returns how many more keys can be attached to the session.
    fn hands(&self, txn: &Txn<'_>) -> usize {
        let Some(session) = self.session.filter(|_| self.kept) else { return usize::MAX };
        HOLDS.saturating_sub(txn.view().attached(session).count())
    }

    /// Delivers up to `max` requeued messages again.
    fn again(
        &self,
        txn: &mut Txn<'_>,
        subscription: &mut Subscription,
        max: usize,
    ) -> Result<Vec<Delivery>, StoreRefusal> {
        let (mut deliveries, mut bytes) = (Vec::new(), 0);
        for _ in 0..LOOKS {
            let Some((place, returned)) = self.subscriber.first_returned(txn.view()) else { break };
            if deliveries.len() == max || bytes >= BODIES {
                break;
            }
            txn.delete(&self.subscriber.returned(place), Cause::Command);
            subscription.returned -= 1;
            let Some(found) = read::message(txn.view(), &returned.topic, place.seq) else {
                if txn.level() < Level::TWO {
                    subscription.gaps += 1;
                } else {
                    subscription.miss(txn.view(), self.subscriber.subject, &returned.topic, place);
                }
                continue;
            };
            bytes += found.message.body.len();
            deliveries.push(self.hand_out(txn, subscription, found, returned.deliveries + 1)?);
        }
        Ok(deliveries)
    }

    fn hand_out(
        &self,
        txn: &mut Txn<'_>,
        subscription: &mut Subscription,
        found: Found,
        deliveries: u64,
    ) -> Result<Delivery, StoreRefusal> {
        let Found { topic, place, content_type, message } = found;
        let (topic, delivered) = (Box::from(&*topic), txn.revision());
        subscription.delivered += 1;
        if self.kept {
            if let Some(session) = self.session {
                txn.attach(&Attach::Session(session), None)?;
            }
            let delivery = InFlight { topic: Box::clone(&topic), deliveries, delivered, until: self.until };
            let key = self.subscriber.in_flight(place);
            txn.put(key, row(&delivery), ContentType::Binary, self.session);
            if let Some(at) = self.until {
                timer::set(txn, at, FAMILY, &self.subscriber.alarm(place));
            }
            subscription.in_flight += 1;
        } else {
            subscription.acked += 1;
        }
        let (receipt, until) = (Receipt { place, delivered }, self.until);
        Ok(Delivery { receipt, topic, deliveries, content_type, message, until })
    }
}

/// Returns the gap to report, if any, and marks it so that it is reported only once.
fn told(txn: &Txn<'_>, name: &Name, subscription: &mut Subscription) -> Option<(u64, u64)> {
    if txn.level() < Level::TWO {
        return former::told(txn, name, subscription);
    }
    let (heard, filter) = (subscription.heard, subscription.settings.filter.as_deref());
    let (after, known) = (subscription.cursor, heard.unwrap_or_default());
    let ahead = losses::lost(txn.view(), &name.subject, filter, after, known);
    // A subscription that was notified before losses were numbered has only a position.
    let ahead = ahead.filter(|(_, to)| heard.is_some() || *to > subscription.gap_told);
    let told = if subject::is_pattern(&name.subject) { 0 } else { subscription.gap_told };
    let ahead = ahead.map(|(from, to)| (from.max(told), to));
    if let Some((_, to)) = ahead {
        (subscription.heard, subscription.gap_told) = (Some(losses::heard(txn.view())), to);
    }
    let gap = losses::together(subscription.missed.take(), ahead);
    subscription.gaps += u64::from(gap.is_some());
    gap
}
