//! Counts the messages that are dropped without being acknowledged or dead-lettered, and rejects delays that could only
//! end that way. Both apply from feature level 4.

use coracle_store::{Millis, Timestamp, Txn};
use minicbor::{Decode, Encode};

use super::barrier::{DeliveryMode, ItemOutcome};
use super::state::MessageBody;
use super::txn::QueueTxn;
use super::{MessageId, Rejection, decoded, timers};
use crate::EventCause;
use crate::losses::{self, Object};

/// How long an idle, unconfigured queue is kept only for its count of dropped messages, below feature level 11.
const DROPPED_COUNT_RETENTION: Millis = Millis(14 * 24 * 3_600_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct DroppedCount {
    #[n(0)]
    pub count: u64,
    /// The count is kept at least until this time, for which a timer is set. Feature level 11 does not extend it.
    #[n(1)]
    until: Timestamp,
}

impl QueueTxn<'_, '_> {
    /// Removes and counts a message that is past its TTL or the retention, or belongs to a dropped generation.
    pub fn drop_counted(&mut self, id: MessageId, cause: EventCause) {
        self.ended_broadcast_items += u64::from(self.was_broadcast(id));
        if self.remove(id, ItemOutcome::Dropped, cause) {
            self.count_dropped();
        }
    }

    fn was_broadcast(&self, id: MessageId) -> bool {
        let released = || {
            let record = self.record(id)?;
            let slot = decoded::<MessageBody<'_>>(&record.value).item?.slot;
            self.stored_generation(slot)?.released
        };
        self.config.barrier.as_ref().is_some_and(|it| it.delivery == DeliveryMode::Broadcast)
            && released().is_some()
    }

    /// Counts a barrier queue's item that has ended with its session, unless its producer closed that session or no consumer
    /// would have received the item.
    pub fn count_withdrawn(&mut self, body: &MessageBody<'_>, cause: EventCause) {
        let Some(barrier) = &self.config.barrier else { return };
        let item = body.item.as_ref().and_then(|arrival| arrival.id);
        let prevents_release = barrier.absent.iter().any(|id| Some(&**id) == item);
        let is_for_consumer = barrier.delivery != DeliveryMode::Own && !prevents_release;
        let is_canceled = cause == EventCause::SessionClosed && !self.txn.is_restore();

        if self.txn.level().lists_losses() && is_for_consumer && !is_canceled {
            self.count_dropped();
        }
    }

    pub fn count_dropped(&mut self) {
        if !self.txn.level().counts_dropped_messages() {
            return;
        }
        let before = self.head.dropped;
        let mut until = before.map_or(Timestamp(0), |before| before.until);
        let extended = self.txn.now().after(DROPPED_COUNT_RETENTION);
        if !self.txn.level().lists_losses() && until != extended {
            until = extended;
            self.reset_dropped();
            timers::set_dropped_expiry(self.txn, &self.keys, until);
        }
        self.head.dropped = Some(DroppedCount { count: before.map_or(0, |before| before.count) + 1, until });
    }

    pub fn reset_dropped(&mut self) {
        if let Some(dropped) = self.head.dropped.take() {
            losses::remove(self.txn, &self.as_object());
            timers::clear_dropped_expiry(self.txn, &self.keys, dropped.until);
        }
    }

    /// Adds the messages that were dropped since the count was `before` to the record of losses.
    pub fn record_dropped(&mut self, before: Option<DroppedCount>) {
        let count = |dropped: Option<DroppedCount>| dropped.map_or(0, |dropped| dropped.count);
        let messages = count(self.head.dropped).saturating_sub(count(before) + self.ended_broadcast_items);
        if messages > 0 {
            losses::add(self.txn, &self.as_object(), messages);
        }
    }

    /// Returns whether the count must be kept even if the queue is idle.
    pub fn keeps_dropped_count(&self) -> bool {
        self.head.dropped.is_some_and(|dropped| {
            self.head.configured
                || dropped.until > self.txn.now()
                || losses::read(self.txn.view(), &self.as_object()).is_some()
        })
    }

    fn as_object(&self) -> Object {
        Object::Queue(self.keys.name().into())
    }

    /// Rejects a delay that is at least as long as the queue's retention or the message's TTL.
    pub fn check_delay(&self, delay: Millis, ttl: Option<Millis>) -> Result<(), Rejection> {
        match (self.config.retention_limit(self.txn.level()), ttl) {
            _ if !self.txn.level().checks_message_delay() => Ok(()),
            (Some(retention), _) if delay >= retention => {
                Err(Rejection::DelayPastRetention { delay, retention })
            }
            (_, Some(ttl)) if delay >= ttl => Err(Rejection::DelayPastTtl { delay, ttl }),
            _ => Ok(()),
        }
    }
}

/// Deletes a queue that only its entry in the record of losses has kept.
pub(crate) fn delete_if_unused(txn: &mut Txn<'_>, name: &str) {
    QueueTxn::open(txn, name).save();
}
