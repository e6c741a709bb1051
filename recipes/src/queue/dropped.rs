//! Counts the messages that are dropped without being acknowledged or dead-lettered, and rejects delays that could only
//! end that way. Both apply from feature level 4.

use coracle_store::{Millis, Timestamp, Txn};
use minicbor::{Decode, Encode};

use super::barrier::ItemOutcome;
use super::txn::QueueTxn;
use super::{MessageId, Rejection, timers};
use crate::shared::timer;
use crate::{EventCause, losses};

/// How long an idle, unconfigured queue is kept only for its count of dropped messages, if [`losses`] has space for it.
const DROPPED_COUNT_RETENTION: Millis = Millis(14 * 24 * 3_600_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct DroppedCount {
    #[n(0)]
    pub count: u64,
    /// The count is kept at least until this time, for which a timer is set.
    #[n(1)]
    until: Timestamp,
}

impl DroppedCount {
    /// When the latest message was dropped.
    pub fn latest(self) -> Timestamp {
        Timestamp(self.until.0.saturating_sub(DROPPED_COUNT_RETENTION.0))
    }
}

impl QueueTxn<'_, '_> {
    /// Removes and counts a message that is past its TTL or the retention, or belongs to a dropped generation.
    pub fn drop_counted(&mut self, id: MessageId, cause: EventCause) {
        if self.remove(id, ItemOutcome::Dropped, cause) {
            self.count_dropped();
        }
    }

    pub fn count_dropped(&mut self) {
        if !self.txn.level().counts_dropped_messages() {
            return;
        }
        let before = self.head.dropped;
        let until = self.txn.now().after(DROPPED_COUNT_RETENTION);
        if before.is_none_or(|before| before.until != until) {
            self.reset_dropped();
            timers::set_dropped_expiry(self.txn, &self.keys, until);
        }
        self.head.dropped = Some(DroppedCount { count: before.map_or(0, |before| before.count) + 1, until });
    }

    pub fn reset_dropped(&mut self) {
        self.unlist_loss();
        if let Some(dropped) = self.head.dropped.take() {
            timers::clear_dropped_expiry(self.txn, &self.keys, dropped.until);
        }
    }

    /// Lists the queue in [`losses`] if only its count keeps it. It stays listed when it is used again, so that a busy
    /// queue does not rewrite the record whenever it runs empty.
    pub fn list_loss(&mut self) {
        if self.is_unused()
            && let Some(entry) = self.loss_entry()
            && entry.insert(self.txn)
            && losses::next_to_evict(self.txn.view()).is_some()
        {
            // A later entry evicts, because this one may have the oldest queue open.
            timers::set_loss_eviction(self.txn);
        }
    }

    pub fn unlist_loss(&mut self) {
        if let Some(entry) = self.loss_entry() {
            entry.remove(self.txn);
        }
    }

    fn loss_entry(&self) -> Option<losses::Entry> {
        let dropped = self.head.dropped.filter(|_| self.txn.level().bounds_loss_records())?;
        Some(losses::Entry { queue: self.keys.name(), latest_loss: dropped.latest() })
    }

    fn is_unused(&self) -> bool {
        self.head.is_idle() && !self.head.configured
    }

    /// Returns whether the count must be kept even if the queue is idle.
    pub fn keeps_dropped_count(&self) -> bool {
        self.head.dropped.is_some_and(|dropped| self.head.configured || dropped.until > self.txn.now())
    }

    /// Rejects a delay that is at least as long as the queue's retention or the message's TTL.
    pub fn check_delay(&self, delay: Millis, ttl: Option<Millis>) -> Result<(), Rejection> {
        let retention = self.config.retention;
        match ttl {
            _ if !self.txn.level().checks_message_delay() => Ok(()),
            _ if delay >= retention => Err(Rejection::DelayPastRetention { delay, retention }),
            Some(ttl) if delay >= ttl => Err(Rejection::DelayPastTtl { delay, ttl }),
            _ => Ok(()),
        }
    }
}

/// Removes the empty queues with the oldest losses, until the rest fit into [`losses`].
pub(super) fn evict_oldest(txn: &mut Txn<'_>) {
    while let Some(entry) = losses::next_to_evict(txn.view()) {
        if timer::is_over_budget(txn) {
            return timers::set_loss_eviction(txn);
        }

        entry.remove(txn);
        let mut queue_txn = QueueTxn::open(txn, &entry.queue);
        if let Some(dropped) = queue_txn.head.dropped.filter(|_| queue_txn.is_unused()) {
            losses::add_to_overflow(queue_txn.txn, dropped.count);
            queue_txn.reset_dropped();
            queue_txn.save();
        }
    }
}
