//! Enforces a topic's [limits](super::limits), on each publish and with timers.
//!
//! A limit that was set removes the oldest messages. A default limit only [retires](super::retired) them.

use std::collections::BTreeSet;

use coracle_store::{Rejection as StoreRejection, Timestamp, Txn};

use super::limits::{Overflow, Retention};
use super::log::{MESSAGE_OVERHEAD, TopicHandle, TopicState, decoded};
use super::read::MessageMetadata;
use super::removal::{self, Removal};
use super::timers::{TopicTimer, next_entry_time};
use super::{NewTopicMessage, RESOURCE_TYPE, Rejection, forwarding, retired, superseded};
use crate::shared::timer;

/// Maximum number of messages that one timer removes.
const MAX_REMOVED_PER_TIMER: usize = 1_024;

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
    let most = usize::try_from(published.bytes).unwrap_or(0) / MESSAGE_OVERHEAD + 1;
    for _ in 0..most {
        if !retention.is_exceeded(txn.level(), log) {
            break;
        }
        if retention.overflow == Overflow::Reject {
            let topic = retention.frees_handled().then(|| topic.name.into());
            return Err(Rejection::Full { messages: log.count, bytes: log.bytes, topic }.into());
        }
        if !trim_oldest(txn, topic, log) {
            break;
        }
    }

    retired::retire_past_defaults(txn, topic, log, retention, most);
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
    // The new limits decide again which messages are retired.
    log.retired = None;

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
        && let Some(at) = next_age_check(txn, topic, log, retention)
    {
        let at = at.max(next_entry_time(txn));
        timer::set(txn, at, RESOURCE_TYPE, &what);
        log.age_timer = Some(at);
    }
}

/// Handles the timer of `max_age`.
pub(super) fn on_age(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
) {
    log.age_timer = None;
    for _ in 0..MAX_REMOVED_PER_TIMER {
        let oldest = oldest_expiry(txn, topic, retention);
        if oldest.is_none_or(|at| at > txn.now()) || !trim_oldest(txn, topic, log) {
            break;
        }
    }
    retired::retire_past_defaults(txn, topic, log, retention, MAX_REMOVED_PER_TIMER);
}

/// Returns when `max_age` next has something to do, unless that waits for forwarding.
fn next_age_check(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &TopicState,
    retention: &Retention,
) -> Option<Timestamp> {
    if let Some(age) = retention.default_age(txn.level()) {
        return Some(retired::next_published(txn.view(), topic, log)?.after(age));
    }
    oldest_expiry(txn, topic, retention).filter(|at| *at > txn.now() || !is_oldest_spared(txn, topic))
}

/// Returns when the oldest message reaches a `max_age` that was set.
fn oldest_expiry(txn: &Txn<'_>, topic: &TopicHandle<'_>, retention: &Retention) -> Option<Timestamp> {
    let max_age = retention.age_limit(txn.level())?;
    let (_, oldest) = topic.messages_from(txn.view(), 0).next()?;
    Some(decoded::<MessageMetadata<'_>>(&oldest.value).time.after(max_age))
}

/// Removes a superseded message or else the oldest one, unless it has yet to be forwarded. Returns whether it did.
fn trim_oldest(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState) -> bool {
    if superseded::remove_next(txn, topic, log) {
        return true;
    }

    let Some(oldest) = topic.oldest_seq(txn.view()) else { return false };
    !forwarding::spares(txn, topic, oldest) && removal::remove(txn, topic, log, oldest, Removal::Retention)
}

fn is_oldest_spared(txn: &mut Txn<'_>, topic: &TopicHandle<'_>) -> bool {
    topic.oldest_seq(txn.view()).is_some_and(|oldest| forwarding::spares(txn, topic, oldest))
}

/// Removes one batch of what exceeds the limits, and continues with a timer.
pub(super) fn shrink(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
) {
    let may_drop = retention.overflow == Overflow::DropOldest || !txn.level().keeps_owed_messages();
    let mut remove_next = || {
        superseded::remove_next(txn, topic, log)
            || (may_drop && retention.is_exceeded(txn.level(), log) && trim_oldest(txn, topic, log))
    };

    let has_more = (0..MAX_REMOVED_PER_TIMER).all(|_| remove_next())
        || retired::retire_past_defaults(txn, topic, log, retention, MAX_REMOVED_PER_TIMER);
    if has_more {
        timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &TopicTimer::Shrink(topic.name.into()).encode());
    }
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
pub(super) fn sweep(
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
