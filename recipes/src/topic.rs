//! Publish/subscribe topics: message logs with dot-separated names, retention, patterns and durable subscriptions.
//!
//! A topic exists while it retains a message or has its own settings. Each message is one key.
//!
//! | Key after the name | Value | Notes |
//! |---|---|---|
//! | `m` seq | [`Message`] | In topic order. Sequence numbers are dense within an epoch, and never reused |
//! | `k` message key, seq | empty | An index of the messages that have a key |
//! | `o` seq | empty | The message is [`superseded`], but not forwarded yet |
//! | `e` seq | empty | The message is a dead letter that no subscription has received. See [`unconsumed`] |
//! | `s` | [`TopicState`] | Last seq, count, bytes and floor |
//! | `c` | [`Retention`] | Only if it was set |
//! | `n` | a number | The number of subscriptions |
//! | `u` … | | The durable subscriptions of a topic or pattern. See [`subscription_keys`] |
//!
//! Keys that span all topics are stored under the empty name:
//!
//! - `r` revision, number: the topic and the messages of one publish. This gives patterns one order over all topics, at
//!   the cost of one key per publish rather than one per message.
//! - `l` and `g`: the loss counters and the tombstones of deleted topics. They ensure that a loss is always reported
//!   and a seq is never reused. See [`losses`].
//! - `j`: the newest loss for each pattern and filter. See [`interests`].
//! - `t` and `o`: the counts of the messages that subscriptions lose. See [`unconsumed`].
//! - `R`, `L` and `S`: the removal of handled messages. See [`retired`], [`shortage`] and [`owed`].
//! - `a`, `b`, `e`, `p`, `q`, `v` to `z`, `A`, `B`, `D` and `V`: the state of [`forwarding`].
//! - `f` and `h`: from feature level 1. `h` is still used for deleted topics that have no tombstone.
//!
//! Readers follow keys, not the store's history, so compaction does not affect what a topic delivers. Messages that
//! retention removes are reported as a gap. Messages that are superseded by a newer one with the same key, or whose own
//! TTL ends, are not.

mod dead_letters;
mod delivery;
pub(crate) mod forwarding;
mod gaps;
mod interests;
pub(crate) mod invariants;
mod lag;
mod legacy;
mod limits;
mod log;
mod losses;
mod lost_keys;
mod operation;
mod owed;
mod position;
mod read;
mod receive;
mod removal;
mod retention;
mod retired;
mod settings;
pub(crate) mod shortage;
mod skip;
mod subject;
mod subject_index;
mod subscribe;
mod subscription;
mod subscription_keys;
mod superseded;
mod suspects;
mod timers;
pub(crate) mod unconsumed;
mod upgrade;
mod wakeup;

use std::sync::Arc;

use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES, VALUE_BYTES};
use coracle_store::{
    Cause, Event, Key, Principal, Purpose, Record, Rejection as StoreRejection, ResourceType, Selection, Txn,
    View,
};

use crate::shared::names;
use crate::{EventDescription, check_bounds};
pub use delivery::{
    DeadLetterInfo, Delivery, MAX_RECEIPTS, MAX_RECEIVE_BATCH, Nack, Receipt, Receive, Received, Settle,
    is_current, receipts, visibility_end,
};
pub use forwarding::{forwarding_subscriptions, held_back, is_forwarded, is_forwarding_pending};
pub use lag::{Lag, LagBatch, LagCounter, MAX_LAG, PendingLag};
pub use limits::{DEFAULT_MAX_AGE, DEFAULT_MAX_BYTES, MAX_PER_KEY, Overflow, Retention};
use log::TopicHandle;
pub(crate) use log::key_group;
pub use log::{MESSAGE_OVERHEAD, TopicState};
pub use losses::{find_gap, latest_loss_number, merge_gaps};
pub use operation::{Message, NewTopicMessage, Operation, Outcome, Publish, Rejection};
pub use owed::awaiting_subscription;
pub use position::MessagePosition;
pub use read::names;
pub use read::{
    LocatedMessage, ScanLimits, TopicDetails, TopicScan, before_last, before_time, bounds, kept_before,
    message, message_selection, newest, oldest, read, read_after,
};
pub use receive::{expected_bytes, is_idle};
use removal::Removal;
use retention::PublishSummary;
pub use settings::{MAX_DELIVERIES, Mode, Settings, SettingsChange, VISIBILITY_MS};
pub use shortage::gives_way;
pub use subject::{covers, is_pattern, is_subject, is_topic, literal_prefix};
pub use subscription::names as subscriptions;
pub use subscription::{
    MAX_IN_FLIGHT, MAX_SUBSCRIPTIONS, PendingScan, Start, Subscription, SubscriptionName, busy_consumers,
    consumer, dead_letter, excluded_by, in_flight_keys, oldest_requeued, pending, read as subscription,
    wake_selection,
};
use subscription_keys::SubscriptionKeyKind;
pub(crate) use subscription_keys::delivery_timer;
pub(crate) use timers::{on_timer, timer_owner};
pub use unconsumed::{LostMessages, lost_messages};
pub(crate) use upgrade::upgrade;
pub use wakeup::{is_cursor_stale, message_pattern, settings_selection};

/// The name of the resource type in API paths.
pub const NAME: &str = "topics";
/// The first byte of every topic key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'p');
/// Maximum number of messages in one publish.
pub const MAX_PUBLISH_BATCH: usize = 1_000;
/// Maximum total size of the bodies and headers of one publish, in bytes.
pub const MAX_PUBLISH_BYTES: usize = 1024 * 1024;
/// Maximum number of messages that one entry of a topic deletion removes.
const DELETE_BATCH: u64 = 1_024;
/// Maximum number of subscriptions that one entry of a topic deletion removes.
const UNSUBSCRIBE_BATCH: usize = 8;

/// Returns how many messages a topic has got since it was created or the cluster was restored. Both skip seqs.
#[must_use]
pub fn published(view: View<'_>, topic: &str) -> Option<u64> {
    let log = TopicHandle::new(topic).log(view)?;
    Some(log.last_seq.saturating_sub(log.initial_seq.unwrap_or(0).max(view.epoch_start().0)))
}

impl NewTopicMessage {
    /// Returns the size that the message will count towards `max_bytes`.
    pub(crate) fn size(&self) -> u64 {
        size(&self.body, self.key.as_deref(), &self.headers)
    }
}

impl Message {
    fn size(&self) -> u64 {
        size(&self.body, self.key.as_deref(), &self.headers)
    }
}

fn size<T: AsRef<str>>(body: &[u8], key: Option<&str>, headers: &[(T, T)]) -> u64 {
    (MESSAGE_OVERHEAD + body.len() + key.map_or(0, str::len) + headers_size(headers)) as u64
}

fn headers_size<T: AsRef<str>>(headers: &[(T, T)]) -> usize {
    headers.iter().map(|(name, value)| name.as_ref().len() + value.as_ref().len()).sum()
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    principal: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Publish(publish) => self::publish(txn, publish),
        Operation::Configure(name, retention) => configure(txn, &name, retention),
        Operation::Delete(name) => delete(txn, &name),
        Operation::Subscribe { name, settings, start } => {
            subscribe::subscribe(txn, principal, &name, SettingsChange::replacing(settings), start)
        }
        Operation::Declare { .. } if !txn.level().forwards_subscriptions() => Err(StoreRejection::Malformed),
        Operation::Declare { name, change, start } => {
            subscribe::subscribe(txn, principal, &name, change, start)
        }
        Operation::Unsubscribe(name) if subscribe::unsubscribe(txn, &name) => Ok(Outcome::Unsubscribed),
        Operation::Unsubscribe(_) => Err(Rejection::NoSubscription.into()),
        Operation::Receive(receive) => receive::receive(txn, &receive),
        Operation::Settle { name, receipts, how } => delivery::settle(txn, &name, &receipts, &how),
        Operation::Ack(name, receipt) => match delivery::settle(txn, &name, &[receipt], &Settle::Ack)? {
            Outcome::Settled { were_current, .. } if were_current == [false] => Err(Rejection::Stale.into()),
            outcome => Ok(outcome),
        },
        Operation::Seek(name, start) => subscribe::seek(txn, principal, &name, start),
    }
}

/// Requeues the unsettled deliveries of ended sessions.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    let deliveries = gone.iter().filter_map(|(key, record)| parse_subscription_key(key, record));
    delivery::on_sessions_ended(txn, &deliveries.collect::<Vec<_>>(), cause);
}

/// Handles a restore: requeues the remaining in-flight deliveries as if their sessions had been closed.
pub(crate) fn on_restore(txn: &mut Txn<'_>) {
    let all =
        txn.view().scan(RESOURCE_TYPE, &[]).filter_map(|(key, record)| parse_subscription_key(key, record));
    let is_out = |(_, part, key, record): &(SubscriptionName, SubscriptionKeyKind, Key, Arc<Record>)| {
        let is_handed_out = || log::decoded::<subscription_keys::InFlight>(&record.value).delivered.0 > 0;
        matches!(part, SubscriptionKeyKind::InFlight)
            && is_handed_out()
            && !is_logically_deleted(txn.view(), key)
    };
    let deliveries: Vec<_> = all.filter(is_out).collect();
    for (_, _, key, _) in &deliveries {
        txn.delete(key, Cause::Command);
    }
    delivery::on_sessions_ended(txn, &deliveries, Cause::SessionClosed);
}

fn parse_subscription_key(
    key: &Key,
    record: &Arc<Record>,
) -> Option<(SubscriptionName, SubscriptionKeyKind, Key, Arc<Record>)> {
    let (subject, rest) = names::split(key.name())?;
    let (name, part) =
        subscription_keys::parse_key(&subject, rest.strip_prefix(&[subscription_keys::SUBSCRIPTION])?)?;
    Some((name, part, key.clone(), record.clone()))
}

pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Publish(_)
        | Operation::Configure(..)
        | Operation::Subscribe { .. }
        | Operation::Declare { .. } => false,
        Operation::Receive(_)
        | Operation::Delete(_)
        | Operation::Unsubscribe(_)
        | Operation::Settle { .. }
        | Operation::Ack(..)
        | Operation::Seek(..) => true,
    }
}

/// Describes an event as `published` or `dropped` for a message; `configured` or `reset` for a topic; `subscribed` or
/// `unsubscribed` for a subscription; and `delivered` or `returned` for a delivery.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, rest) = names::split(event.key.name())?;
    let (&part, rest) = rest.split_first().filter(|_| !name.is_empty())?;

    let there = event.record.is_some();
    let (op, item) = match part {
        log::MESSAGE => {
            let op = if there { "published" } else { "dropped" };
            (op, Some(log::last_number(&event.key).to_string()))
        }
        log::CONFIG => (if there { "configured" } else { "reset" }, None),
        subscription_keys::SUBSCRIPTION => {
            let (of, part) = subscription_keys::parse_key(&name, rest)?;
            let op = match (part, there) {
                (SubscriptionKeyKind::Record, true) if event.previous.is_none() => "subscribed",
                (SubscriptionKeyKind::Record, false) => "unsubscribed",
                (SubscriptionKeyKind::InFlight, true) if event.previous.is_none() => "delivered",
                (SubscriptionKeyKind::Returned, true) => "returned",
                (
                    SubscriptionKeyKind::Record
                    | SubscriptionKeyKind::InFlight
                    | SubscriptionKeyKind::Returned
                    | SubscriptionKeyKind::Consumer,
                    _,
                ) => return None,
            };
            (op, Some(of.name.into()))
        }
        _ => return None,
    };

    let session = event.record.as_ref().and_then(|record| record.session());
    Some(EventDescription { family: NAME, op, name, item, session, token: None })
}

/// Returns whether a key is a delivery that awaits cleanup, because its subscription was deleted or has a new
/// incarnation.
pub(crate) fn is_logically_deleted(view: View<'_>, key: &Key) -> bool {
    let Some((subject, [subscription_keys::SUBSCRIPTION, rest @ ..])) = names::split(key.name()) else {
        return false;
    };
    let Some((name, SubscriptionKeyKind::InFlight)) = subscription_keys::parse_key(&subject, rest) else {
        return false;
    };
    let mut keys = name.keys();
    keys.load(view).is_none() || !key.as_bytes().starts_with(keys.all_in_flight().as_bytes())
}

/// Returns the key of a topic's settings, for [`crate::Condition::Unchanged`].
#[must_use]
pub fn settings_key(name: &str) -> Key {
    TopicHandle::new(name).key(log::CONFIG, &[])
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(TopicHandle::new(name).prefix().to_vec())
}

fn publish(txn: &mut Txn<'_>, publish: Publish) -> Result<Outcome, StoreRejection> {
    let Publish { topic: name, mut messages, expect_last_seq } = publish;
    check_topic(&name)?;
    check_bounds("publish_messages", messages.len(), 1, MAX_PUBLISH_BATCH)?;
    messages.iter().try_for_each(check_draft)?;
    let bytes: usize = messages.iter().map(|m| m.body.len() + headers_size(&m.headers)).sum();
    check_bounds("publish_bytes", bytes, 0, MAX_PUBLISH_BYTES)?;

    let topic = TopicHandle::new(&name);
    let mut log = topic.open(txn);
    if let Some(expected) = expect_last_seq {
        check_last_seq(txn, &topic, &log, expected)?;
    }
    let retention = topic.retention(txn.view()).unwrap_or_default();
    if !retention.admits(messages.len(), messages.iter().map(NewTopicMessage::size).sum()) {
        return Err(Rejection::TooLarge.into());
    }

    if !txn.level().separates_write_rates() {
        txn.yield_to_automatic_writes(|view| is_forwarded(view, &name));
    }

    let before = log.bytes;
    let count = messages.len() as u64;
    let published = PublishSummary::of(&messages);
    for message in &mut messages {
        message.trace = txn.message_trace(message.trace);
    }
    topic.append(txn, &mut log, messages);
    let first = log.last_seq + 1 - count;
    let last = log.last_seq;

    retention::enforce(txn, &topic, &mut log, &retention, &published)?;
    if log.bytes > before {
        // The new messages, and any that retention removed for them, are already counted in the quota.
        txn.check_send_quota(1, |_| log.bytes)?;
    }

    topic.save(txn, log);
    Ok(Outcome::Published { first, last })
}

/// Checks `expect_last_seq`. 0 also matches a topic that has had no publish since it was created.
fn check_last_seq(
    txn: &Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &TopicState,
    expected: u64,
) -> Result<(), StoreRejection> {
    let actual = if txn.level().records_initial_seq() {
        log.last_seq
    } else {
        topic.log(txn.view()).map_or(0, |log| log.last_seq)
    };
    if expected == actual || (expected == 0 && log.is_unpublished() && txn.level().records_initial_seq()) {
        return Ok(());
    }
    Err(Rejection::LastSeq(actual).into())
}

fn configure(txn: &mut Txn<'_>, name: &str, retention: Option<Retention>) -> Result<Outcome, StoreRejection> {
    check_topic(name)?;
    if let Some(Retention { max_age, max_bytes, max_messages, max_per_key, .. }) = &retention {
        let positive = |what, bound: Option<u64>| {
            let actual = bound.map_or(1, |bound| usize::try_from(bound).unwrap_or(usize::MAX));
            check_bounds(what, actual, 1, usize::MAX)
        };
        positive("max_age", max_age.map(|age| age.0))?;
        positive("max_bytes", *max_bytes)?;
        positive("max_messages", *max_messages)?;
        let per_key = max_per_key.map_or(1, |most| usize::try_from(most).unwrap_or(usize::MAX));
        check_bounds("max_per_key", per_key, 1, usize::try_from(MAX_PER_KEY).unwrap_or(usize::MAX))?;
    }

    let retention = retention.map(|retention| retention.stored_at(txn.level()));
    let topic = TopicHandle::new(name);
    let before = topic.retention(txn.view());
    if retention.is_some() && before.is_none() {
        let purpose = if topic.log(txn.view()).is_some() { Purpose::Drain } else { Purpose::Messaging };
        txn.check_quota(purpose, KEY_OVERHEAD + name.len() + 32)?;
    }
    if retention != before {
        topic.set_retention(txn, retention.as_ref());
    }

    let bounds = retention.unwrap_or_default();
    let mut log = topic.open(txn);
    if before.as_ref() != Some(&bounds) {
        retention::on_config_change(txn, &topic, &mut log, &bounds);
        topic.save(txn, log);
    }
    Ok(Outcome::Configured { is_new: before.is_none(), retention: bounds })
}

fn delete(txn: &mut Txn<'_>, name: &str) -> Result<Outcome, StoreRejection> {
    let topic = TopicHandle::new(name);
    let subscriptions = subscription::names(txn.view(), name, None, UNSUBSCRIBE_BATCH);
    if topic.log(txn.view()).is_none() && subscriptions.is_empty() {
        return Err(Rejection::NoTopic.into());
    }

    for subscription in &subscriptions {
        let name = SubscriptionName { subject: name.into(), name: subscription.as_str().into() };
        subscribe::unsubscribe(txn, &name);
    }

    let mut messages = 0;
    if let Some(mut log) = topic.log(txn.view()) {
        topic.set_retention(txn, None);
        let slice = if txn.level().small_delete_batches() { DELETE_BATCH } else { legacy::DELETE_BATCH };
        while messages < slice
            && let Some(oldest) = topic.oldest_seq(txn.view())
        {
            removal::remove(txn, &topic, &mut log, oldest, Removal::Deletion);
            messages += 1;
        }
        topic.save(txn, log);
    }

    let more = topic.log(txn.view()).is_some() || subscriptions.len() == UNSUBSCRIBE_BATCH;
    Ok(Outcome::Deleted { messages, subscriptions: subscriptions.len() as u64, more })
}

pub(crate) fn check_topic(name: &str) -> Result<(), StoreRejection> {
    check_bounds("topic", name.len(), 1, NAME_BYTES)?;
    if subject::is_topic(name) { Ok(()) } else { Err(Rejection::NoSubject(name.into()).into()) }
}

fn check_draft(draft: &NewTopicMessage) -> Result<(), StoreRejection> {
    check_bounds("message_bytes", draft.body.len(), 0, VALUE_BYTES)?;
    check_bounds("headers", headers_size(&draft.headers), 0, META_BYTES)?;
    if let Some(key) = &draft.key {
        check_bounds("key", key.len(), 1, NAME_BYTES)?;
    }
    if draft.ttl.is_some_and(|ttl| ttl.0 == 0) || draft.dead.is_some() {
        return Err(StoreRejection::Malformed);
    }
    Ok(())
}
