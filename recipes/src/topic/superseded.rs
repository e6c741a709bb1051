//! Keeps a message that `max_per_key` has replaced until it has been [forwarded](super::forwarding).
//!
//! Such a message is marked, and no longer counts towards the topic's limits. It could otherwise displace the current
//! value of another key. Requires feature level 11.

use coracle_store::{Cause, ContentType, Key, Txn, Value};
use minicbor::{Decode, Encode};

use super::log::{TopicHandle, TopicState, decoded, last_number};
use super::removal::{self, Removal};
use super::{Message, forwarding};

/// The tag of the marks. It is followed by the message's seq.
const MARK: u8 = b'o';

/// The number and the total size of a topic's marked messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Superseded {
    #[n(0)]
    pub count: u64,
    #[n(1)]
    pub bytes: u64,
}

/// Removes a superseded message, or marks it if it has yet to be forwarded. Returns whether it was removed.
pub(super) fn remove_or_mark(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    seq: u64,
) -> bool {
    if !forwarding::spares(txn, topic, seq) {
        removal::remove(txn, topic, log, seq, Removal::Replacement);
        return true;
    }

    if !is_marked(txn, topic, seq) {
        let bytes = topic.message(txn.view(), seq).map_or(0, |it| decoded::<Message>(&it.value).size());
        txn.put(mark(topic, seq), Value::from(&[][..]), ContentType::Binary, None);
        let marked = log.superseded.get_or_insert_default();
        marked.count += 1;
        marked.bytes += bytes;
    }
    false
}

pub(super) fn is_marked(txn: &Txn<'_>, topic: &TopicHandle<'_>, seq: u64) -> bool {
    txn.get(&mark(topic, seq)).is_some()
}

/// Removes the oldest marked message if it has been forwarded. Returns whether it did.
pub(super) fn remove_next(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState) -> bool {
    let first =
        || txn.view().forward_from_prefix(topic.key(MARK, &[])).next().map(|(key, _)| last_number(key));
    log.superseded.and_then(|_| first()).is_some_and(|seq| remove_or_mark(txn, topic, log, seq))
}

/// Deletes the mark of a removed message of this size, if it has one.
pub(super) fn forget(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState, seq: u64, bytes: u64) {
    if let Some(marked) = log.superseded
        && txn.delete(&mark(topic, seq), Cause::Command)
    {
        let left = Superseded { count: marked.count - 1, bytes: marked.bytes - bytes };
        log.superseded = Some(left).filter(|left| left.count > 0);
    }
}

fn mark(topic: &TopicHandle<'_>, seq: u64) -> Key {
    topic.key(MARK, &seq.to_be_bytes())
}
