//! Lets handled messages give way when space runs short, by [retiring](super::retired) messages early. Requires feature
//! level 13.
//!
//! This applies to the topics that have subscriptions and no limits of their own, the one with the oldest message first.
//! The entries that fire timers keep a quarter of the quota free. A write that outruns them reclaims what it needs.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `L` time, topic | The time and the topic | No message of the topic that has yet to be retired is older |

use coracle_store::auth::{Denial, Verb};
use coracle_store::{Cause, Key, Millis, Principal, Rejection as StoreRejection, Timestamp, Txn, View};

use super::limits::Retention;
use super::log::{TopicHandle, TopicState, decoded, global_key, put};
use super::retired::{self, Checker};
use super::timers::update_topic;
use super::{RESOURCE_TYPE, Rejection, owed, upgrade};
use crate::auth;

const LISTED: u8 = b'L';
/// While the quota is not full, streams have this long to read a message.
const GRACE: Millis = Millis(10_000);
/// A message that could give way waits this long for others, so that they share an entry.
const BATCH_DELAY: Millis = Millis(50);
/// One turn of a topic retires this many messages, or ends with the one that brings their size to this many bytes.
const MAX_MESSAGES: usize = 512;
const MAX_BYTES: u64 = 1024 * 1024;
/// The number of listed topics that one batch of a rejected write considers.
const MAX_SCANNED: usize = 1_024;

/// Lists a topic whose messages can give way, unless it is listed. Returns whether it did.
pub(super) fn enlist(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
) -> bool {
    let is_unlisted = txn.level().keeps_owed_messages() && log.listed.is_none() && log.unretired_bytes() > 0;
    if !is_unlisted || !can_give_way(txn.view(), topic, retention) {
        return false;
    }

    let Some(since) = retired::next_published(txn.view(), topic, log) else { return false };
    put(txn, key(since, topic.name), &(since, topic.name));
    log.listed = Some(since);
    true
}

pub(super) fn delist(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState) {
    if let Some(since) = log.listed.take() {
        txn.delete(&key(since, topic.name), Cause::Command);
    }
}

/// Returns when [`advance`] next has work to do.
pub(crate) fn due(view: View<'_>) -> Option<Timestamp> {
    let gives_way =
        grace(view).and_then(|grace| Some(listed(view).next()?.0.after(grace).after(BATCH_DELAY)));
    gives_way.into_iter().chain(retired::due(view)).min()
}

/// Removes one batch of the retired messages that are handled, and retires more while space is short.
pub(crate) fn advance(txn: &mut Txn<'_>) {
    let mut checker = Checker::new(txn);
    while checker.run(txn)
        && let Some(grace) = grace(txn.view())
    {
        let oldest = listed(txn.view()).next().filter(|(since, _)| since.after(grace) <= txn.now());
        let Some((_, topic)) = oldest else { return };
        give_way(txn, &topic, grace, MAX_MESSAGES);
    }
}

/// See [`coracle_store::Program::reclaim`].
pub(crate) fn reclaim(txn: &mut Txn<'_>, principal: &Principal, rejection: &StoreRejection) {
    let Some((topics, most)) = topics_that_help(txn.view(), principal, rejection) else { return };
    let before = txn.view().live_bytes();

    let mut checker = Checker::new(txn);
    for topic in topics {
        if !checker.run(txn) || txn.view().live_bytes() + MAX_BYTES <= before {
            return;
        }
        give_way(txn, &topic, Millis(0), most);
    }
    checker.run(txn);
}

/// Returns the listed topics whose messages take the space that a write lacks, and how many of them each should retire.
/// Returns `None` if the write was rejected for another reason.
fn topics_that_help(
    view: View<'_>,
    principal: &Principal,
    rejection: &StoreRejection,
) -> Option<(Vec<Box<str>>, usize)> {
    let oldest = || listed(view).map(|(_, topic)| topic).take(MAX_SCANNED);
    let is_writable =
        |topic: &str| view.is_allowed(principal, &Verb::Write.on(auth::object(RESOURCE_TYPE, topic)));

    match rejection {
        StoreRejection::QuotaExceeded { .. } => Some((oldest().collect(), MAX_MESSAGES)),
        StoreRejection::Denied(denial) if matches!(&**denial, Denial::LimitExceeded(limit, _) if &**limit == "bytes") => {
            Some((oldest().filter(|topic| is_writable(topic)).collect(), MAX_MESSAGES))
        }
        StoreRejection::Program(bytes) => {
            let Ok(crate::Rejection::Topic(Rejection::Full { topic, .. })) = crate::Rejection::decode(bytes)
            else {
                return None;
            };
            let topic = topic?;
            let log = TopicHandle::new(&topic).log(view)?;

            // A small topic gives up only a part of its handled messages.
            let most = usize::try_from(log.count / 8 + 1).unwrap_or(usize::MAX).min(MAX_MESSAGES);
            Some((log.listed.map(|_| topic).into_iter().collect(), most))
        }
        _ => None,
    }
}

/// Retires up to `most` of a topic's messages that are older than `grace`. Saving the topic lists it again.
fn give_way(txn: &mut Txn<'_>, name: &str, grace: Millis, most: usize) {
    update_topic(txn, name, |txn, topic, log, retention| {
        delist(txn, topic, log);
        if can_give_way(txn.view(), topic, retention) {
            let now = txn.now();
            let before = log.unretired_bytes();
            retired::retire(txn, topic, log, most, |log, published| {
                published.after(grace) <= now && before - log.unretired_bytes() < MAX_BYTES
            });
        }
    });
}

/// Returns whether a topic's handled messages are removed when space runs short.
#[must_use]
pub fn gives_way(view: View<'_>, topic: &str) -> bool {
    let topic = TopicHandle::new(topic);
    view.level().keeps_owed_messages()
        && can_give_way(view, &topic, &topic.retention(view).unwrap_or_default())
}

fn can_give_way(view: View<'_>, topic: &TopicHandle<'_>, retention: &Retention) -> bool {
    retention.gives_way() && owed::is_subscribed(view, topic.name) && !upgrade::has_lapsed(view, topic.name)
}

/// Returns the age from which messages give way, or `None` if space is not short.
fn grace(view: View<'_>) -> Option<Millis> {
    match view.quota_bytes().saturating_sub(view.live_bytes()) {
        0 => Some(Millis(0)),
        free if free < view.quota_bytes() / 4 => Some(GRACE),
        _ => None,
    }
}

fn listed(view: View<'_>) -> impl Iterator<Item = (Timestamp, Box<str>)> {
    view.forward_from_prefix(global_key(LISTED, &[])).map(|(_, record)| decoded(&record.value))
}

fn key(since: Timestamp, topic: &str) -> Key {
    global_key(LISTED, &since.0.to_be_bytes()).extended(&[topic.as_bytes()])
}
