//! Finds out whether a message is *owed*: a subscription has yet to finish with it, or it is a dead letter that no
//! subscription has received. Any other message is *handled*. Requires feature level 13.
//!
//! The answer visits the subscriptions that match the message, so only timers and rejected writes ask for it.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `S` subject, empty filter, name | empty | The subscription may have deliveries that its filter no longer matches |

use std::collections::BTreeMap;

use coracle_store::{Cause, Key, Record, Txn, View};

use super::log::{MessageIdentity, TopicHandle, decoded, global_key, put_marker};
use super::position::MessagePosition;
use super::read::MessageMetadata;
use super::subscription::{Subscription, SubscriptionName};
use super::subscription_keys::SubscriptionKeys;
use super::unconsumed::{self, FORWARDING_TALLIES, TALLIES, comparable};
use super::{interests, subject_index};
use crate::shared::names;

const REFILTERED: u8 = b'S';
/// The number of a topic's oldest messages among which [`awaiting_subscription`] looks for an owed one.
const MAX_EXAMINED: usize = 16;

/// Who still needs a message.
pub(super) enum Need<'s> {
    Subscription(&'s SubscriptionName),
    /// It is a dead letter that no subscription has taken over.
    DeadLetter,
    /// Only [lapsed](super::upgrade) subscriptions, which lose it.
    Lapsed,
    None,
}

/// The subscriptions that have been read for earlier messages, by their subject and filter. It is valid while none of them
/// changes.
#[derive(Default)]
pub(super) struct Readers {
    by_interest: BTreeMap<Key, Vec<Reader>>,
    /// The number of times that a subscription or a message was examined.
    pub work: usize,
}

struct Reader {
    name: SubscriptionName,
    subscription: Subscription,
    /// It has finished with every message up to this position.
    finished: MessagePosition,
}

impl Readers {
    pub fn need(&mut self, view: View<'_>, topic: &TopicHandle<'_>, seq: u64, record: &Record) -> Need<'_> {
        let message = MessageIdentity::of(seq, record);
        let matching = |index| interests::matching(view, &global_key(index, &[]), topic.name, &message);
        let interests = [TALLIES, FORWARDING_TALLIES, REFILTERED].map(matching).concat();

        self.work += 1;
        for interest in &interests {
            if !self.by_interest.contains_key(interest) {
                let readers = Reader::all_of(view, interest);
                self.work += readers.len();
                self.by_interest.insert(interest.clone(), readers);
            }
        }

        let mut is_subscribed = false;
        let mut need = Need::None;
        for readers in interests.iter().map(|interest| &self.by_interest[interest]) {
            is_subscribed |= !readers.is_empty();
            for reader in readers.iter().take_while(|it| it.finished < it.order_of(message.position)) {
                self.work += 1;
                match reader.subscription.is_lapsed {
                    _ if !reader.awaits(view, message.position, record) => {}
                    Some(_) => need = Need::Lapsed,
                    None => return Need::Subscription(&reader.name),
                }
            }
        }

        // Dead letters from below feature level 12 have no mark.
        let is_unreceived = || !is_subscribed || unconsumed::is_unreceived(view, topic, seq);
        if message.dead_letter_of.is_some() && is_unreceived() { Need::DeadLetter } else { need }
    }
}

impl Reader {
    /// Reads the subscriptions under a key of [`interests::matching`], the one that is furthest behind first.
    fn all_of(view: View<'_>, interest: &Key) -> Vec<Self> {
        // All indexes have prefixes of this length.
        let subject = interests::subject_of(&global_key(TALLIES, &[]), interest);
        let read = |key: &Key| {
            let (own, _) = names::split(&key.as_bytes()[interest.as_bytes().len()..])?;
            let mut keys = SubscriptionKeys::new(&subject, &own, None);
            let subscription = keys.load(view)?;

            let unsettled = keys.first_unsettled(view, &subscription).map(MessagePosition::just_before);
            let positions = unsettled.into_iter().chain([subscription.cursor]);
            let finished = positions.map(|position| comparable(&subject, position)).min()?;
            Some(Self { name: keys.subscription_name(), subscription, finished })
        };

        let mut readers: Vec<_> =
            view.forward_from_prefix(interest.clone()).filter_map(|(key, _)| read(key)).collect();
        readers.sort_by_key(|reader| reader.finished);
        readers
    }

    fn order_of(&self, position: MessagePosition) -> MessagePosition {
        comparable(&self.name.subject, position)
    }

    fn awaits(&self, view: View<'_>, position: MessagePosition, record: &Record) -> bool {
        let Self { name, subscription, .. } = self;
        if self.order_of(subscription.cursor) < self.order_of(position) {
            let MessageMetadata { key, dead, .. } = decoded(&record.value);
            return subscription.accepts(name, key, dead.as_ref());
        }
        SubscriptionKeys::new(&name.subject, &name.name, subscription.incarnation)
            .is_unsettled(view, position)
    }
}

/// Returns whether any subscription matches a topic, whatever its filter.
pub(super) fn is_subscribed(view: View<'_>, topic: &str) -> bool {
    let has_match = |index| !subject_index::covering(view, &global_key(index, &[]), topic).is_empty();
    has_match(TALLIES) || has_match(FORWARDING_TALLIES)
}

/// Returns the subscription that one of a topic's oldest messages is owed to, and that therefore causes its backlog.
#[must_use]
pub fn awaiting_subscription(view: View<'_>, topic: &str) -> Option<SubscriptionName> {
    let topic = TopicHandle::new(topic);
    let mut readers = Readers::default();
    topic.messages_from(view, 0).take(MAX_EXAMINED).find_map(|(seq, record)| {
        match readers.need(view, &topic, seq, record) {
            Need::Subscription(name) => Some(name.clone()),
            Need::DeadLetter | Need::Lapsed | Need::None => None,
        }
    })
}

/// Keeps the unsettled messages of a subscription owed, although its filter is about to change.
pub(super) fn on_filter_change(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    let keys = SubscriptionKeys::new(&name.subject, &name.name, subscription.incarnation);
    if txn.level().keeps_owed_messages() && keys.first_unsettled(txn.view(), subscription).is_some() {
        put_marker(txn, refiltered_key(name));
    }
}

pub(super) fn on_unsubscribed(txn: &mut Txn<'_>, name: &SubscriptionName) {
    txn.delete(&refiltered_key(name), Cause::Command);
}

fn refiltered_key(name: &SubscriptionName) -> Key {
    global_key(REFILTERED, &[&*name.subject, "", &*name.name].map(names::encode).concat())
}
