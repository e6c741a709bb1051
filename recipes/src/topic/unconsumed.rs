//! Counts the messages that each subscription loses, for the [record of losses](crate::losses). Requires feature level 11.
//!
//! A message is lost if it is [removed](super::removal) while it waits for a delivery. If it is in flight, it is lost
//! when that delivery fails. Only a subscription that does not forward may skip a message that `max_per_key` has replaced.
//!
//! A publish to a full topic removes messages, and must not visit every subscription for that. So the subscriptions with
//! the same subject and filter share a [`Tally`] of removed messages. One that is *losing* remembers the tally's count at
//! its first loss, and has lost every message that was counted since. The others have settled those messages. The tally
//! knows between which positions that stays true, and only a message outside them makes it review its subscriptions.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `t` subject, filter, empty name | [`Tally`] | While it has subscriptions |
//! | `t` subject, filter, name | [`Member`] | |
//! | `o` … | The same | From feature level 12, for subscriptions that forward |

use coracle_store::{Cause, ContentType, Key, Revision, Timestamp, Txn, Value, View};
use minicbor::{Decode, Encode};

use super::log::{MessageIdentity, TopicHandle, decoded, global_key, put};
use super::position::MessagePosition;
use super::read::LocatedMessage;
use super::removal::Removal;
use super::subscription::{self, Subscription, SubscriptionName};
use super::subscription_keys::{InFlight, SubscriptionKeys};
use super::{interests, subject};
use crate::encode_value;
use crate::losses::{self, Object};
use crate::shared::names;

pub(super) const TALLIES: u8 = b't';
pub(super) const FORWARDING_TALLIES: u8 = b'o';
/// The tag of a topic's dead letters that no subscription has received. It is followed by the seq.
const UNRECEIVED: u8 = b'e';

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Tally {
    /// The number of matching messages that were removed while some subscription was losing.
    #[n(0)]
    removed: u64,
    #[n(1)]
    has_losing: bool,
    /// The message that caused the last review. No losing subscription has reached it.
    #[n(2)]
    reviewed: MessagePosition,
    /// All other subscriptions have settled the messages after `reviewed`, up to this position.
    #[n(3)]
    settled: MessagePosition,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Member {
    /// If the subscription is losing, the value of [`Tally::removed`] up to which the record has its losses.
    #[n(0)]
    recorded: Option<u64>,
}

/// The messages that a subscription has lost since they were last dismissed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostMessages {
    /// It is 0 if they were lost below feature level 11, which does not count them.
    pub count: u64,
    pub since: Option<Timestamp>,
}

/// Returns a subscription's entry in the record of losses, together with the losses that the entry does not have yet.
#[must_use]
pub fn lost_messages(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> Option<LostMessages> {
    let keys = TallyKeys::of(name, subscription);
    let member = keys.member(view, &name.name);
    let entry = losses::read(view, &Object::Subscription(name.clone()));

    let tallied = member.and_then(|it| Some(keys.tally(view)?.removed - it.recorded?)).unwrap_or(0);
    let count = entry.map_or(0, |it| it.messages) + tallied;

    let has_uncounted = member.is_none() && subscription.has_unreported_gap(view, name);
    (entry.is_some() || count > 0 || has_uncounted)
        .then(|| LostMessages { count, since: entry.map(|it| it.since) })
}

/// Counts a removed message for each subscription that has not settled it.
pub(super) fn count_removed(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    removed: &MessageIdentity,
    reason: Removal,
) {
    let indexes: &[u8] = match reason {
        Removal::Deletion | Removal::Handled => &[],
        Removal::Replacement => &[FORWARDING_TALLIES],
        Removal::Retention | Removal::Ttl => &[TALLIES, FORWARDING_TALLIES],
    };

    let mut is_subscribed = false;
    let mut is_counted = false;
    for index in indexes {
        for prefix in interests::matching(txn.view(), &global_key(*index, &[]), topic.name, removed) {
            let keys = TallyKeys { prefix };
            let Some(tally) = keys.tally(txn.view()) else { continue };
            is_subscribed = true;
            is_counted |= keys.count(txn, tally, removed.position);
        }
    }

    let Some(origin) = &removed.dead_letter_of else { return };
    let is_unreceived = txn.delete(&unreceived_key(topic, removed.position.seq), Cause::Command);
    let is_lost = match reason {
        Removal::Deletion | Removal::Handled => false,
        _ if is_unreceived => !is_counted,
        Removal::Replacement => false,
        // Dead letters from below feature level 12 have no mark.
        Removal::Retention | Removal::Ttl => !is_subscribed,
    };

    // Nothing else shows that a dead letter was never handled, once it is gone.
    if is_lost && subscription::read(txn.view(), origin).is_some() {
        losses::add(txn, &Object::Subscription(origin.clone()), 1);
    }
}

/// Counts messages that a subscription's cursor passes between the end of their TTL and their removal.
pub(super) fn count_expired(txn: &mut Txn<'_>, name: &SubscriptionName, count: u64) {
    if count > 0 {
        losses::add(txn, &Object::Subscription(name.clone()), count);
    }
}

/// Records that a new dead letter has not been received.
pub(super) fn mark_unreceived(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, seq: u64) {
    if txn.level().counts_all_losses() {
        txn.put(unreceived_key(topic, seq), Value::from(&[][..]), ContentType::Binary, None);
    }
}

/// Records that a subscription has got a message. From then on, that subscription accounts for it.
pub(super) fn mark_received(txn: &mut Txn<'_>, found: &LocatedMessage) {
    if found.message.dead.is_some() {
        txn.delete(&unreceived_key(&TopicHandle::new(&found.topic), found.position.seq), Cause::Command);
    }
}

/// Returns whether a dead letter has yet to be received by any subscription.
pub(super) fn is_unreceived(view: View<'_>, topic: &TopicHandle<'_>, seq: u64) -> bool {
    view.get(&unreceived_key(topic, seq)).is_some()
}

fn unreceived_key(topic: &TopicHandle<'_>, seq: u64) -> Key {
    topic.key(UNRECEIVED, &seq.to_be_bytes())
}

/// Starts to count a subscription's losses, unless that is already being done.
pub(super) fn join(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    let keys = TallyKeys::of(name, subscription);
    if txn.level().lists_losses() && keys.member(txn.view(), &name.name).is_none() {
        keys.reset_member(txn, &name.name);
    }
}

/// Undoes [`join`]. Call it before the filter changes, forwarding starts or stops, or the cursor moves back.
pub(super) fn leave(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    record_tallied(txn, name, subscription);

    let keys = TallyKeys::of(name, subscription);
    if txn.delete(&keys.key(&name.name), Cause::Command) && keys.members(txn.view()).next().is_none() {
        txn.delete(&keys.key(""), Cause::Command);
    }
}

/// Moves a subscription's losses from its tally to the record. Call it before the cursor advances.
pub(super) fn record_tallied(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    if !txn.level().lists_losses() {
        return;
    }

    let view = txn.view();
    let keys = TallyKeys::of(name, subscription);
    let lost = match keys.member(view, &name.name) {
        Some(Member { recorded: None }) => return,
        Some(Member { recorded: Some(recorded) }) => {
            keys.tally(view).map(|tally| tally.removed - recorded).filter(|count| *count > 0)
        }
        None => subscription.has_unreported_gap(view, name).then_some(0),
    };

    if let Some(count) = lost {
        losses::add(txn, &Object::Subscription(name.clone()), count);
    }
    keys.reset_member(txn, &name.name);
}

/// Adds everything that [`lost_messages`] counts to the record.
pub(crate) fn record_all(txn: &mut Txn<'_>, name: &SubscriptionName) {
    if let Some(subscription) = subscription::read(txn.view(), name) {
        record_tallied(txn, name, &subscription);
    }
}

/// Counts a failed delivery as lost, if its message was removed while it was in flight.
pub(super) fn count_failed(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>, delivery: &mut InFlight) {
    if delivery.is_removed.take().is_some() {
        losses::add(txn, &Object::Subscription(keys.subscription_name()), 1);
    }
}

/// Like [`count_failed`], for all deliveries of a subscription, which are about to be deleted.
pub(super) fn count_all_failed(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>) {
    let deliveries = txn.view().forward_from_prefix(keys.all_in_flight());
    let lost =
        deliveries.filter(|(_, record)| decoded::<InFlight>(&record.value).is_removed.is_some()).count();
    if lost > 0 {
        losses::add(txn, &Object::Subscription(keys.subscription_name()), lost as u64);
    }
}

/// Counts a removed message that waits for another delivery, and marks one that is in flight.
fn count_unsettled(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>, position: MessagePosition) {
    let key = keys.in_flight(position);
    let in_flight = txn.get(&key).map(|record| (decoded::<InFlight>(&record.value), record.session()));

    match in_flight {
        Some((delivery, session)) if delivery.delivered != Revision(0) => {
            let marked = InFlight { is_removed: Some(true), ..delivery };
            txn.put(key, encode_value(&marked), ContentType::Binary, session);
        }
        None if txn.get(&keys.returned(position)).is_none() => {}
        Some(_) | None => losses::add(txn, &Object::Subscription(keys.subscription_name()), 1),
    }
}

/// Returns the position just before a subscription's first unsettled message after `position`.
fn before_next_unsettled(
    view: View<'_>,
    keys: &SubscriptionKeys<'_>,
    position: MessagePosition,
) -> Option<MessagePosition> {
    let next = |all: Key, own: Key| {
        let (key, _) = view.seek(&own).find(|(key, _)| **key != own)?;
        key.as_bytes().starts_with(all.as_bytes()).then(|| MessagePosition::from_key(key))
    };

    let in_flight = next(keys.all_in_flight(), keys.in_flight(position));
    let first = in_flight.into_iter().chain(next(keys.all_returned(), keys.returned(position))).min()?;
    Some(first.just_before())
}

/// Reads and writes the keys of one tally.
struct TallyKeys {
    /// It ends after the subject and the filter.
    prefix: Key,
}

impl TallyKeys {
    fn of(name: &SubscriptionName, subscription: &Subscription) -> Self {
        let index = if subscription.forwarder_roles.is_some() { FORWARDING_TALLIES } else { TALLIES };
        Self { prefix: interests::key_in(&global_key(index, &[]), name, subscription) }
    }

    /// Returns whether some subscription had not reached the message.
    fn count(&self, txn: &mut Txn<'_>, mut tally: Tally, position: MessagePosition) -> bool {
        // Both indexes have prefixes of this length.
        let subject = interests::subject_of(&global_key(TALLIES, &[]), &self.prefix);
        let order = comparable(&subject, position);
        if order <= tally.reviewed || order > tally.settled {
            tally = self.review(txn, &subject, tally.removed, position);
        } else if !tally.has_losing {
            return false;
        }

        tally.removed += 1;
        put(txn, self.key(""), &tally);
        tally.has_losing
    }

    /// Marks exactly those subscriptions as losing that have not reached the removed message at `position`.
    fn review(&self, txn: &mut Txn<'_>, subject: &str, removed: u64, position: MessagePosition) -> Tally {
        let reviewed = comparable(subject, position);
        let settled = MessagePosition::after(Revision(u64::MAX));
        let mut tally = Tally { removed, has_losing: false, reviewed, settled };

        let members: Vec<_> = self.members(txn.view()).collect();
        for (own, member) in members {
            let mut keys = SubscriptionKeys::new(subject, &own, None);
            let subscription = keys.load(txn.view()).expect("a member is a subscription");
            let cursor = comparable(subject, subscription.cursor);
            let is_losing = cursor < reviewed;
            tally.has_losing |= is_losing;

            if !is_losing {
                count_unsettled(txn, &keys, position);
                let settled = before_next_unsettled(txn.view(), &keys, position);
                tally.settled = tally.settled.min(settled.map_or(cursor, |it| comparable(subject, it)));
            }

            // The record gets the first loss at once, so that it lists the subscription.
            let (lost, recorded) = match member.recorded {
                None if is_losing => (1, Some(removed + 1)),
                Some(recorded) if !is_losing => (removed - recorded, None),
                None | Some(_) => continue,
            };
            put(txn, self.key(&own), &Member { recorded });
            if lost > 0 {
                let name = SubscriptionName { subject: subject.into(), name: own.into() };
                losses::add(txn, &Object::Subscription(name), lost);
            }
        }

        tally
    }

    /// Marks a subscription as not losing. The next removed message causes a review, which finds out whether it is.
    fn reset_member(&self, txn: &mut Txn<'_>, name: &str) {
        let tally = self.tally(txn.view()).unwrap_or_default();
        put(txn, self.key(""), &Tally { settled: MessagePosition::default(), ..tally });
        put(txn, self.key(name), &Member::default());
    }

    fn tally(&self, view: View<'_>) -> Option<Tally> {
        view.get(&self.key("")).map(|record| decoded(&record.value))
    }

    fn member(&self, view: View<'_>, name: &str) -> Option<Member> {
        view.get(&self.key(name)).map(|record| decoded(&record.value))
    }

    fn members<'a>(&self, view: View<'a>) -> impl Iterator<Item = (String, Member)> + use<'a> {
        let start = self.prefix.as_bytes().len();
        view.forward_from_prefix(self.prefix.clone()).filter_map(move |(key, record)| {
            let (name, _) = names::split(&key.as_bytes()[start..])?;
            (!name.is_empty()).then(|| (name, decoded(&record.value)))
        })
    }

    fn key(&self, name: &str) -> Key {
        self.prefix.extended(&[&names::encode(name)])
    }
}

/// Keeps only what orders the messages of a subject. The cursor in a single topic may have no revision.
pub(super) fn comparable(subject: &str, position: MessagePosition) -> MessagePosition {
    if subject::is_pattern(subject) { position } else { MessagePosition::after_seq(position.seq) }
}
