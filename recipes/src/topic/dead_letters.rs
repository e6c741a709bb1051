//! Publishes the messages that a subscription gives up on to its dead-letter topic.
//!
//! A few are published immediately. The rest are stored under the subscription as pending dead letters, and a timer
//! publishes them in later entries. A message counts as dead from the moment it is given up.
//!
//! Each subscription makes its own copy, and no default limit removes it. So from feature level 13, messages wait to be
//! dead-lettered while the state is far beyond the quota.

use coracle_store::auth::Verb;
use coracle_store::{Cause, Millis, Principal, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::delivery::{DeadLetterInfo, delay};
use super::limits::{Overflow, Retention};
use super::log::{TopicHandle, decoded, put};
use super::position::MessagePosition;
use super::read::{self, LocatedMessage};
use super::retention::{self, PublishSummary};
use super::subscription::{Subscription, SubscriptionName};
use super::subscription_keys::{InFlight, SubscriptionKeys};
use super::timers::{TopicTimer, next_entry_time};
use super::{Message, NewTopicMessage, RESOURCE_TYPE, retired, subject, unconsumed};
use crate::auth;
use crate::losses::{self, Object};
use crate::shared::timer;

/// Limits on the dead letters and bytes that one entry publishes. The largest possible message fits.
const MAX_PER_ENTRY: usize = 64;
const MAX_BYTES_PER_ENTRY: usize = 1_100_000;
/// The limit for one timer is lower, because many timers fire in one entry.
const MAX_BYTES_PER_TIMER: usize = 16 * 1024;
/// Dead letters are published within this [excess](View::has_excess_below). Forwarding to empty queues can go further.
const EXCESS_PERCENT: u64 = 50;
/// How often a message that lacks the space to become a dead letter is tried again.
const RETRY_DELAY: Millis = Millis(10_000);

/// The remaining budget for publishing dead letters in the current entry.
pub(super) struct DeadLetters {
    letters: usize,
    bytes: usize,
}

/// A message that waits to be published to a dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct PendingDeadLetter {
    #[n(0)]
    topic: Box<str>,
    #[n(1)]
    deliveries: u64,
    #[n(2)]
    reason: Box<str>,
    /// The dead-letter topic.
    #[n(3)]
    to: Box<str>,
}

impl DeadLetters {
    pub fn for_entry() -> Self {
        Self { letters: MAX_PER_ENTRY, bytes: MAX_BYTES_PER_ENTRY }
    }

    pub fn for_timer() -> Self {
        Self { letters: 1, bytes: MAX_BYTES_PER_TIMER }
    }

    fn admits(&mut self, bytes: usize) -> bool {
        if self.letters == 0 || bytes > self.bytes {
            return false;
        }
        self.letters -= 1;
        self.bytes -= bytes;
        true
    }
}

/// Records whether the principal that has chosen the dead-letter topic of a forwarding subscription may write it. It
/// needs no such permission for a default, because only receivers cause dead letters.
pub(super) fn record_choice(
    view: View<'_>,
    principal: &Principal,
    name: &SubscriptionName,
    subscription: &mut Subscription,
) {
    let topic = auth::object(RESOURCE_TYPE, &subscription.settings.dead_letter_topic(name));
    let is_chosen = subscription.settings.dead_letter.is_some() || subject::is_pattern(&name.subject);
    let is_denied = is_chosen && !view.is_allowed(principal, &Verb::Write.on(topic));
    subscription.is_dead_letter_denied = is_denied.then_some(true);
}

/// Returns the `dead_letter` setting that replaces a denied one when forwarding stops. It is among the subject's names.
pub(super) fn permitted_setting(name: &SubscriptionName) -> Option<Box<str>> {
    let prefix = subject::literal_prefix(&name.subject);
    subject::is_pattern(&name.subject).then(|| format!("{prefix}subscriptions.{}.dead", name.name).into())
}

/// Dead-letters a message, either now or, if the budget is used up, in a later entry.
pub(super) fn move_to_dead_letters(
    txn: &mut Txn<'_>,
    dead_letters: &mut DeadLetters,
    keys: &SubscriptionKeys<'_>,
    subscription: &mut Subscription,
    (position, delivery, reason): (MessagePosition, &InFlight, &str),
) {
    let Some(bytes) = stored_size(txn, &delivery.topic, position) else {
        subscription.dead += u64::from(!txn.level().counts_only_dead_letters());
        if txn.level().numbers_losses() {
            subscription.record_missed(txn.view(), keys.subject, &delivery.topic, position);
        }
        return;
    };
    if !has_space(txn.view()) {
        return delay(txn, keys, subscription, (position, delivery.clone()), RETRY_DELAY);
    }

    subscription.dead += 1;
    let to = subscription.settings.dead_letter_topic(&keys.subscription_name()).into();
    let InFlight { topic, deliveries, .. } = delivery;
    let letter =
        PendingDeadLetter { topic: topic.clone(), deliveries: *deliveries, reason: reason.into(), to };

    if !txn.level().bounded_entries() || dead_letters.admits(bytes) {
        return publish(txn, keys, position, letter);
    }
    put(txn, keys.dead_letter(position), &letter);
    schedule_continuation(txn, keys, next_entry_time(txn));
}

fn has_space(view: View<'_>) -> bool {
    !view.level().keeps_owed_messages() || view.has_excess_below(EXCESS_PERCENT)
}

/// Publishes the next batch of a subscription's pending dead letters.
pub(super) fn on_timer(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>) {
    let mut dead_letters = DeadLetters::for_entry();
    while let Some((position, letter, since)) = first_pending(txn, keys) {
        let bytes = stored_size(txn, &letter.topic, position);
        if !dead_letters.admits(bytes.unwrap_or_default()) {
            return schedule_continuation(txn, keys, next_entry_time(txn));
        }
        if !has_space(txn.view()) {
            // All timers that wait for space have the same deadline, so they do not pile up.
            let at = Timestamp((txn.now().0 / RETRY_DELAY.0 + 1) * RETRY_DELAY.0);
            return schedule_continuation(txn, keys, at);
        }

        txn.delete(&keys.dead_letter(position), Cause::Command);
        if bytes.is_some() {
            publish(txn, keys, position, letter);
        } else {
            record_missed(txn, keys, (position, &letter.topic, since));
        }
    }
}

/// Returns the first pending dead letter and the revision at which it was written.
fn first_pending(
    txn: &Txn<'_>,
    keys: &SubscriptionKeys<'_>,
) -> Option<(MessagePosition, PendingDeadLetter, Revision)> {
    let (key, record) = txn.view().with_prefix(keys.dead_letters()).next()?;
    Some((MessagePosition::from_key(key), decoded(&record.value), record.mod_revision))
}

/// Records that a pending dead letter's message was removed first. The subscription reports a gap, unless it has since
/// been replaced by another with the same name.
fn record_missed(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    (position, topic, since): (MessagePosition, &str, Revision),
) {
    let record = txn.get(&keys.record()).filter(|record| record.create_revision <= since);
    let Some(mut subscription) = record.map(|record| decoded::<Subscription>(&record.value)) else { return };
    subscription.record_missed(txn.view(), keys.subject, topic, position);
    subscription.dead -= u64::from(txn.level().counts_only_dead_letters() && subscription.dead > 0);
    if txn.level().counts_all_losses() || TopicHandle::new(topic).has_lost(txn.view(), position.seq) {
        losses::add(txn, &Object::Subscription(keys.subscription_name()), 1);
    }
    keys.store(txn, &subscription);
}

fn schedule_continuation(txn: &mut Txn<'_>, keys: &SubscriptionKeys<'_>, at: Timestamp) {
    let alarm = TopicTimer::DeadLetter { subject: keys.subject.into(), name: keys.name.into() };
    timer::set(txn, at, RESOURCE_TYPE, &alarm.encode());
}

/// Returns the stored size of a message, or `None` if retention has removed it.
fn stored_size(txn: &Txn<'_>, topic: &str, position: MessagePosition) -> Option<usize> {
    TopicHandle::new(topic).message(txn.view(), position.seq).map(|record| record.value.len())
}

/// Publishes a dead letter. This is never rejected, because that would lose the user's data.
fn publish(
    txn: &mut Txn<'_>,
    keys: &SubscriptionKeys<'_>,
    position: MessagePosition,
    letter: PendingDeadLetter,
) {
    let PendingDeadLetter { topic, deliveries, reason, to } = letter;
    let Some(LocatedMessage { message, content_type, .. }) = read::message(txn.view(), &topic, position.seq)
    else {
        return;
    };
    retired::on_finished(txn, &topic, position.seq);

    let Message { key, headers, body, dead: before, trace, .. } = message;
    let before = before.filter(|_| txn.level().dead_letter_history()).map(|dead| {
        let mut names = dead.earlier_subscriptions.unwrap_or_default();
        names.push(dead.subscription);
        names
    });
    let dead = DeadLetterInfo {
        subscription: keys.subscription_name(),
        topic,
        seq: position.seq,
        deliveries,
        reason,
        earlier_subscriptions: before,
    };
    let draft = NewTopicMessage { key, ttl: None, headers, content_type, body, dead: Some(dead), trace };

    let topic = TopicHandle::new(&to);
    let mut log = topic.open(txn);
    let retention = limits_for(txn, &topic.retention(txn.view()).unwrap_or_default(), &draft);

    let published = PublishSummary::of(std::slice::from_ref(&draft));
    topic.append(txn, &mut log, vec![draft]);
    unconsumed::mark_unreceived(txn, &topic, log.last_seq);
    let kept = retention::enforce(txn, &topic, &mut log, &retention, &published);
    debug_assert!(kept.is_ok(), "`DropOldest` never rejects a publish");
    topic.save(txn, log);
}

/// Returns the limits that apply when a dead letter is published, none of which rejects it.
fn limits_for(txn: &Txn<'_>, stored: &Retention, letter: &NewTopicMessage) -> Retention {
    let overflow = Overflow::DropOldest;
    if stored.overflow == Overflow::Reject && txn.level().keeps_owed_messages() {
        // The topic's owner has chosen that its size removes nothing.
        return Retention { max_bytes: None, max_messages: None, overflow, ..*stored };
    }

    // A message larger than `max_bytes` is kept until the next one is published.
    let least = if txn.level().keeps_oversized_dead_letter() { letter.size() } else { 0 };
    Retention { max_bytes: stored.max_bytes.map(|most| most.max(least)), overflow, ..*stored }
}
