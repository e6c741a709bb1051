//! Stores the subscriptions that may have messages to forward, in the orders that a turn and retention need.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `b` subject, name | [`Behind`] | |
//! | `e` queue, position, subject, name | The name | The subscriptions of a queue, earliest first |
//! | `a` subject, filter, position, name | The position and the queue | Those that retention waits for, earliest first |
//! | `A` subject, filter, position, name | The same | Those for which it waits only with recent messages |

use coracle_store::{Cause, Key, Revision, Txn, View};
use minicbor::{Decode, Encode};

use super::feed::{Feed, PACING_GRACE};
use super::key;
use crate::shared::names;
use crate::topic::interests;
use crate::topic::log::{MessageIdentity, decoded, global_key, put};
use crate::topic::position::MessagePosition;
use crate::topic::subscription::{Subscription, SubscriptionName};

const BY_NAME: u8 = b'b';
const BY_QUEUE: u8 = b'e';
const AWAITED: u8 = b'a';
const PACED: u8 = b'A';

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Behind {
    /// The subscription has nothing to forward up to this position.
    #[n(0)]
    pub passed: MessagePosition,
    #[n(1)]
    pub queue: Box<str>,
    /// Empty for none.
    #[n(2)]
    pub filter: Box<str>,
    #[n(3)]
    pub replay: Option<Replay>,
}

/// The messages that a seek has asked for, which also count against the limits of whoever asked.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Replay {
    #[n(0)]
    pub roles: Vec<Box<str>>,
    #[n(1)]
    pub upto: Revision,
}

impl Behind {
    pub fn new(subscription: &Subscription, passed: MessagePosition) -> Self {
        let queue = subscription.settings.forward_to.clone().unwrap_or_default();
        let filter = subscription.settings.filter.clone().unwrap_or_default();
        Self { passed, queue, filter, replay: None }
    }

    pub fn exists(view: View<'_>, name: &SubscriptionName) -> bool {
        view.get(&key(BY_NAME, name)).is_some()
    }

    pub fn read(view: View<'_>, name: &SubscriptionName) -> Option<Self> {
        view.get(&key(BY_NAME, name)).map(|record| decoded(&record.value))
    }

    /// The subscription must not be stored as behind yet.
    pub fn write(&self, txn: &mut Txn<'_>, name: &SubscriptionName) {
        put(txn, key(BY_NAME, name), self);
        put(txn, self.key_by_queue(name), name);
        put(txn, self.awaited_key(AWAITED, name), &(self.passed, &self.queue));
    }

    pub fn take(txn: &mut Txn<'_>, name: &SubscriptionName) -> Option<Self> {
        let behind: Self = decoded(&txn.take(&key(BY_NAME, name), Cause::Command)?.value);
        txn.delete(&behind.key_by_queue(name), Cause::Command);
        for index in [AWAITED, PACED] {
            txn.delete(&behind.awaited_key(index, name), Cause::Command);
        }
        Some(behind)
    }

    fn key_by_queue(&self, name: &SubscriptionName) -> Key {
        let subject = names::encode(&name.subject);
        of_queue(&self.queue).extended(&[&self.passed.bytes(), &subject, name.name.as_bytes()])
    }

    fn awaited_key(&self, index: u8, name: &SubscriptionName) -> Key {
        let interest = [names::encode(&name.subject), names::encode(&self.filter)].concat();
        global_key(index, &interest).extended(&[&self.passed.bytes(), name.name.as_bytes()])
    }
}

/// Returns the subscription of a queue that is furthest behind, and the position that it has passed.
pub(super) fn first(view: View<'_>, queue: &str) -> Option<(SubscriptionName, MessagePosition)> {
    let (_, record) = view.forward_from_prefix(of_queue(queue)).next()?;
    let name = decoded(&record.value);
    let passed = Behind::read(view, &name)?.passed;
    Some((name, passed))
}

/// Returns whether more than one subscription of a queue is behind.
pub(super) fn has_several(view: View<'_>, queue: &str) -> bool {
    view.forward_from_prefix(of_queue(queue)).nth(1).is_some()
}

/// Returns the queue of each subscription that is behind.
pub(super) fn queues(view: View<'_>) -> impl Iterator<Item = Box<str>> {
    let all = view.forward_from_prefix(global_key(BY_NAME, &[]));
    all.map(|(_, record)| decoded::<Behind>(&record.value).queue)
}

/// Returns a queue for which retention must leave a message.
///
/// A subscription whose feed [may not await](Feed::may_await) it is not looked at again before its next turn, except for
/// messages that are recent enough for that feed.
pub(super) fn queue_awaiting(txn: &mut Txn<'_>, topic: &str, message: &MessageIdentity) -> Option<Box<str>> {
    let is_recent = txn.now() < message.published.after(PACING_GRACE);
    let queue = first_awaiting(txn, AWAITED, topic, message, is_recent);
    queue.or_else(|| is_recent.then(|| first_awaiting(txn, PACED, topic, message, true))?)
}

fn first_awaiting(
    txn: &mut Txn<'_>,
    index: u8,
    topic: &str,
    message: &MessageIdentity,
    is_recent: bool,
) -> Option<Box<str>> {
    let all = global_key(index, &[]);
    for interest in interests::matching(txn.view(), &all, topic, message) {
        while let Some((key, passed, queue)) = first_awaited(txn.view(), &interest)
            && passed < message.position
        {
            let Some(feed) = Feed::read(txn.view(), &queue) else { return Some(queue) };
            if feed.may_await(txn.view(), is_recent) {
                return Some(queue);
            }

            txn.delete(&key, Cause::Command);
            if feed.may_await(txn.view(), true) {
                put(txn, global_key(PACED, &key.as_bytes()[all.as_bytes().len()..]), &(passed, &queue));
            }
        }
    }
    None
}

fn first_awaited(view: View<'_>, interest: &Key) -> Option<(Key, MessagePosition, Box<str>)> {
    let (key, record) = view.forward_from_prefix(interest.clone()).next()?;
    let (passed, queue) = decoded(&record.value);
    Some((key.clone(), passed, queue))
}

fn of_queue(queue: &str) -> Key {
    global_key(BY_QUEUE, &names::encode(queue))
}
