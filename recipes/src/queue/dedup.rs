//! Deduplicates sends. A `dedup_id` is remembered for the queue's window, even after its message is settled.
//! Alternatively it lasts only until its message is first delivered, so that a send is never absorbed by work that has
//! already started. In both cases the ID [finds its messages](super::dedup_index), to replace or cancel them.

use coracle_store::{Cause, Timestamp, Txn};
use minicbor::{Decode, Encode};

use super::keys::MessageId;
use super::state::MessageBody;
use super::txn::QueueTxn;
use super::{decoded, encoded, timers};
use crate::shared::names;

/// A reserved dedup ID that no send can use. Its record invalidates all dedup IDs from earlier revisions.
const ALL: &str = "";

/// The record of a send within its deduplication window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct DedupRecord {
    #[n(0)]
    id: MessageId,
    #[n(1)]
    until: Timestamp,
}

impl QueueTxn<'_, '_> {
    /// Returns the message that a send with this dedup ID duplicates, if any.
    pub fn duplicate_of(&self, dedup_id: &str) -> Option<MessageId> {
        if self.config.flow().dedup_while_waiting {
            return self.undelivered_message(dedup_id).filter(|id| !self.has_expired(*id));
        }
        self.sent_within_window(dedup_id)
    }

    /// Returns the message of a dedup ID whose window has not ended.
    pub fn sent_within_window(&self, dedup_id: &str) -> Option<MessageId> {
        let known = self.dedup_record(dedup_id)?;
        let is_forgotten =
            || self.dedup_record(ALL).is_some_and(|deleted| known.id.revision < deleted.id.revision);
        (known.until > self.txn.now() && !is_forgotten()).then_some(known.id)
    }

    pub fn record_dedup_id(&mut self, dedup_id: &str, id: MessageId) {
        if self.indexes_waiting_messages() {
            self.index_dedup_id(dedup_id, id);
        }
        if !self.config.flow().dedup_while_waiting {
            self.start_window(dedup_id, id);
        }
    }

    /// Ends the window of a dedup ID early, so that the next send with it is a new message.
    pub fn forget_dedup_id(&mut self, dedup_id: &str) {
        if let Some(known) = self.dedup_record(dedup_id) {
            timers::clear_dedup_expiry(self.txn, &self.keys, dedup_id, known.until);
            self.delete(&self.keys.dedup(dedup_id));
        }
    }

    /// Returns whether a message is past its TTL or the retention, although its timer has not fired yet.
    fn has_expired(&self, id: MessageId) -> bool {
        self.record(id).is_none_or(|record| {
            let MessageBody { sent, expires, .. } = decoded(&record.value);
            self.end_of_life(sent, expires).is_some_and(|at| at <= self.txn.now())
        })
    }

    pub fn start_window(&mut self, dedup_id: &str, id: MessageId) {
        let until = self.txn.now().after(self.config.dedup_window);
        timers::set_dedup_expiry(self.txn, &self.keys, dedup_id, until);
        self.put(self.keys.dedup(dedup_id), encoded(DedupRecord { id, until }));
    }

    /// Invalidates all dedup IDs when the queue is deleted, so that later sends to the same name are not duplicates.
    pub fn invalidate_dedup_ids(&mut self) {
        if self.txn.view().forward_from_prefix(self.keys.dedups()).next().is_some() {
            self.start_window(ALL, MessageId { revision: self.txn.revision(), number: 0 });
        }
    }

    fn dedup_record(&self, dedup_id: &str) -> Option<DedupRecord> {
        self.txn.get(&self.keys.dedup(dedup_id)).map(|record| decoded(&record.value))
    }
}

/// Deletes a dedup record if its window has ended.
pub(super) fn end_window(txn: &mut Txn<'_>, queue: &str, dedup_id: &[u8]) {
    let Some((dedup_id, _)) = names::split(dedup_id) else { return };
    let mut queue_txn = QueueTxn::open(txn, queue);
    let Some(known) = queue_txn.dedup_record(&dedup_id).filter(|known| known.until <= queue_txn.txn.now())
    else {
        return;
    };
    if dedup_id == ALL && queue_txn.txn.view().forward_from_prefix(queue_txn.keys.dedups()).nth(1).is_some() {
        // Keep the marker, because the remaining records may be older and have a longer window.
        return queue_txn.start_window(ALL, known.id);
    }
    queue_txn.txn.delete(&queue_txn.keys.dedup(&dedup_id), Cause::Command);
}
