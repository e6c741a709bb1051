//! Enforces a topic's retention limits, on each publish and with timers. Also dispatches all topic timers.

use std::collections::BTreeSet;

use coracle_store::{Millis, Rejection as StoreRejection, Timestamp, Txn};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::log::{MESSAGE_OVERHEAD, TopicHandle, TopicState, decoded};
use super::position::MessagePosition;
use super::removal::{self, Removal};
use super::subscription_keys::SubscriptionKeys;
use super::{
    Message, NewTopicMessage, RESOURCE_TYPE, Rejection, dead_letters, delivery, forwarding, superseded,
};
use crate::encoded;
use crate::shared::timer;

/// Maximum number of messages that one timer removes.
const MAX_REMOVED_PER_TIMER: usize = 1_024;
/// The maximum value of `max_per_key`. It is small because each publish counts a key's messages.
pub const MAX_PER_KEY: u64 = 100;

/// The limits on the messages that a topic retains. `None` means unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retention {
    #[n(0)]
    pub max_age: Option<Millis>,
    /// A limit on the total size. Each message counts its body, key and headers, plus [`super::MESSAGE_OVERHEAD`].
    #[n(1)]
    pub max_bytes: Option<u64>,
    #[n(2)]
    pub max_messages: Option<u64>,
    /// A limit for each message key: 1..=[`MAX_PER_KEY`]. With 1, the topic is a table of current values.
    #[n(3)]
    pub max_per_key: Option<u64>,
    #[n(4)]
    pub overflow: Overflow,
}

/// What happens when a publish exceeds `max_bytes` or `max_messages`.
///
/// [Queues](crate::queue::Overflow) have a separate type, with the other default and the opposite numbers in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Overflow {
    /// The oldest messages are removed.
    #[default]
    #[n(0)]
    DropOldest,
    /// The publish is rejected.
    #[n(1)]
    Reject,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            max_age: Some(Millis(24 * 3_600_000)),
            max_bytes: Some(64 * 1024 * 1024),
            max_messages: None,
            max_per_key: None,
            overflow: Overflow::DropOldest,
        }
    }
}

/// The payload of a topic timer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum TopicTimer {
    /// The oldest message of a topic has reached `max_age`.
    #[n(0)]
    Age(#[n(0)] Box<str>),
    /// The TTL of one message has ended.
    #[n(1)]
    Message(#[n(0)] Box<str>, #[n(1)] u64),
    /// Continues to enforce `max_per_key`, after this cursor in the key index.
    #[n(2)]
    Sweep(#[n(0)] Box<str>, #[n(1)] ByteVec),
    /// Continues to enforce the limits, after they were lowered or had to wait for forwarding.
    #[n(3)]
    Shrink(#[n(0)] Box<str>),
    /// The visibility timeout or delay of a delivery to the subscription `name` has ended.
    #[n(4)]
    Delivery {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        position: MessagePosition,
    },
    /// The same as `Delivery`, for a numbered incarnation of the subscription.
    #[n(5)]
    IncarnationDelivery {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        position: MessagePosition,
        #[n(3)]
        incarnation: u64,
    },
    /// Continues to delete the deliveries of an incarnation of a subscription.
    #[n(6)]
    DeleteDeliveries {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
        #[n(2)]
        incarnation: Option<u64>,
    },
    /// Continues to publish a subscription's pending dead letters.
    #[n(7)]
    DeadLetter {
        #[n(0)]
        subject: Box<str>,
        #[n(1)]
        name: Box<str>,
    },
}

/// Finds the names at the start of a [`TopicTimer`]: a topic, or a subject and one of its subscriptions.
pub(crate) fn timer_owner(what: &[u8]) -> std::ops::Range<usize> {
    let mut decoder = minicbor::Decoder::new(what);
    // A variant is an array of its number and of the array of its fields.
    let _ = (decoder.array(), decoder.u32(), decoder.array());
    let start = decoder.position();
    let mut end = start;
    while decoder.str().is_ok() {
        end = decoder.position();
    }
    start..end
}

impl TopicTimer {
    pub fn encode(&self) -> Vec<u8> {
        encoded(self)
    }
}

impl Retention {
    /// Returns whether a publish of this many messages and bytes would fit into an empty topic.
    pub(super) fn admits(&self, messages: usize, bytes: u64) -> bool {
        self.max_messages.is_none_or(|most| messages as u64 <= most)
            && self.max_bytes.is_none_or(|most| bytes <= most)
    }

    fn exceeded(&self, log: &TopicState) -> bool {
        let superseded = log.superseded.unwrap_or_default();
        self.max_messages.is_some_and(|most| log.count - superseded.count > most)
            || self.max_bytes.is_some_and(|most| log.bytes - superseded.bytes > most)
    }
}

/// Enforces the limits after an append. The amount removed is bounded by the amount added, so the cost is proportional
/// to the publish. Any excess from a lowered limit is removed by a separate timer.
pub(super) fn enforce(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
    published: &PublishSummary,
) -> Result<(), StoreRejection> {
    for key in &published.keys {
        supersede(txn, topic, log, retention, key);
    }

    if log.sweeps.is_some() && retention.overflow == Overflow::DropOldest {
        // Superseded messages are removed first. The sweep enforces the other limits when it finishes.
        return Ok(());
    }

    // Every message counts at least its overhead, which bounds the number of removals.
    for _ in 0..=published.bytes / MESSAGE_OVERHEAD as u64 {
        if !retention.exceeded(log) {
            break;
        }
        if retention.overflow == Overflow::Reject {
            return Err(Rejection::Full { messages: log.count, bytes: log.bytes }.into());
        }
        if !trim_oldest(txn, topic, log) {
            break;
        }
    }
    Ok(())
}

/// The keys and the total size of a publish.
pub(super) struct PublishSummary {
    keys: BTreeSet<Box<str>>,
    bytes: u64,
}

impl PublishSummary {
    pub fn of(drafts: &[NewTopicMessage]) -> Self {
        let keys = drafts.iter().filter_map(|draft| draft.key.clone()).collect();
        Self { keys, bytes: drafts.iter().map(NewTopicMessage::size).sum() }
    }
}

/// Starts to enforce changed limits. Superseded messages are removed first, because they do not count as lost.
pub(super) fn on_config_change(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
) {
    if let Some(at) = log.age_timer.take() {
        timer::clear(txn, at, RESOURCE_TYPE, &TopicTimer::Age(topic.name.into()).encode());
    }
    let sweeps = retention.max_per_key.is_some();
    if sweeps && txn.level().sweeps_keys_first() {
        log.sweeps = Some(log.sweeps.unwrap_or_default() + 1);
        return sweep(txn, topic, log, retention, Vec::new());
    }
    shrink(txn, topic, log, retention);
    if sweeps {
        sweep(txn, topic, log, retention, Vec::new());
    }
}

/// Sets the age timer for the oldest message, if there is a `max_age`. An existing timer may fire early, but never
/// late.
pub(super) fn rearm(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState, retention: &Retention) {
    let what = TopicTimer::Age(topic.name.into()).encode();
    if log.count == 0 {
        if let Some(at) = log.age_timer.take() {
            timer::clear(txn, at, RESOURCE_TYPE, &what);
        }
    } else if log.age_timer.is_none()
        && let Some(at) = oldest_expiry(txn, topic, log, retention)
        && (at > txn.now() || !is_oldest_spared(txn, topic, log))
    {
        let at = at.max(next_entry_time(txn));
        timer::set(txn, at, RESOURCE_TYPE, &what);
        log.age_timer = Some(at);
    }
}

/// Handles one of the topic timers.
pub(super) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    let alarm = minicbor::decode(what).expect("only topics set their timers");
    let name = match &alarm {
        TopicTimer::Age(name)
        | TopicTimer::Message(name, _)
        | TopicTimer::Sweep(name, _)
        | TopicTimer::Shrink(name) => name.clone(),
        TopicTimer::Delivery { subject, name, position: place } => {
            return delivery::on_timer(txn, SubscriptionKeys::new(subject, name, None), *place);
        }
        TopicTimer::IncarnationDelivery { subject, name, position: place, incarnation } => {
            return delivery::on_timer(txn, SubscriptionKeys::new(subject, name, Some(*incarnation)), *place);
        }
        TopicTimer::DeleteDeliveries { subject, name, incarnation } => {
            SubscriptionKeys::new(subject, name, *incarnation).delete_deliveries(txn);
            return;
        }
        TopicTimer::DeadLetter { subject, name } => {
            return dead_letters::on_timer(txn, &SubscriptionKeys::new(subject, name, None));
        }
    };

    let topic = TopicHandle::new(&name);
    let Some(mut log) = topic.log(txn.view()) else { return };
    let retention = topic.retention(txn.view()).unwrap_or_default();
    match alarm {
        TopicTimer::Age(_) => {
            log.age_timer = None;
            for _ in 0..MAX_REMOVED_PER_TIMER {
                let oldest = oldest_expiry(txn, &topic, &log, &retention);
                if oldest.is_none_or(|at| at > txn.now()) || !trim_oldest(txn, &topic, &mut log) {
                    break;
                }
            }
        }
        TopicTimer::Message(_, seq) => {
            removal::remove(txn, &topic, &mut log, seq, Removal::Ttl);
        }
        TopicTimer::Sweep(_, place) => sweep(txn, &topic, &mut log, &retention, place.into()),
        TopicTimer::Shrink(_) => shrink(txn, &topic, &mut log, &retention),
        TopicTimer::Delivery { .. }
        | TopicTimer::IncarnationDelivery { .. }
        | TopicTimer::DeleteDeliveries { .. }
        | TopicTimer::DeadLetter { .. } => {}
    }

    topic.save(txn, log);
}

/// Returns a deadline just after now, so that the remaining work runs in a separate entry.
pub(super) fn next_entry_time(txn: &Txn<'_>) -> Timestamp {
    txn.now().after(Millis(1))
}

/// Returns when the oldest message reaches `max_age`.
fn oldest_expiry(
    txn: &Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &TopicState,
    retention: &Retention,
) -> Option<Timestamp> {
    let max_age = retention.max_age?;
    let (_, oldest) = topic.messages_from(txn.view(), log.floor + 1).next()?;
    Some(decoded::<Message>(&oldest.value).time.after(max_age))
}

/// Removes a superseded message or else the oldest one, unless it has yet to be forwarded. Returns whether it did.
fn trim_oldest(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState) -> bool {
    if superseded::remove_next(txn, topic, log) {
        return true;
    }

    let Some(oldest) = topic.oldest_seq(txn.view(), log) else { return false };
    !forwarding::spares(txn, topic, oldest) && removal::remove(txn, topic, log, oldest, Removal::Retention)
}

fn is_oldest_spared(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &TopicState) -> bool {
    topic.oldest_seq(txn.view(), log).is_some_and(|oldest| forwarding::spares(txn, topic, oldest))
}

fn shrink(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState, retention: &Retention) {
    for _ in 0..MAX_REMOVED_PER_TIMER {
        let has_removed = superseded::remove_next(txn, topic, log)
            || (retention.exceeded(log) && trim_oldest(txn, topic, log));
        if !has_removed {
            return;
        }
    }
    timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &TopicTimer::Shrink(topic.name.into()).encode());
}

/// Enforces `max_per_key` for one key. Superseded messages cause no gap.
fn supersede(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
    key: &str,
) {
    let Some(most) = retention.max_per_key else { return };
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    for _ in 0..MAX_REMOVED_PER_TIMER {
        let mut kept = topic.with_key(txn.view(), key);
        let Some(oldest) = kept.next().filter(|_| kept.take(most).count() == most) else { return };
        if !superseded::remove_or_mark(txn, topic, log, oldest) {
            break;
        }
    }

    if log.superseded.is_some() {
        // The later ones have not been forwarded either. Earlier publishes have marked all but the newest of them.
        let newest_first = topic.with_key(txn.view(), key).rev().skip(most).take(MAX_REMOVED_PER_TIMER);
        let unmarked: Vec<u64> =
            newest_first.take_while(|seq| !superseded::is_marked(txn, topic, *seq)).collect();
        for seq in unmarked {
            superseded::remove_or_mark(txn, topic, log, seq);
        }
    }
}

/// Enforces `max_per_key` for all keys after the cursor `place`, and then the count and size limits.
fn sweep(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
    mut place: Vec<u8>,
) {
    for _ in 0..MAX_REMOVED_PER_TIMER {
        let next =
            retention.max_per_key.and_then(|most| Some((most, topic.keyed_after(txn.view(), &place)?)));
        let Some((most, (next, key, seq))) = next else {
            log.sweeps = log.sweeps.and_then(|sweeps| sweeps.checked_sub(1)).filter(|sweeps| *sweeps > 0);
            if log.sweeps.is_none() && txn.level().sweeps_keys_first() {
                shrink(txn, topic, log, retention);
            }
            return;
        };

        place = next;
        let newer = topic.with_key(txn.view(), &key).rev().take_while(|other| *other > seq);
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        if newer.take(most).count() == most {
            superseded::remove_or_mark(txn, topic, log, seq);
        }
    }

    timer::set(
        txn,
        next_entry_time(txn),
        RESOURCE_TYPE,
        &TopicTimer::Sweep(topic.name.into(), place.into()).encode(),
    );
}
