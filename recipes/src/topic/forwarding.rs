//! Forwards the messages of subscriptions into queues (ADR 0066). Requires feature level 11.
//!
//! A publish does nothing for it. Instead, the `Advance` entries that fire timers also run a *round*: it examines the
//! new publishes, marks the subscriptions that they match as *behind*, and lets those take turns to move a batch. One
//! entry both adds a batch to the queue and moves the cursor, so each message arrives exactly once.
//!
//! Whether a round is due follows from the state. A subscription that waits for space therefore needs no timer, and
//! nothing that frees space has to wake it. These keys span all topics, and exist only while a subscription forwards:
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `x` | [`Progress`] | |
//! | `y` subject, name | empty | Each forwarding subscription |
//! | `z` subject, name | [`Behind`] | Those that may have messages to forward |
//! | `w` topic | empty | Retention has spared a message of this topic, and must look again |

mod batch;
mod round;

use coracle_store::{Cause, ContentType, Key, Revision, Txn, Value, View};
use minicbor::{Decode, Encode};

use super::log::{self, decoded, global_key, put};
use super::position::PublishId;
use super::retention::{TopicTimer, next_entry_time};
use super::subscription::{self, Subscription, SubscriptionName};
use super::{RESOURCE_TYPE, subject_index};
use crate::queue::{ForwardTarget, HeldBack};
use crate::shared::{names, timer};
pub(crate) use round::{advance, due};

const PROGRESS: u8 = b'x';
const FORWARDING: u8 = b'y';
const BEHIND: u8 = b'z';
const SPARED: u8 = b'w';

/// How far all forwarding subscriptions are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Progress {
    /// The subscriptions that the publishes up to this revision match have been marked as behind.
    #[n(0)]
    examined: Revision,
    /// The messages up to this revision have been forwarded, except into queues that refuse them. Retention spares the
    /// later ones, so that only such a queue can make a subscription lose messages.
    #[n(1)]
    horizon: Revision,
}

/// The state of a subscription that may have messages to forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Behind {
    /// It has forwarded all of its messages up to this revision.
    #[n(0)]
    done: Revision,
}

/// Returns why a subscription's queue does not take its next message, if that is so.
#[must_use]
pub fn held_back(view: View<'_>, name: &SubscriptionName) -> Option<HeldBack> {
    Behind::read(view, name)?;
    subscription::read(view, name)?.forward_target()?.room(view).err()
}

/// Returns whether any subscription forwards the messages of a topic.
#[must_use]
pub fn is_forwarded(view: View<'_>, topic: &str) -> bool {
    !subject_index::covering(view, &global_key(FORWARDING, &[]), topic).is_empty()
}

/// Returns whether further rounds may forward messages that were published up to `revision`.
#[must_use]
pub fn is_forwarding_pending(view: View<'_>, revision: Revision) -> bool {
    let next = Progress::read(view).and_then(|progress| publishes_after(view, progress.horizon).next());
    next.is_some_and(|(id, _)| id.revision <= revision)
}

/// Starts to forward a subscription's messages from its cursor. Call it again when the cursor has been moved.
pub(super) fn start(txn: &mut Txn<'_>, name: &SubscriptionName) {
    let examined = Progress::read(txn.view()).map_or(txn.view().revision(), |progress| progress.examined);
    Progress { examined, horizon: Revision(0) }.write(txn);
    put_marker(txn, key(FORWARDING, name));
    Behind { done: Revision(0) }.write(txn, name);
}

/// Stops forwarding a subscription's messages. Does nothing if it does not forward.
pub(super) fn stop(txn: &mut Txn<'_>, name: &SubscriptionName) {
    if !txn.delete(&key(FORWARDING, name), Cause::Command) {
        return;
    }
    txn.delete(&key(BEHIND, name), Cause::Command);

    if txn.view().forward_from_prefix(global_key(FORWARDING, &[])).next().is_none() {
        txn.delete(&global_key(PROGRESS, &[]), Cause::Command);
        resume_retention(txn);
    }
}

/// Marks a forwarding subscription as behind, unless it already is.
pub(super) fn wake(txn: &mut Txn<'_>, name: &SubscriptionName) {
    if let Some(progress) = Progress::read(txn.view())
        && Behind::read(txn.view(), name).is_none()
    {
        Behind { done: progress.examined }.write(txn, name);
    }
}

/// Returns whether retention must leave a topic's message of this revision, because it may not have been forwarded yet.
/// If so, retention runs again once forwarding has made progress.
pub(super) fn spares(txn: &mut Txn<'_>, topic: &str, published: Revision) -> bool {
    let is_pending = Progress::read(txn.view()).is_some_and(|progress| published > progress.horizon)
        && is_forwarded(txn.view(), topic);
    if is_pending {
        put_marker(txn, global_key(SPARED, topic.as_bytes()));
    }
    is_pending
}

fn resume_retention(txn: &mut Txn<'_>) {
    let prefix = global_key(SPARED, &[]);
    let spared: Vec<Key> =
        txn.view().forward_from_prefix(prefix.clone()).map(|(key, _)| key.clone()).collect();
    for key in spared {
        txn.delete(&key, Cause::Command);
        let topic = String::from_utf8_lossy(&key.as_bytes()[prefix.as_bytes().len()..]);
        timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &TopicTimer::Shrink(topic.into()).encode());
    }
}

impl Subscription {
    fn forward_target(&self) -> Option<ForwardTarget<'_>> {
        Some(ForwardTarget {
            queue: self.settings.forward_to.as_deref()?,
            principal: self.forwarder.as_ref()?,
        })
    }
}

impl Progress {
    fn read(view: View<'_>) -> Option<Self> {
        view.get(&global_key(PROGRESS, &[])).map(|record| decoded(&record.value))
    }

    fn write(self, txn: &mut Txn<'_>) {
        if Self::read(txn.view()) != Some(self) {
            put(txn, global_key(PROGRESS, &[]), &self);
        }
    }
}

impl Behind {
    fn read(view: View<'_>, name: &SubscriptionName) -> Option<Self> {
        view.get(&key(BEHIND, name)).map(|record| decoded(&record.value))
    }

    fn write(self, txn: &mut Txn<'_>, name: &SubscriptionName) {
        put(txn, key(BEHIND, name), &self);
    }
}

fn publishes_after(
    view: View<'_>,
    revision: Revision,
) -> impl Iterator<Item = (PublishId, log::Publication)> {
    log::publications(view, PublishId { revision: revision.next(), number: 0 })
}

fn put_marker(txn: &mut Txn<'_>, key: Key) {
    if txn.get(&key).is_none() {
        txn.put(key, Value::from(&[][..]), ContentType::Binary, None);
    }
}

fn key(tag: u8, name: &SubscriptionName) -> Key {
    global_key(tag, &[names::encode(&name.subject), names::encode(&name.name)].concat())
}

/// Parses the result of [`key`].
fn name_of(key: &Key) -> Option<SubscriptionName> {
    let (_, tagged) = names::split(key.name())?;
    let (subject, rest) = names::split(tagged.get(1..)?)?;
    let (name, _) = names::split(rest)?;
    Some(SubscriptionName { subject: subject.into(), name: name.into() })
}
