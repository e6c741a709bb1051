//! [`QueueTxn`], which gives one log entry mutable access to one queue and moves messages between states.

use std::sync::Arc;

use coracle_store::{
    Cause, ContentType, InjectedBug, Key, Millis, Record, Rejection as StoreRejection, Timestamp, Txn, Value,
};

use super::barrier::{ItemOutcome, SweepReason};
use super::keys::{MessageId, QueueKeys, ReadyPosition};
use super::state::{
    BarrierMessageRole, Delayed, DeliveryHistory, GroupHead, InFlightMessage, ItemArrival, MessageBody,
    QueueHead,
};
use super::{Config, DeadLetterOrigin, Header, Kind, Overflow, Rejection, decoded, encoded, read, timers};
use crate::shared::timer;

/// A queue that the current entry is modifying. The counts are only written by [`QueueTxn::finish`] or
/// [`QueueTxn::save`].
pub(super) struct QueueTxn<'t, 'a> {
    pub txn: &'t mut Txn<'a>,
    pub keys: QueueKeys,
    pub config: Config,
    pub head: QueueHead,
    before: QueueHead,
}

/// A message to add.
pub(super) struct NewMessage<'d> {
    pub value: &'d [u8],
    pub content_type: ContentType,
    pub priority: u8,
    pub group: Option<&'d str>,
    pub expires: Option<Timestamp>,
    pub headers: Vec<Header>,
    pub death: Option<DeadLetterOrigin>,
}

impl<'t, 'a> QueueTxn<'t, 'a> {
    pub fn open(txn: &'t mut Txn<'a>, name: &str) -> Self {
        let mut keys = QueueKeys::new(name);
        let head: Option<QueueHead> = txn.get(&keys.head()).map(|record| decoded(&record.value));
        keys.incarnation = head.as_ref().and_then(|head| head.incarnation);
        let plain = head.as_ref().is_some_and(|head| !head.configured);
        let known = if plain { None } else { read::configured(txn.view(), &keys) };
        let head = QueueHead { configured: known.is_some(), ..head.unwrap_or_default() };
        let config = known.unwrap_or_else(|| read::default_config(name));
        Self { txn, keys, config, before: head.clone(), head }
    }

    /// Returns whether this entry has used its cost budget, so that remaining work must go to the next entry.
    pub fn is_over_budget(&self) -> bool {
        timer::is_over_budget(self.txn)
    }

    /// Schedules a separate entry, 1 ms from now, that continues the work.
    pub fn schedule_continuation(&mut self) {
        timers::set_continuation(self.txn, &self.keys, self.txn.now().after(Millis(1)));
    }

    /// Assigns ready messages to waiting receivers and writes the counts. An idle queue's counts are deleted.
    pub fn finish(mut self) {
        if self.config.kind == Kind::Barrier {
            self.release_if_ready();
        }
        self.assign();
        self.save();
    }

    /// Writes the counts without assigning messages.
    pub fn save(mut self) {
        let empty = self.head.length() == 0;
        if empty && let Some(at) = self.head.retention.take() {
            timers::clear_retention(self.txn, &self.keys, at);
        }
        let remains = self.config.kind == Kind::Barrier
            || self.head.incarnations_to_clean.is_some()
            || self.keeps_dropped_count();
        if self.head.is_idle() && !remains {
            self.txn.delete(&self.keys.head(), Cause::Command);
        } else if self.head != self.before {
            self.txn.put(self.keys.head(), encoded(&self.head), ContentType::Binary, None);
        }
    }

    /// Writes the configuration, or deletes it if `is_there` is false, which restores the defaults.
    pub fn save_config(&mut self, is_there: bool) {
        let key = self.keys.config();
        if is_there {
            self.put(key, encoded(&self.config));
        } else {
            self.delete(&key);
        }
        self.head.configured = is_there;
    }

    pub fn put(&mut self, key: Key, value: Value) {
        self.txn.put(key, value, ContentType::Binary, None);
    }

    pub fn delete(&mut self, key: &Key) -> bool {
        self.txn.delete(key, Cause::Command)
    }

    pub fn record(&self, id: MessageId) -> Option<Arc<Record>> {
        self.txn.get(&self.keys.body(id)).cloned()
    }

    /// Allocates a message ID and writes the body. The message has no state key yet.
    pub fn write_body<'d>(
        &mut self,
        draft: NewMessage<'d>,
        item: Option<ItemArrival<'d>>,
    ) -> (MessageId, MessageBody<'d>) {
        // The number is unique within the entry across all queues, so a receipt can never match another message.
        let id = MessageId { revision: self.txn.revision(), number: self.txn.next_sequence() };
        self.head.bytes += draft.value.len() as u64;
        let body = MessageBody {
            sent: self.txn.now(),
            priority: draft.priority,
            group: draft.group,
            expires: draft.expires,
            headers: draft.headers,
            value: draft.value,
            death: draft.death,
            item,
        };
        if let Some(at) = body.expires {
            timers::set_expiry(self.txn, &self.keys, id, at);
        }
        self.txn.put(self.keys.body(id), encoded(&body), draft.content_type, None);
        if self.head.retention.is_none() {
            self.set_retention_timer(self.txn.now().after(self.config.retention));
        }
        (id, body)
    }

    /// Sets the timer that next checks the age of the oldest message.
    pub fn set_retention_timer(&mut self, at: Timestamp) {
        if let Some(before) = self.head.retention.replace(at) {
            timers::clear_retention(self.txn, &self.keys, before);
        }
        timers::set_retention(self.txn, &self.keys, at);
    }

    /// Returns the position that a message has when it is ready.
    pub fn ready_position(id: MessageId, body: &MessageBody<'_>) -> ReadyPosition {
        match &body.item {
            None => ReadyPosition { slot: 0, order: 9 - body.priority.min(9), id },
            Some(arrival) => ReadyPosition { slot: arrival.slot, order: arrival.role.order(), id },
        }
    }

    /// Makes a message ready, or blocks it behind the head of its group.
    pub fn make_ready(&mut self, id: MessageId, body: &MessageBody<'_>, history: &DeliveryHistory) {
        let position = Self::ready_position(id, body);
        let Some(group) = body.group else { return self.put_ready(position, history) };
        match self.group_head(group) {
            None => {
                self.set_group_head(group, Some(position));
                self.put_ready(position, history);
            }
            // The message sorts before the group's current head, and replaces it.
            Some(GroupHead { ready: Some(other) }) if position < other => {
                let key = self.keys.ready(other);
                let behind = self.txn.get(&key).map(|record| decoded::<DeliveryHistory>(&record.value));
                self.delete(&key);
                self.head.ready -= 1;
                self.block(group, other, &behind.unwrap_or_default());
                self.set_group_head(group, Some(position));
                self.put_ready(position, history);
            }
            Some(_) => self.block(group, position, history),
        }
    }

    /// Delays a message until `until`.
    pub fn delay(&mut self, id: MessageId, history: DeliveryHistory, until: Timestamp, retry: bool) {
        timers::set_delay(self.txn, &self.keys, id, until);
        self.put(self.keys.delayed(id), encoded(Delayed { history, until, retry, dead_letter_reason: None }));
        self.head.delayed += 1;
    }

    /// Schedules a message to be dead-lettered by a later entry, because this one has used its budget.
    pub fn defer_dead_letter(&mut self, id: MessageId, history: DeliveryHistory, why: &str) {
        let until = self.txn.now().after(Millis(1));
        timers::set_delay(self.txn, &self.keys, id, until);
        let dies = Some(why.into());
        self.put(
            self.keys.delayed(id),
            encoded(Delayed { history, until, retry: true, dead_letter_reason: dies }),
        );
        self.head.delayed += 1;
    }

    /// Ends a message's delay if it is due.
    pub fn end_delay(&mut self, id: MessageId) {
        let key = self.keys.delayed(id);
        let Some(delayed) = self.txn.get(&key).map(|record| decoded::<Delayed>(&record.value)) else {
            return;
        };
        if delayed.until > self.txn.now() {
            return;
        }
        let Some(record) = self.record(id) else { return };
        self.delete(&key);
        self.head.delayed -= 1;
        let body: MessageBody<'_> = decoded(&record.value);
        let dies = delayed
            .dead_letter_reason
            .filter(|_| read::dead_letter(&self.config, &self.keys.name()).is_some());
        if let Some(why) = dies {
            self.move_to_dead_letters(id, &record, &delayed.history, &why);
            self.advance_group_of(&body);
        } else if delayed.retry {
            self.requeue(id, &body, &delayed.history);
        } else {
            self.make_ready(id, &body, &delayed.history);
        }
    }

    /// Requeues a message at its old position, ahead of the later messages of its group.
    pub fn requeue(&mut self, id: MessageId, body: &MessageBody<'_>, history: &DeliveryHistory) {
        let Some(group) = body.group else { return self.make_ready(id, body, history) };
        if InjectedBug::GroupOvertakes.is_on()
            && self.txn.view().forward_from_prefix(self.keys.blocked_of(group)).next().is_some()
        {
            self.advance_group(group);
            return self.block(group, Self::ready_position(id, body), history);
        }
        self.block(group, Self::ready_position(id, body), history);
        self.advance_group(group);
    }

    fn put_ready(&mut self, position: ReadyPosition, history: &DeliveryHistory) {
        self.put(self.keys.ready(position), encoded(history));
        *self.counter_for(position) += 1;
    }

    fn block(&mut self, group: &str, position: ReadyPosition, history: &DeliveryHistory) {
        self.put(self.keys.blocked(group, position), encoded(history));
        self.head.blocked += 1;
    }

    fn group_head(&self, group: &str) -> Option<GroupHead> {
        self.txn.get(&self.keys.group_head(group)).map(|record| decoded(&record.value))
    }

    pub fn set_group_head(&mut self, group: &str, ready: Option<ReadyPosition>) {
        self.put(self.keys.group_head(group), encoded(GroupHead { ready }));
    }

    /// Makes the next message of a group ready, after the group's head was removed.
    pub fn advance_group(&mut self, group: &str) {
        let first = self.txn.view().forward_from_prefix(self.keys.blocked_of(group)).next();
        let Some((key, record)) = first.map(|(key, record)| (key.clone(), record.clone())) else {
            self.delete(&self.keys.group_head(group));
            return;
        };
        let position = ReadyPosition::from_key(&key).expect("a blocked key ends with a position");
        self.delete(&key);
        self.head.blocked -= 1;
        self.set_group_head(group, Some(position));
        self.put_ready(position, &decoded(&record.value));
    }

    /// Advances the group of this message, if it has one, after the group's head was removed.
    pub fn advance_group_of(&mut self, body: &MessageBody<'_>) {
        if let Some(group) = body.group {
            self.advance_group(group);
        }
    }

    /// Removes a message in any state. Returns whether it existed.
    pub fn remove(&mut self, id: MessageId, end: ItemOutcome) -> bool {
        let Some(record) = self.record(id) else { return false };
        let body: MessageBody<'_> = decoded(&record.value);
        if self.remove_state(id, &body, end != ItemOutcome::Acked) {
            self.advance_group_of(&body);
        }
        self.delete_message(id, &body, end);
        true
    }

    /// Acknowledges a delivery and deletes its message. Returns whether the message existed.
    pub fn settle(&mut self, in_flight: &InFlightMessage) -> bool {
        self.end_delivery(in_flight, false);
        let id = in_flight.position.id;
        let Some(record) = self.txn.take(&self.keys.body(id), Cause::Command) else { return false };
        let body: MessageBody<'_> = decoded(&record.value);
        self.advance_group_of(&body);
        self.on_body_deleted(id, &body);
        if let Some(arrival) = &body.item {
            self.on_item_ended(arrival, ItemOutcome::Acked);
        }
        true
    }

    /// Deletes a message's state key. Returns whether it was the head of its group. `taken` is true if a delivery is
    /// being revoked from its consumer.
    pub fn remove_state(&mut self, id: MessageId, body: &MessageBody<'_>, taken: bool) -> bool {
        if let Some(in_flight) = self.in_flight(id) {
            self.end_delivery(&in_flight, taken);
            return true;
        }
        let delayed = self.keys.delayed(id);
        if let Some(waits) = self.txn.get(&delayed).map(|record| decoded::<Delayed>(&record.value)) {
            timers::clear_delay(self.txn, &self.keys, id, waits.until);
            self.delete(&delayed);
            self.head.delayed -= 1;
            return waits.retry;
        }
        let position = Self::ready_position(id, body);
        if self.delete(&self.keys.ready(position)) {
            *self.counter_for(position) -= 1;
            return true;
        }
        if let Some(group) = body.group
            && self.delete(&self.keys.blocked(group, position))
        {
            self.head.blocked -= 1;
        }
        false
    }

    /// Deletes a message whose state key has already been removed.
    pub fn delete_message(&mut self, id: MessageId, body: &MessageBody<'_>, end: ItemOutcome) {
        self.delete_body(id, body);
        if let Some(arrival) = &body.item {
            self.on_item_ended(arrival, end);
        }
    }

    fn delete_body(&mut self, id: MessageId, body: &MessageBody<'_>) {
        self.on_body_deleted(id, body);
        self.delete(&self.keys.body(id));
    }

    fn on_body_deleted(&mut self, id: MessageId, body: &MessageBody<'_>) {
        if let Some(at) = body.expires {
            timers::clear_expiry(self.txn, &self.keys, id, at);
        }
        self.head.bytes = self.head.bytes.saturating_sub(body.value.len() as u64);
    }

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
            self.delete_body(id, &body);
            return self.on_batch_ended(number, SweepReason::Dead(reason));
        }
        self.delete_message(id, &body, ItemOutcome::Dead);
        let Some(dead) = read::dead_letter(&self.config, &self.keys.name()) else {
            return self.count_dropped();
        };
        let mut origin = DeadLetterOrigin {
            queue: self.keys.name().into(),
            id,
            deliveries: history.deliveries,
            reason,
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
        queue_txn.add_unchecked(draft, None);
        queue_txn.finish();
    }

    /// Adds a ready message without checking any limit. Used for dead letters and redriven messages.
    pub fn add_unchecked(&mut self, draft: NewMessage<'_>, item: Option<&str>) {
        if self.config.kind == Kind::Barrier {
            // An item without a session cannot be rejected.
            let _ = self.add_item(draft, item, None);
            return;
        }
        let (id, body) = self.write_body(draft, None);
        self.make_ready(id, &body, &DeliveryHistory::default());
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

impl super::BarrierMessageRole {
    /// Returns the role's sort order within a generation.
    pub(super) fn order(self) -> u8 {
        match self {
            Self::Batch => 0,
            Self::Item => 1,
            Self::Finalizer => 2,
        }
    }
}
