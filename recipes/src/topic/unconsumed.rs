//! Counts the messages that each subscription loses, for the [record of losses](crate::losses). Requires feature level 11.
//!
//! A message is lost if retention or its TTL removes it before the subscription's cursor has passed it. A publish to a
//! full topic removes messages, and must not visit every subscription for that. So the subscriptions with the same
//! subject and filter share a [`Tally`] of removed messages. One that is *losing* remembers the tally's count at its first
//! loss, and has lost every message that was counted since. The tally knows between which positions that stays true, and
//! only a message outside them makes it review its subscriptions.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `t` subject, filter, empty name | [`Tally`] | While it has subscriptions |
//! | `t` subject, filter, name | [`Member`] | A subscription from a lower feature level joins when it is first used |

use coracle_store::{Cause, Key, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{RemovedMessage, TopicHandle, decoded, global_key, put};
use super::position::MessagePosition;
use super::subscription::{self, Subscription, SubscriptionName};
use super::subscription_keys::{Returned, SubscriptionKeys};
use super::{interests, subject, suspects};
use crate::losses::{self, Object};
use crate::shared::names;

const TALLIES: u8 = b't';
/// The number of a subscription's requeued messages that are checked for losses at a time.
const MAX_CHECKED: usize = 1_024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Tally {
    /// The number of matching messages that were removed while some subscription was losing.
    #[n(0)]
    removed: u64,
    /// No losing subscription has passed a later message. `None` if none is losing.
    #[n(1)]
    losing_after: Option<MessagePosition>,
    /// All other subscriptions have passed the messages up to this position.
    #[n(2)]
    passed: MessagePosition,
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
    let count = entry.map_or(0, |it| it.messages) + tallied + lost_requeued(view, name).len() as u64;

    let has_uncounted = member.is_none() && subscription.has_unreported_gap(view, name);
    (entry.is_some() || count > 0 || has_uncounted)
        .then(|| LostMessages { count, since: entry.map(|it| it.since) })
}

/// Counts a message that retention or its TTL has removed, for each subscription that has not passed it.
pub(super) fn count_removed(txn: &mut Txn<'_>, topic: &str, removed: &RemovedMessage) {
    let mut is_subscribed = false;
    for prefix in interests::matching(txn.view(), &global_key(TALLIES, &[]), topic, removed) {
        let keys = TallyKeys { prefix };
        let Some(tally) = keys.tally(txn.view()) else { continue };
        is_subscribed = true;
        keys.count(txn, tally, removed.position);
    }

    // Nothing else shows that a dead letter was never handled, once it is gone.
    if !is_subscribed
        && let Some(origin) = &removed.dead_letter_of
        && subscription::read(txn.view(), origin).is_some()
    {
        losses::add(txn, &Object::Subscription(origin.clone()), 1);
    }
}

/// Starts to count a subscription's losses, unless that is already being done.
pub(super) fn join(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    let keys = TallyKeys::of(name, subscription);
    if txn.level().lists_losses() && keys.member(txn.view(), &name.name).is_none() {
        keys.reset_member(txn, &name.name);
    }
}

/// Undoes [`join`]. Call it before the filter changes or the cursor moves back.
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

/// Adds everything that [`lost_messages`] counts to the record. The next receive still reports the gap.
pub(crate) fn record_all(txn: &mut Txn<'_>, name: &SubscriptionName) {
    let mut keys = name.keys();
    let Some(mut subscription) = keys.load(txn.view()) else { return };
    record_tallied(txn, name, &subscription);

    let lost = lost_requeued(txn.view(), name);
    if lost.is_empty() {
        return;
    }

    for (position, topic) in lost {
        txn.delete(&keys.returned(position), Cause::Command);
        subscription.returned -= 1;
        subscription.record_missed(txn, &keys, &topic, position);
    }
    suspects::advance(txn, &keys, &mut subscription);
    keys.store(txn, &subscription);
}

/// Finds the requeued messages that retention has removed, with their topics. A receive would find them too, but there
/// may be no consumer. They are the oldest, so the search ends at the first message that is retained.
fn lost_requeued(view: View<'_>, name: &SubscriptionName) -> Vec<(MessagePosition, Box<str>)> {
    let mut keys = name.keys();
    if keys.load(view).is_none_or(|subscription| subscription.returned == 0) {
        return Vec::new();
    }

    let requeued = view.forward_from_prefix(keys.all_returned()).take(MAX_CHECKED);
    requeued
        .map(|(key, record)| (MessagePosition::from_key(key), decoded::<Returned>(&record.value).topic))
        .take_while(|(position, topic)| TopicHandle::new(topic).message(view, position.seq).is_none())
        .filter(|(position, topic)| TopicHandle::new(topic).has_lost(view, position.seq))
        .collect()
}

/// Reads and writes the keys of one tally.
struct TallyKeys {
    /// It ends after the subject and the filter.
    prefix: Key,
}

impl TallyKeys {
    fn of(name: &SubscriptionName, subscription: &Subscription) -> Self {
        Self { prefix: interests::key_in(&global_key(TALLIES, &[]), name, subscription) }
    }

    fn count(&self, txn: &mut Txn<'_>, mut tally: Tally, position: MessagePosition) {
        let subject = interests::subject_of(&global_key(TALLIES, &[]), &self.prefix);
        let position = comparable(&subject, position);
        if position > tally.passed || Some(position) <= tally.losing_after {
            tally = self.review(txn, &subject, tally.removed, position);
        } else if tally.losing_after.is_none() {
            return;
        }

        tally.removed += 1;
        put(txn, self.key(""), &tally);
    }

    /// Marks exactly those subscriptions as losing that have not passed the removed message at `position`.
    fn review(&self, txn: &mut Txn<'_>, subject: &str, removed: u64, position: MessagePosition) -> Tally {
        let mut tally =
            Tally { removed, losing_after: None, passed: MessagePosition::after(Revision(u64::MAX)) };

        let members: Vec<_> = self.members(txn.view()).collect();
        for (own, member) in members {
            let subscription = SubscriptionKeys::new(subject, &own, None).load(txn.view());
            let cursor = comparable(subject, subscription.expect("a member is a subscription").cursor);
            let is_losing = cursor < position;
            if is_losing {
                tally.losing_after = tally.losing_after.max(Some(cursor));
            } else {
                tally.passed = tally.passed.min(cursor);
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
        put(txn, self.key(""), &Tally { passed: MessagePosition::default(), ..tally });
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
fn comparable(subject: &str, position: MessagePosition) -> MessagePosition {
    if subject::is_pattern(subject) { position } else { MessagePosition::after_seq(position.seq) }
}
