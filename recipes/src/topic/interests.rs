//! Records the newest loss that concerns each *interest*: a subject and a filter that some subscription has.
//!
//! The [losses of topics](super::losses) tell that a message after a cursor is gone, but not always whether it matched.
//! A subscription reports a gap only if its interest has lost a message too. One that takes all messages of a single
//! topic needs no interest. Requires feature level 11.

use coracle_store::{Cause, Key, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{MessageIdentity, TopicHandle, decoded, global_key, put};
use super::position::MessagePosition;
use super::subscription::{Subscription, SubscriptionName};
use super::{losses, subject, subject_index};
use crate::shared::names;

/// The tag of the global keys of interests. It is followed by the subject and the filter, which is empty for none.
const INTERESTS: u8 = b'j';

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Interest {
    #[n(0)]
    subscriptions: u64,
    /// The newest position and loss number among the matching messages. Every loss from before the interest existed
    /// counts as matching.
    #[n(1)]
    position: MessagePosition,
    #[n(2)]
    number: u64,
}

/// Returns whether a subscription needs an interest and has none.
pub(super) fn is_unregistered(view: View<'_>, name: &SubscriptionName, subscription: &Subscription) -> bool {
    let is_selective = subject::is_pattern(&name.subject) || subscription.settings.filter.is_some();
    view.level().records_losses_by_interest() && is_selective && subscription.has_interest.is_none()
}

/// Starts to record the losses that concern a subscription, if it needs that and does not have it yet.
pub(super) fn register(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &mut Subscription) {
    if !is_unregistered(txn.view(), name, subscription) {
        return;
    }

    let key = key(name, subscription);
    let mut interest = read(txn.view(), &key).unwrap_or_else(|| Interest::new(txn.view(), &name.subject));
    interest.subscriptions += 1;
    put(txn, key, &interest);
    subscription.has_interest = Some(true);
}

/// Undoes [`register`]. Call it before the subscription's filter changes.
pub(super) fn deregister(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &mut Subscription) {
    let key = key(name, subscription);
    let Some(interest) = subscription.has_interest.take().and_then(|_| read(txn.view(), &key)) else {
        return;
    };
    if interest.subscriptions > 1 {
        put(txn, key, &Interest { subscriptions: interest.subscriptions - 1, ..interest });
    } else {
        txn.delete(&key, Cause::Command);
    }
}

/// Records a message that retention has removed, for each interest that it matches.
pub(super) fn record_loss(txn: &mut Txn<'_>, topic: &str, lost: &MessageIdentity) {
    for key in matching(txn.view(), &global_key(INTERESTS, &[]), topic, lost) {
        let Some(interest) = read(txn.view(), &key) else { continue };
        let position = interest.position.max(lost.position);
        // The topic gets this number when it is saved.
        let number = losses::latest_loss_number(txn.view()) + 1;
        put(txn, key, &Interest { position, number, ..interest });
    }
}

/// Returns the keys that [`key_in`] has for all subscriptions under `index` that match a message. There may be more.
pub(super) fn matching(view: View<'_>, index: &Key, topic: &str, message: &MessageIdentity) -> Vec<Key> {
    let mut matching = Vec::new();
    for of_subject in subject_index::covering(view, index, topic) {
        if message.dead_letter_of.is_some()
            && subject::hides_dead_letters(view, &subject_of(index, &of_subject))
        {
            continue;
        }
        matching.push(of_subject.extended(&[&names::encode("")]));
        matching.extend(message.key.iter().flat_map(|key| subject_index::covering(view, &of_subject, key)));
    }
    matching
}

/// Returns the range of the unreported lost messages that follow a subscription's cursor.
pub(super) fn find_gap(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> Option<(u64, u64)> {
    let cursor = subscription.cursor;
    let last_loss_seen = subscription.last_loss_seen.unwrap_or_default();
    let filter = subscription.settings.filter.as_deref();
    let of_topics = || losses::find_gap(view, &name.subject, filter, cursor, last_loss_seen);
    let Some(interest) = subscription.has_interest.and_then(|_| read(view, &key(name, subscription))) else {
        return of_topics();
    };

    let is_pattern = subject::is_pattern(&name.subject);
    let is_ahead = if is_pattern { interest.position > cursor } else { interest.position.seq > cursor.seq };
    if !is_ahead || interest.number <= last_loss_seen {
        return None;
    }

    let (from, to) = of_topics()?;
    let newest = interest.position.number_in(&name.subject);
    Some((from.min(newest.saturating_sub(1)), to.min(newest)))
}

impl Interest {
    fn new(view: View<'_>, subject: &str) -> Self {
        let position = if subject::is_pattern(subject) {
            losses::newest_lost_position(view)
        } else {
            let topic = TopicHandle::new(subject);
            MessagePosition::after_seq(topic.log(view).unwrap_or_else(|| topic.initial_state(view)).floor)
        };
        Self { subscriptions: 0, position, number: losses::latest_loss_number(view) }
    }
}

fn read(view: View<'_>, key: &Key) -> Option<Interest> {
    view.get(key).map(|record| decoded(&record.value))
}

fn key(name: &SubscriptionName, subscription: &Subscription) -> Key {
    key_in(&global_key(INTERESTS, &[]), name, subscription)
}

/// Appends a subscription's subject and filter to the prefix of an index.
pub(super) fn key_in(index: &Key, name: &SubscriptionName, subscription: &Subscription) -> Key {
    let filter = subscription.settings.filter.as_deref().unwrap_or_default();
    index.extended(&[&names::encode(&name.subject), &names::encode(filter)])
}

pub(super) fn subject_of(index: &Key, key: &Key) -> String {
    let encoded = &key.as_bytes()[index.as_bytes().len()..];
    names::split(encoded).map_or_default(|(subject, _)| subject)
}
