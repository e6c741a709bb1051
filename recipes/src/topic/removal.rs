//! Removes a message from its topic, whatever the reason, and accounts for it.

use coracle_store::Txn;

use super::log::{TopicHandle, TopicState};
use super::{forwarding, unconsumed};

/// Why a message leaves its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    /// It is the oldest, and exceeds `max_age`, `max_bytes` or `max_messages`.
    Retention,
    /// It is [retired](super::retired), and nobody is owed it. Only streams can miss it.
    Handled,
    /// It is the oldest of a topic that is being deleted. That cancels it, as a purge would, so it is no loss.
    Deletion,
    Ttl,
    /// `max_per_key` has replaced it.
    Replacement,
}

/// Removes a message. Returns whether it existed.
pub(super) fn remove(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    seq: u64,
    reason: Removal,
) -> bool {
    let Some(message) = topic.take(txn, log, seq) else { return false };
    let leaves_gap = match reason {
        Removal::Retention | Removal::Deletion => true,
        // The gap up to the floor already includes an earlier message.
        Removal::Handled => seq > log.floor,
        Removal::Ttl | Removal::Replacement => false,
    };
    if leaves_gap {
        topic.raise_floor(txn, log, &message);
    }

    if txn.level().counts_all_losses() || matches!(reason, Removal::Retention | Removal::Ttl) {
        unconsumed::count_removed(txn, topic, &message, reason);
    }
    forwarding::on_message_removed(txn, message.position);
    true
}
