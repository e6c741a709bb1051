//! Moves messages to the dead-letter queue, after they have failed or to make space in a full queue.

use coracle_store::{Key, Record, Rejection as StoreRejection};

use super::barrier::{ItemOutcome, SweepReason};
use super::keys::{MessageId, ReadyPosition};
use super::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, MessageBody};
use super::txn::{NewMessage, QueueTxn};
use super::{DeadLetterOrigin, Kind, Overflow, Rejection, decoded, groups, read};
use crate::EventCause;

/// The number of oldest messages among which a full fair queue looks for one to evict.
const EXAMINED_FOR_EVICTION: usize = 100;

impl QueueTxn<'_, '_> {
    /// Moves a message to the dead-letter queue. Its state key must already have been removed.
    pub fn move_to_dead_letters(
        &mut self,
        id: MessageId,
        record: &Record,
        history: &DeliveryHistory,
        why: &str,
    ) {
        let body: MessageBody<'_> = decoded(&record.value);
        let reason = match &history.reason {
            Some(reason) => reason.clone(),
            None => why.into(),
        };

        if let Some(ItemArrival { role: BarrierMessageRole::Batch, number, .. }) = body.item {
            // Dead-letter the items that the batch message represents, not the batch message itself.
            self.delete_body(id, &body, EventCause::DeadLettered, &reason);
            return self.on_batch_ended(number, SweepReason::Dead(reason));
        }

        // This reads the generation, which can end with the message.
        let origin = self.origin_of(id, &body, history, &reason);
        let dead = read::dead_letter(&self.config, &self.keys.name());
        let cause = if dead.is_some() { EventCause::DeadLettered } else { EventCause::Deleted };
        self.delete_body(id, &body, cause, &reason);
        self.end_item(&body, ItemOutcome::Dead);
        let Some(dead) = dead else { return self.count_dropped() };
        self.count(|totals| &mut totals.dead);

        let draft = NewMessage { death: Some(origin), ..NewMessage::copy_of(body, record) };
        let mut queue_txn = QueueTxn::open(self.txn, &dead);
        queue_txn.add_unchecked(draft, None, EventCause::DeadLettered, &reason);
        queue_txn.finish();
    }

    /// Moves a message that is not in flight and has no group to the dead-letter queue.
    pub fn dead_letter_waiting(&mut self, id: MessageId, reason: &str) {
        let Some(record) = self.record(id) else { return };
        let body: MessageBody<'_> = decoded(&record.value);
        self.remove_state(id, &body, true);
        self.move_to_dead_letters(id, &record, &DeliveryHistory::default(), reason);
    }

    /// Returns what a dead letter records about the message that it was in this queue.
    fn origin_of(
        &self,
        id: MessageId,
        body: &MessageBody<'_>,
        history: &DeliveryHistory,
        reason: &str,
    ) -> DeadLetterOrigin {
        let mut origin = DeadLetterOrigin {
            queue: self.keys.name().into(),
            id,
            deliveries: history.deliveries,
            reason: reason.into(),
            sent: body.sent,
            priority: None,
            group: None,
            item: None,
            dedup_id: body.dedup_id.filter(|_| self.txn.level().indexes_all_dedup_ids()).map(Into::into),
            binding: body.item.as_ref().and_then(|arrival| self.binding_of(arrival)).map(Box::new),
        };

        if self.txn.level().lossless_redrive() {
            // A dead letter that fails again keeps its original priority, group and item ID.
            let before = body.death.as_ref();
            let group = body.group.or(before.and_then(|before| before.group.as_deref()));
            let item = body.item.as_ref().and_then(|arrival| arrival.id);
            origin.priority = Some(body.priority).filter(|priority| *priority > 0);
            origin.priority = origin.priority.or(before.and_then(|before| before.priority));
            origin.group = group.map(Into::into);
            origin.item = item.or(before.and_then(|before| before.item.as_deref())).map(Into::into);
        }
        origin
    }

    /// Enforces `max_length` and `max_bytes` before a value of this size is sent: rejects it, or dead-letters the oldest
    /// messages of the lowest priority.
    pub fn make_room(&mut self, bytes: u64) -> Result<(), StoreRejection> {
        if let Some(limit) = self.config.max_bytes.filter(|most| bytes > *most) {
            return Err(StoreRejection::OutOfBounds { what: "max_bytes".into(), limit, actual: bytes });
        }

        let mut gone = 0;
        // If the excess is too large for one entry, each new message evicts two: one for itself and one more.
        while let Some(full) = self.lack_of_room(bytes)
            && (gone < 2 || !self.is_over_budget())
        {
            gone += 1;
            if self.config.overflow == Overflow::Reject || self.config.kind == Kind::Barrier {
                return Err(full.into());
            }

            // There is none if all messages are in flight, delayed or blocked.
            let Some((id, key)) = self.message_to_evict() else { return Err(full.into()) };
            let record = self.record(id).expect("a waiting message must have a body");
            let body: MessageBody<'_> = decoded(&record.value);
            let history: DeliveryHistory = self.txn.get(&key).map_or_default(|record| decoded(&record.value));

            let was_ready = self.remove_state(id, &body, true);
            self.move_to_dead_letters(id, &record, &history, "overflow");
            if was_ready {
                self.leave_group(id, &body);
            }
        }

        Ok(())
    }

    /// Returns the limit that a value of this size would exceed.
    fn lack_of_room(&self, bytes: u64) -> Option<Rejection> {
        let length = self.head.length();
        if let Some(max_length) = self.config.max_length.filter(|most| length >= *most) {
            return Some(Rejection::Full { length, max_length });
        }
        let max_bytes = self.config.max_bytes.filter(|most| self.head.bytes + bytes > *most)?;
        Some(Rejection::BytesExceeded { bytes: self.head.bytes, max_bytes })
    }

    /// Returns the oldest ready message of the lowest priority, with its state key.
    fn message_to_evict(&self) -> Option<(MessageId, Key)> {
        let view = self.txn.view();
        let first_of = |order| {
            let ungrouped = view.forward_from_prefix(self.keys.order(self.head.front, order)).next();
            let with_turn = self.head.turns.and_then(|_| self.first_with_turn(order));
            let both = ungrouped.into_iter().chain(with_turn);
            both.filter_map(|(key, _)| ReadyPosition::from_key(key)).min_by_key(|position| position.id)
        };
        let first = (0..=9).rev().find_map(first_of)?;
        let oldest = self.head.turns.and_then(|_| self.oldest_waiting(first.order));
        Some(oldest.unwrap_or_else(|| (first.id, self.keys.ready(first))))
    }

    /// Looks among the oldest messages for a ready or blocked one with this `order` or a later one. The next in turn of a
    /// fair queue is often a quiet group's only message, whereas the oldest belongs to a group with a backlog.
    fn oldest_waiting(&self, order: u8) -> Option<(MessageId, Key)> {
        let view = self.txn.view();
        view.forward_from_prefix(self.keys.bodies()).take(EXAMINED_FOR_EVICTION).find_map(|(key, record)| {
            let id = MessageId::from_end(key.as_bytes())?;
            let body = decoded::<MessageBody<'_>>(&record.value);
            let position = Some(groups::position_if_ready(view, &self.keys, id, &body))
                .filter(|it| it.order >= order)?;
            let blocked = body.group.map(|group| self.keys.blocked(group, position));
            let mut keys = [self.keys.ready(position)].into_iter().chain(blocked);
            keys.find(|key| view.get(key).is_some()).map(|key| (id, key))
        })
    }
}
