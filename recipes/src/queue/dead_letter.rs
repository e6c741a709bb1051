//! Moves messages to the dead-letter queue, after they have failed or to make space in a full queue.

use coracle_store::{Record, Rejection as StoreRejection};

use super::barrier::{ItemOutcome, SweepReason};
use super::keys::{MessageId, ReadyPosition};
use super::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, MessageBody};
use super::txn::{NewMessage, QueueTxn};
use super::{DeadLetterOrigin, Kind, Overflow, Rejection, decoded, read};
use crate::EventCause;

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
        let dead = read::dead_letter(&self.config, &self.keys.name());
        let cause = if dead.is_some() { EventCause::DeadLettered } else { EventCause::Deleted };
        self.delete_body(id, &body, cause, &reason);
        self.end_item(&body, ItemOutcome::Dead);
        let Some(dead) = dead else { return self.count_dropped() };
        self.count(|totals| &mut totals.dead);
        let mut origin = DeadLetterOrigin {
            queue: self.keys.name().into(),
            id,
            deliveries: history.deliveries,
            reason: reason.clone(),
            sent: body.sent,
            priority: None,
            group: None,
            item: None,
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
        let draft = NewMessage {
            value: body.value,
            content_type: record.content_type.clone(),
            priority: 0,
            group: None,
            expires: None,
            headers: body.headers,
            death: Some(origin),
        };
        let mut queue_txn = QueueTxn::open(self.txn, &dead);
        queue_txn.add_unchecked(draft, None, EventCause::DeadLettered, &reason);
        queue_txn.finish();
    }

    /// Enforces `max_length` before a send: rejects it, or dead-letters the oldest messages of the lowest priority.
    pub fn enforce_max_length(&mut self) -> Result<(), StoreRejection> {
        let Some(most) = self.config.max_length else { return Ok(()) };
        let mut gone = 0;
        // If the excess is too large for one entry, each new message evicts two: one for itself and one more.
        while self.head.length() >= most && (gone < 2 || !self.is_over_budget()) {
            gone += 1;
            let full = Rejection::Full(self.head.length(), most);
            if self.config.overflow == Overflow::Reject || self.config.kind == Kind::Barrier {
                return Err(full.into());
            }
            let view = self.txn.view();
            let first_of = |order| view.forward_from_prefix(self.keys.order(self.head.front, order)).next();
            let Some(position) =
                (0..=9).rev().find_map(first_of).and_then(|(key, _)| ReadyPosition::from_key(key))
            else {
                // All messages are in flight, delayed or blocked.
                return Err(full.into());
            };
            let record = self.record(position.id).expect("a ready message must have a body");
            let body: MessageBody<'_> = decoded(&record.value);
            let key = self.keys.ready(position);
            let history: DeliveryHistory =
                self.txn.get(&key).map(|record| decoded(&record.value)).unwrap_or_default();
            self.remove_state(position.id, &body, true);
            self.move_to_dead_letters(position.id, &record, &history, "overflow");
            self.advance_group_of(&body);
        }
        Ok(())
    }
}
