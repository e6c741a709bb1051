//! Keeps the limits that were set on a topic from removing a message that forwarding is about to reach.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `v` queue, topic | empty | A message was spared for the next round if the queue has no name. At level 12, also for a queue |
//! | `V` queue, position | The time of publication, and the topic | This message was spared for that queue |

use coracle_store::{Cause, Key, Timestamp, Txn, View};

use super::feed::{self, Feed, Wait};
use super::{Progress, behind, is_forwarded, legacy};
use crate::shared::{names, timer};
use crate::topic::RESOURCE_TYPE;
use crate::topic::log::{MessageIdentity, TopicHandle, decoded, global_key, put, put_marker};
use crate::topic::position::MessagePosition;
use crate::topic::timers::{TopicTimer, next_entry_time};

const SPARED: u8 = b'v';
const SPARED_IN_ORDER: u8 = b'V';

/// Returns whether retention must leave a message, because it has yet to be forwarded. If so, retention runs again once
/// forwarding has made progress.
pub(in crate::topic) fn spares(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, seq: u64) -> bool {
    let Some(progress) = Progress::read(txn.view()) else { return false };
    let Some(record) = topic.message(txn.view(), seq) else { return false };
    let message = MessageIdentity::of(seq, record);
    if !txn.level().merges_forwarding() {
        return legacy::spares(txn, progress, topic.name, message.position.revision);
    }

    let queue = if message.position.revision > progress.examined {
        is_forwarded(txn.view(), topic.name).then(Box::default)
    } else {
        behind::queue_awaiting(txn, topic.name, &message)
    };
    let Some(queue) = queue else { return false };

    if queue.is_empty() || !txn.level().resumes_passed_topics() {
        put_marker(txn, spared_for(&queue).extended(&[topic.name.as_bytes()]));
    } else {
        let key = in_order_for(&queue).extended(&[&message.position.bytes()]);
        if txn.get(&key).is_none() {
            put(txn, key, &(message.published, topic.name));
        }
    }

    // A paced feed may have no turn before its time is up.
    let shrink = TopicTimer::Shrink(topic.name.into()).encode();
    let end = message.published.after(feed::PACING_GRACE);
    let is_paced = Feed::read(txn.view(), &queue).is_some_and(|feed| matches!(feed.wait, Wait::Role(_)));
    if is_paced && !timer::is_set(txn.view(), end, RESOURCE_TYPE, &shrink) {
        timer::set(txn, end, RESOURCE_TYPE, &shrink);
    }
    true
}

pub(super) fn spared_for(queue: &str) -> Key {
    global_key(SPARED, &names::encode(queue))
}

/// Lets retention look again at the topics whose names follow `prefix` in a key.
pub(super) fn resume_retention(txn: &mut Txn<'_>, prefix: &Key) {
    let spared: Vec<Key> =
        txn.view().forward_from_prefix(prefix.clone()).map(|(key, _)| key.clone()).collect();
    for key in spared {
        txn.delete(&key, Cause::Command);
        let topic = String::from_utf8_lossy(&key.as_bytes()[prefix.as_bytes().len()..]);
        shrink_soon(txn, &topic);
    }
}

/// Lets retention look again at the topics whose spared messages a queue's feed has passed, or no longer waits for.
pub(super) fn resume_for_queue(txn: &mut Txn<'_>, queue: &str) {
    resume_retention(txn, &spared_for(queue));

    let view = txn.view();
    let waiting = Feed::read(view, queue).zip(behind::first(view, queue));
    let is_awaited = |key: &Key, published: Timestamp| {
        waiting.as_ref().is_some_and(|(feed, (_, passed))| {
            let is_recent = view.now() < published.after(feed::PACING_GRACE);
            *passed < MessagePosition::from_key(key) && feed.may_await(view, is_recent)
        })
    };

    let resumed = spared_in_order(view, queue).take_while(|(key, published, _)| !is_awaited(key, *published));
    resume(txn, resumed.collect());
}

/// Lets retention look again at all topics with messages that were spared for a queue.
pub(super) fn resume_all_for_queue(txn: &mut Txn<'_>, queue: &str) {
    resume_retention(txn, &spared_for(queue));
    resume(txn, spared_in_order(txn.view(), queue).collect());
}

/// The key that marks a spared message, with the message's time of publication and its topic.
type Spared = (Key, Timestamp, Box<str>);

fn spared_in_order<'a>(view: View<'a>, queue: &str) -> impl Iterator<Item = Spared> + use<'a> {
    view.forward_from_prefix(in_order_for(queue)).map(|(key, record)| {
        let (published, topic) = decoded(&record.value);
        (key.clone(), published, topic)
    })
}

fn resume(txn: &mut Txn<'_>, spared: Vec<Spared>) {
    for (key, _, topic) in spared {
        txn.delete(&key, Cause::Command);
        shrink_soon(txn, &topic);
    }
}

fn shrink_soon(txn: &mut Txn<'_>, topic: &str) {
    timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &TopicTimer::Shrink(topic.into()).encode());
}

fn in_order_for(queue: &str) -> Key {
    global_key(SPARED_IN_ORDER, &names::encode(queue))
}
