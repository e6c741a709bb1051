//! Counts the messages that are dropped without being acknowledged or dead-lettered, and rejects delays that could only
//! end that way. Both apply from feature level 4.

use coracle_store::{Millis, Timestamp};
use minicbor::{Decode, Encode};

use super::barrier::ItemOutcome;
use super::txn::QueueTxn;
use super::{MessageId, Rejection, timers};
use crate::EventCause;

/// How long an idle, unconfigured queue is kept only for its count of dropped messages.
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
        if let Some(dropped) = self.head.dropped.take() {
            timers::clear_dropped_expiry(self.txn, &self.keys, dropped.until);
        }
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
