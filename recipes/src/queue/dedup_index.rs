//! Finds the messages that were sent with a dedup ID, to cancel or replace them.
//!
//! Each such message has an index key for as long as it exists. Below feature level 11, one key named the latest message
//! with the ID until it was delivered. Those keys stay valid. Each cancellation or replacement indexes a batch of
//! the messages from that time, until none is left.

use coracle_store::limits::NAME_BYTES;
use coracle_store::{Rejection as StoreRejection, Revision, Txn, Value};

use super::barrier::{DeliveryMode, GenerationStage, ItemOutcome};
use super::keys::MessageId;
use super::state::MessageBody;
use super::txn::QueueTxn;
use super::{Canceled, Kind, MAX_MESSAGES_PER_ENTRY, Outcome, Rejection, check_queue, decoded, encoded};
use crate::{EventCause, check_bounds};

/// The value of the index key of a message that a consumer has had. It is empty before that.
const DELIVERED: &[u8] = &[1];
/// Maximum number of the messages with one ID that an entry examines.
const MAX_EXAMINED: usize = 10_000;
/// An entry indexes this many older messages, which leaves most of its budget for the cancellation.
const MAX_INDEXED: usize = 250;
/// An ID that is greater than that of any message.
const ALL_MESSAGES: MessageId = MessageId { revision: Revision(u64::MAX), number: 0 };

impl QueueTxn<'_, '_> {
    /// Returns whether a new message can be found by its dedup ID.
    pub fn indexes_waiting_messages(&self) -> bool {
        self.txn.level().indexes_all_dedup_ids()
            || self.config.flow().dedup_while_waiting
            || (self.txn.level().replaces_messages() && self.config.kind != Kind::Barrier)
    }

    /// Lets a dedup ID find a new message.
    pub fn index_dedup_id(&mut self, dedup_id: &str, id: MessageId) {
        if self.txn.level().indexes_all_dedup_ids() {
            self.put(self.keys.dedup_index(dedup_id, id), Value::from(&[][..]));
        } else {
            self.put(self.keys.waiting_dedup(dedup_id), encoded(id));
        }
    }

    /// Records that a message waits again after a delivery. It can be canceled, but it absorbs no new sends.
    pub fn record_dedup_id_as_delivered(&mut self, id: MessageId, body: &MessageBody<'_>) {
        if let Some(dedup_id) = body.dedup_id.filter(|_| self.txn.level().indexes_all_dedup_ids()) {
            self.put(self.keys.dedup_index(dedup_id, id), Value::from(DELIVERED));
        }
    }

    /// Returns whether a message has its index key. One that was sent below feature level 11 has none at first.
    pub fn is_indexed(&self, id: MessageId, body: &MessageBody<'_>) -> bool {
        body.dedup_id.is_some_and(|dedup_id| self.txn.get(&self.keys.dedup_index(dedup_id, id)).is_some())
    }

    /// Removes a deleted message from the index.
    pub fn unindex_dedup_id(&mut self, id: MessageId, body: &MessageBody<'_>) {
        self.release_legacy_dedup_id(id, body);
        if let Some(dedup_id) = body.dedup_id {
            self.delete(&self.keys.dedup_index(dedup_id, id));
        }
    }

    /// Returns the latest message with this dedup ID that no consumer has had.
    pub fn undelivered_message(&self, dedup_id: &str) -> Option<MessageId> {
        let latest_first = self.indexed_messages(dedup_id).rev().take(MAX_EXAMINED);
        let mut candidates = latest_first.filter(|(_, was_delivered)| !was_delivered).map(|(id, _)| id);
        candidates.find(|id| self.in_flight(*id).is_none())
    }

    /// Removes the waiting messages with this dedup ID, and ends its window, so that a new one can take their place.
    pub fn remove_for_replacement(&mut self, dedup_id: &str) -> Result<(), StoreRejection> {
        self.index_legacy_messages(dedup_id);
        let (waiting, _) = self.waiting_and_in_flight(dedup_id);
        check_bounds("replaced_messages", waiting.len(), 0, MAX_MESSAGES_PER_ENTRY)?;

        for id in waiting {
            self.remove(id, ItemOutcome::Dropped, EventCause::Deleted);
        }
        self.forget_dedup_id(dedup_id);
        Ok(())
    }

    /// Removes one batch of the waiting messages with this dedup ID.
    fn remove_waiting(&mut self, dedup_id: &str) -> Canceled {
        self.index_legacy_messages(dedup_id);
        let (waiting, in_flight) = self.waiting_and_in_flight(dedup_id);
        let mut canceled = Canceled { removed: 0, remaining: (waiting.len() + in_flight.len()) as u64 };

        for id in waiting.into_iter().take(MAX_MESSAGES_PER_ENTRY) {
            if canceled.removed > 0 && self.is_over_budget() {
                break;
            }
            canceled.removed += u64::from(self.remove(id, ItemOutcome::Dropped, EventCause::Deleted));
            canceled.remaining -= 1;
        }
        canceled
    }

    fn waiting_and_in_flight(&self, dedup_id: &str) -> (Vec<MessageId>, Vec<MessageId>) {
        let ids = self.indexed_messages(dedup_id).take(MAX_EXAMINED).map(|(id, _)| id);
        ids.partition(|id| self.in_flight(*id).is_none() && !self.is_bound_to_generation(*id))
    }

    /// Returns whether a message is an item that is being delivered or removed together with the rest of its generation.
    fn is_bound_to_generation(&self, id: MessageId) -> bool {
        let Some(barrier) = &self.config.barrier else { return false };
        let Some(record) = self.record(id) else { return false };
        let arrival = decoded::<MessageBody<'_>>(&record.value).item;

        match arrival.and_then(|arrival| self.stored_generation(arrival.slot)).map(|it| it.stage) {
            None | Some(GenerationStage::Filling) => false,
            Some(GenerationStage::Released) => barrier.delivery != DeliveryMode::Work,
            Some(GenerationStage::Sweeping(_)) => true,
        }
    }

    /// Returns the messages with this dedup ID in send order, each with whether it has returned from a delivery.
    fn indexed_messages(&self, dedup_id: &str) -> impl DoubleEndedIterator<Item = (MessageId, bool)> {
        let legacy_key = self.keys.waiting_dedup(dedup_id);
        self.txn.view().with_prefix(legacy_key.clone()).filter_map(move |(key, record)| {
            if *key == legacy_key {
                return Some((decoded(&record.value), false));
            }
            Some((MessageId::from_end(key.as_bytes())?, *record.value == *DELIVERED))
        })
    }

    /// Indexes the next batch of the messages from below feature level 11, and further ones that have this dedup ID.
    fn index_legacy_messages(&mut self, dedup_id: &str) {
        if !self.txn.level().indexes_all_dedup_ids() || self.head.indexed_upto == Some(ALL_MESSAGES) {
            return;
        }

        let from = self.head.indexed_upto.map_or_else(|| self.keys.bodies(), |id| self.keys.body(id));
        let end = self.keys.body(ALL_MESSAGES);

        let mut unindexed = Vec::new();
        let mut is_batch_full = false;
        let mut examined = 0;

        for (key, record) in self.txn.view().span(&from, Some(&end)).take(MAX_EXAMINED) {
            examined += 1;
            let Some(id) = MessageId::from_end(key.as_bytes()) else { continue };
            let body: MessageBody<'_> = decoded(&record.value);
            is_batch_full = unindexed.len() >= MAX_INDEXED;
            if !is_batch_full {
                self.head.indexed_upto = Some(id);
            }

            let wanted = body.dedup_id.filter(|own| !is_batch_full || *own == dedup_id);
            unindexed.extend(wanted.filter(|_| !self.is_indexed(id, &body)).map(|own| (id, own.to_owned())));
        }
        if !is_batch_full && examined < MAX_EXAMINED {
            self.head.indexed_upto = Some(ALL_MESSAGES);
        }

        for (id, dedup_id) in unindexed {
            if self.legacy_message(&dedup_id) == Some(id) {
                self.delete(&self.keys.waiting_dedup(&dedup_id));
                self.index_dedup_id(&dedup_id, id);
            } else {
                self.put(self.keys.dedup_index(&dedup_id, id), Value::from(DELIVERED));
            }
        }
    }

    /// Frees the key from below feature level 11 that names a message, which no longer waits.
    pub fn release_legacy_dedup_id(&mut self, id: MessageId, body: &MessageBody<'_>) {
        if let Some(dedup_id) = body.dedup_id.filter(|dedup_id| self.legacy_message(dedup_id) == Some(id)) {
            self.delete(&self.keys.waiting_dedup(dedup_id));
        }
    }

    /// At feature level 10, lets the dedup ID name a requeued message again, because no delivery of it counts. A newer
    /// message keeps the ID.
    pub fn restore_legacy_dedup_id(&mut self, id: MessageId, body: &MessageBody<'_>) {
        let level = self.txn.level();
        if level.replaces_messages()
            && !level.indexes_all_dedup_ids()
            && let Some(dedup_id) = body.dedup_id
            && self.legacy_message(dedup_id).is_none_or(|other| other < id)
        {
            self.put(self.keys.waiting_dedup(dedup_id), encoded(id));
        }
    }

    fn legacy_message(&self, dedup_id: &str) -> Option<MessageId> {
        self.txn.get(&self.keys.waiting_dedup(dedup_id)).map(|record| decoded(&record.value))
    }
}

/// Removes the waiting messages with a dedup ID. If there were any, the next send with the ID is a new message.
pub(super) fn cancel(txn: &mut Txn<'_>, queue: &str, dedup_id: &str) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    check_bounds("dedup_id", dedup_id.len(), 1, NAME_BYTES)?;
    let mut queue_txn = QueueTxn::open(txn, queue);
    if queue_txn.config.kind == Kind::Barrier && !queue_txn.txn.level().indexes_all_dedup_ids() {
        return Err(Rejection::WrongKind(Kind::Barrier, "canceling by dedup_id".into()).into());
    }

    // A short queue is examined again, so that a cancellation that finds nothing need not write.
    let is_long = queue_txn.head.length() > MAX_MESSAGES_PER_ENTRY as u64;
    let indexed_before = queue_txn.head.indexed_upto;

    let canceled = queue_txn.remove_waiting(dedup_id);
    if canceled.removed > 0 {
        queue_txn.forget_dedup_id(dedup_id);
        queue_txn.finish();
    } else if is_long && queue_txn.head.indexed_upto != indexed_before {
        queue_txn.finish();
    }

    if txn.level().indexes_all_dedup_ids() {
        Ok(Outcome::Canceled(canceled))
    } else {
        Ok(Outcome::Moved { count: canceled.removed, has_more: false })
    }
}
