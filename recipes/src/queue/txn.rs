//! [`QueueTxn`], which gives one log entry mutable access to one queue and moves messages between states.

use std::sync::Arc;

use coracle_store::{Cause, ContentType, Key, Millis, Record, Timestamp, Trace, Txn, Value};

use super::barrier::ItemOutcome;
use super::keys::{MessageId, QueueKeys, ReadyPosition};
use super::state::{Delayed, DeliveryHistory, InFlightMessage, ItemArrival, MessageBody, QueueHead};
use super::{
    Config, DeadLetterOrigin, Header, Kind, SendingSchedule, TopicSource, decoded, encoded, groups, read,
    timers,
};
use crate::EventCause;
use crate::event_detail::explain;
use crate::shared::timer;
use crate::topic::forwarding;

/// A queue that the current entry is modifying. The counts are only written by [`QueueTxn::finish`] or
/// [`QueueTxn::save`].
pub(super) struct QueueTxn<'t, 'a> {
    pub txn: &'t mut Txn<'a>,
    pub keys: QueueKeys,
    pub config: Config,
    pub head: QueueHead,
    pub before: QueueHead,
    /// How many of the messages that were dropped meanwhile are no loss, because they had been broadcast.
    pub ended_broadcast_items: u64,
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
    pub dedup_id: Option<&'d str>,
    pub schedule: Option<SendingSchedule<'d>>,
    pub source: Option<TopicSource>,
    pub trace: Option<Trace>,
    pub redriven_from: Option<(Box<str>, MessageId)>,
    /// Whether an item of a barrier queue was sent for one generation.
    pub names_generation: bool,
}

impl<'d> NewMessage<'d> {
    /// Creates a message without any options.
    pub fn plain(value: &'d [u8], content_type: ContentType, headers: Vec<Header>) -> Self {
        Self {
            value,
            content_type,
            priority: 0,
            group: None,
            expires: None,
            headers,
            death: None,
            dedup_id: None,
            schedule: None,
            source: None,
            trace: None,
            redriven_from: None,
            names_generation: false,
        }
    }

    /// Creates a message with the content of a stored one, for another queue or generation.
    pub fn copy_of(body: MessageBody<'d>, record: &Record) -> Self {
        let content = Self::plain(body.value, record.content_type.clone(), body.headers);
        Self { source: body.source, trace: body.trace, ..content }
    }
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
        Self { txn, keys, config, before: head.clone(), head, ended_broadcast_items: 0 }
    }

    /// Returns whether this entry has used its cost budget, so that remaining work must go to the next entry.
    pub fn is_over_budget(&self) -> bool {
        timer::is_over_budget(self.txn)
    }

    /// Schedules a separate entry, 1 ms from now, that continues the work.
    pub fn schedule_continuation(&mut self) {
        timers::set_continuation(self.txn, &self.keys, self.txn.now().after(Millis(1)));
    }

    /// Assigns ready messages to waiting receivers and writes the counts. Those of an idle, unconfigured queue are
    /// deleted.
    pub fn finish(mut self) {
        if self.config.kind == Kind::Barrier {
            self.release_if_ready();
        }
        self.advance_suspects();
        self.assign();
        self.save();
    }

    /// Writes the counts without assigning messages.
    pub fn save(mut self) {
        let empty = self.head.length() == 0;
        if empty && let Some(at) = self.head.retention.take() {
            timers::clear_retention(self.txn, &self.keys, at);
        }
        self.head.turns.take_if(|_| empty);
        self.update_rate_timer();
        self.record_dropped(self.before.dropped);
        self.restart_ttl();
        self.wake_forwarding();

        let remains = || {
            self.config.kind == Kind::Barrier
                || self.head.generation > self.txn.revision().0
                || self.head.incarnations_to_clean.is_some()
                || self.keeps_dropped_count()
                || (self.head.configured && self.txn.level().queue_totals())
        };
        if self.head.is_idle() && !remains() {
            self.txn.delete(&self.keys.head(), Cause::Command);
            return;
        }

        self.start_totals();
        if self.head != self.before {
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
        forwarding::on_queue_changed(self.txn, &self.keys.name());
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
        (id, self.write_body_as(id, draft, item))
    }

    /// Like [`Self::write_body`], for a message that returns under its former ID.
    pub fn write_body_as<'d>(
        &mut self,
        id: MessageId,
        draft: NewMessage<'d>,
        item: Option<ItemArrival<'d>>,
    ) -> MessageBody<'d> {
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
            dedup_id: draft.dedup_id,
            schedule: draft.schedule.map(|it| it.name),
            max_deliveries: draft.schedule.and_then(|it| it.max_attempts),
            source: draft.source,
            trace: draft.trace,
            redriven_from: draft.redriven_from,
        };

        if let Some(at) = body.expires {
            timers::set_expiry(self.txn, &self.keys, id, at);
        }
        self.txn.put(self.keys.body(id), encoded(&body), draft.content_type, None);
        self.count_message(&body, |totals| &mut totals.sent);

        if self.head.retention.is_none()
            && let Some(at) = self.retention_end(body.sent)
        {
            self.set_retention_timer(at);
        }
        body
    }

    /// Returns when the queue's retention drops a message that was sent at this time.
    pub fn retention_end(&self, sent: Timestamp) -> Option<Timestamp> {
        Some(sent.after(self.config.retention_limit(self.txn.level())?))
    }

    /// Returns when a message is dropped, by the retention or by a TTL that `expires`.
    pub fn end_of_life(&self, sent: Timestamp, expires: Option<Timestamp>) -> Option<Timestamp> {
        expires.into_iter().chain(self.retention_end(sent)).min()
    }

    /// Stores the changed place of an item that has not been released. `record` is its present body.
    pub fn rewrite_body(&mut self, id: MessageId, body: &MessageBody<'_>, record: &Record) {
        self.txn.put(self.keys.body(id), encoded(body), record.content_type.clone(), None);
    }

    /// Sets the timer that next checks the age of the oldest message.
    pub fn set_retention_timer(&mut self, at: Timestamp) {
        if let Some(before) = self.head.retention.replace(at) {
            timers::clear_retention(self.txn, &self.keys, before);
        }
        timers::set_retention(self.txn, &self.keys, at);
    }

    /// Returns the position of a ready or blocked message, without a turn.
    pub fn ready_position(id: MessageId, body: &MessageBody<'_>) -> ReadyPosition {
        match &body.item {
            None => ReadyPosition { slot: 0, order: 9 - body.priority.min(9), id },
            Some(arrival) => ReadyPosition { slot: arrival.slot, order: arrival.role.order(), id },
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
        if delayed.until <= self.txn.now() {
            self.end_delay_now(id, delayed);
        }
    }

    /// Ends a delay whose timer has fired or was cleared.
    pub fn end_delay_now(&mut self, id: MessageId, delayed: Delayed) {
        let Some(record) = self.record(id) else { return };

        self.delete(&self.keys.delayed(id));
        self.head.delayed -= 1;

        let body: MessageBody<'_> = decoded(&record.value);
        let dies = delayed
            .dead_letter_reason
            .filter(|_| read::dead_letter(&self.config, &self.keys.name()).is_some());
        if let Some(why) = dies {
            self.move_to_dead_letters(id, &record, &delayed.history, &why);
            self.leave_group(id, &body);
        } else if delayed.retry {
            self.requeue(id, &body, &delayed.history);
        } else {
            self.make_ready(id, &body, &delayed.history);
        }
    }

    /// Removes a message in any state. Returns whether it existed. `end` is what its generation counts, and `cause` is
    /// what its event reports.
    pub fn remove(&mut self, id: MessageId, end: ItemOutcome, cause: EventCause) -> bool {
        let Some(record) = self.record(id) else { return false };
        let body: MessageBody<'_> = decoded(&record.value);
        if self.remove_state(id, &body, end != ItemOutcome::Acked) {
            self.leave_group(id, &body);
        }
        self.delete_message(id, &body, end, cause);
        true
    }

    /// Acknowledges a delivery and deletes its message. Returns whether the message existed.
    pub fn settle(&mut self, in_flight: &InFlightMessage) -> bool {
        self.end_delivery(in_flight, false);
        let id = in_flight.position.id;
        let key = self.keys.body(id);
        let Some(record) = self.txn.take(&key, Cause::Command) else { return false };
        explain(self.txn, &key, EventCause::Acked, "");
        let body: MessageBody<'_> = decoded(&record.value);
        self.leave_group(id, &body);
        self.on_body_deleted(id, &body, EventCause::Acked);
        self.end_item(&body, ItemOutcome::Acked);
        true
    }

    /// Deletes a message's state key. Returns whether it was ready or active. `taken` is true if a delivery is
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

        let position = groups::position_if_ready(self.txn.view(), &self.keys, id, body);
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
    pub fn delete_message(
        &mut self,
        id: MessageId,
        body: &MessageBody<'_>,
        end: ItemOutcome,
        cause: EventCause,
    ) {
        self.delete_body(id, body, cause, "");
        self.end_item(body, end);
    }

    /// Updates the generation of a deleted message, if it has one.
    pub fn end_item(&mut self, body: &MessageBody<'_>, end: ItemOutcome) {
        if let Some(arrival) = &body.item {
            self.on_item_ended(arrival, end);
        }
    }

    /// Deletes a message's body. Its `removed` event reports `cause` and `reason`.
    pub fn delete_body(&mut self, id: MessageId, body: &MessageBody<'_>, cause: EventCause, reason: &str) {
        self.on_body_deleted(id, body, cause);
        let key = self.keys.body(id);
        self.delete(&key);
        explain(self.txn, &key, cause, reason);
    }

    fn on_body_deleted(&mut self, id: MessageId, body: &MessageBody<'_>, cause: EventCause) {
        if cause == EventCause::Acked {
            self.count_message(body, |totals| &mut totals.acked);
        }
        self.unindex_dedup_id(id, body);
        self.record_run_end(id, body, cause);
        if let Some(at) = body.expires {
            timers::clear_expiry(self.txn, &self.keys, id, at);
        }
        self.head.bytes = self.head.bytes.saturating_sub(body.value.len() as u64);
    }

    /// Adds a dead letter or a redriven message without checking any limit. Its `sent` event reports `cause` and
    /// `reason`.
    pub fn add_unchecked(
        &mut self,
        draft: NewMessage<'_>,
        item: Option<&str>,
        cause: EventCause,
        reason: &str,
    ) {
        let id = if self.config.kind == Kind::Barrier {
            let dedup_id = draft.dedup_id;
            // An item without a session cannot be rejected.
            let Ok(sent) = self.add_item(draft, item, None) else { return };
            if let Some(dedup_id) = dedup_id {
                self.index_dedup_id(dedup_id, sent.id);
            }
            sent.id
        } else {
            let (id, body) = self.write_body(draft, None);
            self.record_dedup_id_as_delivered(id, &body);
            self.make_ready(id, &body, &DeliveryHistory::default());
            id
        };
        explain(self.txn, &self.keys.body(id), cause, reason);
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
