//! Counts what has happened to a queue's messages since the queue was created. This applies from feature level 7.
//!
//! The totals are part of the queue's head record, which every operation writes anyway. They therefore cost no extra
//! write, and they end with the queue: when it is deleted, or when an unconfigured queue becomes idle.

use coracle_store::Timestamp;
use minicbor::{Decode, Encode};

use super::state::{BarrierMessageRole, MessageBody};
use super::txn::QueueTxn;

/// The totals of a queue. They only grow, as long as `since` stays the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Totals {
    /// When counting began.
    #[n(0)]
    pub since: Timestamp,
    /// Messages that were added, including dead letters and redriven messages, but not duplicates.
    #[n(1)]
    pub sent: u64,
    #[n(2)]
    pub acked: u64,
    /// Deliveries that failed. One that is requeued without counting towards `max_deliveries` is not included.
    #[n(3)]
    pub failed: u64,
    /// Messages that were moved to the dead-letter queue.
    #[n(4)]
    pub dead: u64,
}

impl QueueTxn<'_, '_> {
    /// Starts the totals, unless the queue has them or the feature level is too low.
    pub fn start_totals(&mut self) {
        if self.head.totals.is_none() && self.txn.level().queue_totals() {
            self.head.totals = Some(Totals { since: self.txn.now(), sent: 0, acked: 0, failed: 0, dead: 0 });
        }
    }

    /// Adds 1 to one of the totals.
    pub fn count(&mut self, total: fn(&mut Totals) -> &mut u64) {
        self.start_totals();
        if let Some(totals) = &mut self.head.totals {
            *total(totals) += 1;
        }
    }

    /// Counts a message. A batch message is left out, because the items that it represents are counted.
    pub fn count_message(&mut self, body: &MessageBody<'_>, total: fn(&mut Totals) -> &mut u64) {
        if body.item.as_ref().is_none_or(|arrival| arrival.role != BarrierMessageRole::Batch) {
            self.count(total);
        }
    }
}
