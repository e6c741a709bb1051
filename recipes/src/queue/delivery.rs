//! Delivers messages to consumers, and handles deliveries that fail.

use std::sync::Arc;

use coracle_store::limits::HOLDS;
use coracle_store::{Cause, ContentType, Key, Millis, Record, SessionId, Value};

use super::barrier::rerun::first_unordered_slot;
use super::barrier::{BarrierQueueConfig, DeliveryMode, ItemOutcome};
use super::keys::{MessageId, ReadyPosition, Ticket};
use super::state::{
    BarrierMessageRole, DeliveryHistory, InFlightMessage, MessageBody, QueueReceiveOptions, ReceiverRecord,
};
use super::txn::QueueTxn;
use super::{Backoff, Delivery, MAX_RECEIVE_BYTES, decoded, encoded, flow, groups, read, timers};
use crate::EventCause;
use crate::event_detail::explain;
use crate::shared::jitter::jitter;
use crate::shared::suspects::is_suspect;

/// How a delivery failed.
#[derive(Default)]
pub(super) struct DeliveryFailure<'f> {
    pub counted: bool,
    pub delay: Option<Millis>,
    pub fatal: bool,
    pub reason: Option<&'f str>,
    /// Whether the delivery was ended by something other than its consumer.
    pub revoked: bool,
    /// What the message's `ready` or `delayed` event reports, together with `reason`.
    pub cause: Option<EventCause>,
}

impl DeliveryFailure<'_> {
    /// Returns whether the consumer disappeared without settling the delivery.
    fn is_abandoned(&self) -> bool {
        matches!(self.cause, Some(EventCause::TimedOut | EventCause::SessionExpired))
    }
}

impl QueueTxn<'_, '_> {
    /// Returns the first message that can be delivered.
    pub fn next_ready(&self) -> Option<(ReadyPosition, DeliveryHistory)> {
        if flow::throttle(&self.config, &self.head, self.txn.now()).is_some() {
            return None;
        }
        let found = match &self.config.barrier {
            None => self.next_in_turn(),
            Some(barrier) => self.next_ready_of_barrier(barrier),
        };
        let (key, record) = found?;
        Some((ReadyPosition::from_key(key)?, decoded(&record.value)))
    }

    /// Returns the first message of a barrier queue that can be delivered to a receiver.
    fn next_ready_of_barrier(&self, barrier: &BarrierQueueConfig) -> Option<(&Key, &Arc<Record>)> {
        let view = self.txn.view();
        let slot = self.head.front;
        let first = |part: Key| view.forward_from_prefix(part).next();
        let of = |role: BarrierMessageRole| first(self.keys.order(slot, role.order()));
        let aside = || {
            let start = self.keys.slot(first_unordered_slot(barrier.delivery));
            view.span(&start, Key::after_prefix(self.keys.all_ready().as_bytes()).as_ref()).next()
        };

        match barrier.delivery {
            DeliveryMode::Work if barrier.strict && self.head.in_flight + self.head.delayed > 0 => None,
            _ if slot == self.head.filling => aside(),
            DeliveryMode::Work => aside().or_else(|| first(self.keys.slot(slot))),
            DeliveryMode::Batch => aside()
                .or_else(|| of(BarrierMessageRole::Batch))
                .or_else(|| of(BarrierMessageRole::Finalizer)),
            DeliveryMode::Own | DeliveryMode::Broadcast => of(BarrierMessageRole::Finalizer).or_else(aside),
        }
    }

    /// Delivers up to `terms.max` messages. The session must be alive.
    pub fn deliver(
        &mut self,
        terms: QueueReceiveOptions,
        session: Option<SessionId>,
        owner: Option<&str>,
    ) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        let bound = if terms.bound { session } else { None };
        let mut room = match bound {
            Some(id) => HOLDS.saturating_sub(self.txn.view().attached(id).take(HOLDS).count()),
            None => usize::MAX,
        };

        while deliveries.len() < terms.max as usize && bytes < MAX_RECEIVE_BYTES && room > 0 {
            let departs = |queue_txn: &mut Self, in_flight, record: &Record, body: MessageBody<'_>| {
                queue_txn.start_delivery(in_flight, terms, &record.content_type, body)
            };
            let Some(delivery) = self.with_next_message(bound, None, owner, departs) else { break };
            room -= 1;
            bytes += delivery.value.len();
            deliveries.push(delivery);
        }

        deliveries
    }

    /// Assigns messages to a waiting receiver, which must then collect them. The whole assignment uses only one key
    /// that is attached to the session.
    pub fn assign_messages(&mut self, waiter: &ReceiverRecord, ticket: Ticket) -> Vec<MessageId> {
        let terms = waiter.terms;
        let owner = waiter.owner.as_deref();
        let mut messages = Vec::new();
        let mut bytes = 0;
        let bound = terms.bound.then_some(waiter.session);
        while messages.len() < terms.max as usize && bytes < MAX_RECEIVE_BYTES {
            let packs =
                |queue_txn: &mut Self, in_flight: InFlightMessage, _: &Record, body: MessageBody<'_>| {
                    queue_txn.write_in_flight(&in_flight);
                    (in_flight.position.id, body.value.len())
                };
            let Some((id, length)) = self.with_next_message(bound, Some(ticket), owner, packs) else { break };
            bytes += length;
            messages.push(id);
        }
        messages
    }

    /// Takes the next ready message and passes it to `then`. Expired messages ahead of it are dropped, and
    /// incomplete batches are dead-lettered.
    fn with_next_message<T>(
        &mut self,
        session: Option<SessionId>,
        ticket: Option<Ticket>,
        owner: Option<&str>,
        then: impl FnOnce(&mut Self, InFlightMessage, &Record, MessageBody<'_>) -> T,
    ) -> Option<T> {
        loop {
            let (position, mut history) = self.next_ready()?;
            let record = self.record(position.id).expect("a ready message must have a body");
            let body: MessageBody<'_> = decoded(&record.value);

            let is_expired = body.expiry(&history).is_some_and(|at| at <= self.txn.now());
            if is_expired || self.is_incomplete_batch(&body) {
                if self.is_over_budget() {
                    self.schedule_continuation();
                    return None;
                }
                if is_expired {
                    self.drop_counted(position.id, EventCause::Expired);
                } else {
                    self.dead_letter_waiting(position.id, "incomplete_batch");
                }
                continue;
            }

            if !self.activate_message(position, &body) {
                if self.is_over_budget() {
                    self.schedule_continuation();
                    return None;
                }
                continue;
            }

            self.release_legacy_dedup_id(position.id, &body);
            self.take_token();
            history.deliveries = history.deliveries.saturating_add(1);
            let delivery = self.txn.revision();
            let since = self.txn.now();
            self.head.in_flight += 1;
            let owner = self.owner_within_quota(owner);
            let in_flight =
                InFlightMessage { history, delivery, since, until: None, session, ticket, position, owner };
            return Some(then(self, in_flight, &record, body));
        }
    }

    /// Hands a message to its consumer. This starts the visibility timeout, or deletes the message if at most once.
    pub fn start_delivery(
        &mut self,
        mut in_flight: InFlightMessage,
        terms: QueueReceiveOptions,
        content_type: &ContentType,
        body: MessageBody<'_>,
    ) -> Delivery {
        in_flight.ticket = None;
        in_flight.since = self.txn.now();
        let id = in_flight.position.id;
        self.record_attempt_start(&body, &in_flight);

        if terms.at_most_once {
            self.write_in_flight(&in_flight);
            // Build the delivery before the message and its generation are deleted.
            let delivery = Delivery { since: None, ..self.delivery(&in_flight, content_type, body) };
            self.remove(id, ItemOutcome::Acked, EventCause::Acked);
            return delivery;
        }

        let visibility = terms.visibility.or(in_flight.session.is_none().then_some(self.config.visibility));
        in_flight.until = visibility.map(|span| self.txn.now().after(span));
        if let Some(until) = in_flight.until {
            timers::set_visibility(self.txn, &self.keys, id, until);
        }
        self.write_in_flight(&in_flight);
        self.delivery(&in_flight, content_type, body)
    }

    /// Writes an in-flight record. Until it is collected, it depends on its assignment and is not attached to the
    /// session.
    pub fn write_in_flight(&mut self, in_flight: &InFlightMessage) {
        let session = in_flight.session.filter(|_| in_flight.ticket.is_none());
        self.txn.put(
            self.keys.in_flight(in_flight.position.id),
            encoded(in_flight),
            ContentType::Binary,
            session,
        );
    }

    pub fn in_flight(&self, id: MessageId) -> Option<InFlightMessage> {
        self.txn.get(&self.keys.in_flight(id)).map(|record| decoded(&record.value))
    }

    /// Ends a delivery without deciding what happens to the message. `taken` is true if its consumer did not end it.
    pub fn end_delivery(&mut self, in_flight: &InFlightMessage, taken: bool) {
        if let Some(until) = in_flight.until {
            timers::clear_visibility(self.txn, &self.keys, in_flight.position.id, until);
        }
        // If the session has ended, the store has already deleted the key.
        let cause = if taken { Cause::Broken } else { Cause::Command };
        self.txn.delete(&self.keys.in_flight(in_flight.position.id), cause);
        self.head.in_flight -= 1;
    }

    /// Ends a failed delivery. The message is requeued at its old position, delayed, dead-lettered, or dropped if
    /// expired.
    pub fn fail_delivery(&mut self, in_flight: InFlightMessage, failure: &DeliveryFailure<'_>) {
        self.end_delivery(&in_flight, failure.revoked);
        let id = in_flight.position.id;
        let mut history = in_flight.history;
        let Some(record) = self.record(id) else { return };
        let body: MessageBody<'_> = decoded(&record.value);

        if failure.counted || failure.fatal {
            self.count(|totals| &mut totals.failed);
        }
        if !failure.counted {
            history.deliveries = history.deliveries.saturating_sub(1);
        }
        if let Some(reason) = failure.reason.filter(|reason| !reason.is_empty()) {
            history.reason = Some(reason.into());
        }
        // No worker has seen a message that was only assigned.
        if in_flight.ticket.is_none() {
            self.record_attempt_end(id, &body, &mut history, failure);
        }
        if in_flight.ticket.is_none() || !self.is_indexed(id, &body) {
            self.record_dedup_id_as_delivered(id, &body);
        }

        let most = body.max_deliveries.unwrap_or(self.config.max_deliveries);
        // A dead-letter queue normally has no dead-letter queue of its own.
        let mortal = read::dead_letter(&self.config, &self.keys.name()).is_some();
        if body.expiry(&history).is_some_and(|at| at <= self.txn.now()) {
            self.delete_message(id, &body, ItemOutcome::Dropped, EventCause::Expired);
            self.count_dropped();
            self.leave_group(id, &body);
        } else if mortal && let Some(why) = self.reason_to_give_up(id, &body, &history, failure, most) {
            if self.is_over_budget() {
                self.explain_failure(&self.keys.delayed(id), failure);
                return self.defer_dead_letter(id, history, why);
            }
            self.move_to_dead_letters(id, &record, &history, why);
            self.leave_group(id, &body);
        } else {
            if history.deliveries == 0 {
                self.restore_legacy_dedup_id(id, &body);
            }
            let mut delay = self.retry_delay(id, &history, failure);
            if mortal
                && failure.is_abandoned()
                && is_suspect(self.txn, history.deliveries.into(), most.into())
            {
                delay = self.add_suspect(id, &body, delay);
            }
            self.retry(id, &body, history, failure, delay);
        }
    }

    /// Returns why a failed message gets no further delivery, if that is so.
    fn reason_to_give_up(
        &self,
        id: MessageId,
        body: &MessageBody<'_>,
        history: &DeliveryHistory,
        failure: &DeliveryFailure<'_>,
        max_deliveries: u32,
    ) -> Option<&'static str> {
        if failure.fatal {
            return Some("fatal");
        }
        if failure.counted && max_deliveries > 0 && history.deliveries >= max_deliveries {
            return Some("max_deliveries");
        }

        // A run that misses its starting deadline is recorded by its schedule.
        let expires = body.expires.filter(|_| body.schedule.is_none());
        let delay = self.retry_delay(id, history, failure);
        let is_too_late = delay.0 > 0
            && self.end_of_life(body.sent, expires).is_some_and(|end| end <= self.txn.now().after(delay));
        (is_too_late && self.txn.level().dead_letters_late_retries()).then_some(crate::DELAYED_PAST_EXPIRY)
    }

    /// Returns the delay that the consumer has requested, or else the queue's backoff.
    fn retry_delay(&self, id: MessageId, history: &DeliveryHistory, failure: &DeliveryFailure<'_>) -> Millis {
        match (failure.delay, self.config.retry.filter(|_| failure.counted)) {
            (Some(delay), _) => delay,
            (None, Some(backoff)) if self.txn.level().jitters_backoff() => {
                backoff.jittered(id, history.deliveries)
            }
            (None, Some(backoff)) => backoff.after(history.deliveries),
            (None, None) => Millis(0),
        }
    }

    /// Makes a failed message ready again, at once or after `delay`.
    fn retry(
        &mut self,
        id: MessageId,
        body: &MessageBody<'_>,
        history: DeliveryHistory,
        failure: &DeliveryFailure<'_>,
        delay: Millis,
    ) {
        if delay.0 > 0 {
            let stays_active = self.stays_active(body);
            self.delay(id, history, self.txn.now().after(delay), stays_active);
            if !stays_active {
                self.leave_group(id, body);
            }
            self.explain_failure(&self.keys.delayed(id), failure);
        } else {
            self.requeue(id, body, &history);
            let position = groups::position_if_ready(self.txn.view(), &self.keys, id, body);
            self.explain_failure(&self.keys.ready(position), failure);
        }
    }

    /// Returns the `owner` to store, which is none if the quota has no space for it. A receive must work when the store
    /// is full, so owners must not use up the reserve that sessions and waiting receivers need.
    pub fn owner_within_quota(&self, owner: Option<&str>) -> Option<Box<str>> {
        owner.filter(|owner| self.txn.has_space_for(owner.len())).map(Into::into)
    }

    /// Records a failure as the cause of the event of the message's new state key.
    fn explain_failure(&mut self, key: &Key, failure: &DeliveryFailure<'_>) {
        if let Some(cause) = failure.cause {
            explain(self.txn, key, cause, failure.reason.unwrap_or_default());
        }
    }

    /// Builds the delivery that is returned to the consumer.
    fn delivery(
        &self,
        in_flight: &InFlightMessage,
        content_type: &ContentType,
        body: MessageBody<'_>,
    ) -> Delivery {
        Delivery {
            id: in_flight.position.id,
            delivery: in_flight.delivery,
            deliveries: in_flight.history.deliveries,
            sent: body.sent,
            priority: body.priority,
            group: body.group.map(Into::into),
            headers: body.headers,
            value: Value::from(body.value),
            content_type: content_type.clone(),
            since: Some(in_flight.since),
            until: in_flight.until,
            generation_info: body
                .item
                .as_ref()
                .and_then(|arrival| read::generation_info(self.txn.view(), &self.keys, arrival)),
            death: body.death,
            source: body.source,
            trace: body.trace,
        }
    }
}

impl Backoff {
    /// Returns the delay after this many failed deliveries.
    fn after(&self, deliveries: u32) -> Millis {
        let mut span = self.min.0;
        for _ in 1..deliveries {
            if span >= self.max.0 || self.factor <= 1 {
                break;
            }
            span = span.saturating_mul(u64::from(self.factor));
        }
        Millis(span.min(self.max.0))
    }

    /// Returns a delay that is up to half as long again, and stays within `min..=max`. Near `max`, it can be shorter.
    #[must_use]
    pub fn jittered(&self, id: MessageId, deliveries: u32) -> Millis {
        let longest = (self.after(deliveries).0 * 3 / 2).min(self.max.0);
        let shortest = (longest * 2).div_ceil(3).max(self.min.0);
        let seed = id.bytes().into_iter().chain(deliveries.to_le_bytes());
        Millis(shortest + jitter(seed, Millis(longest - shortest)).0)
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::Revision;

    use super::*;

    #[test]
    fn jitter_fills_its_range_within_the_bounds_of_the_backoff() {
        let growing = Backoff { min: Millis(1_000), max: Millis(6_000), factor: 2 };
        let fixed = Backoff { max: Millis(1_000), ..growing };
        for (backoff, deliveries, shortest, longest) in [
            (growing, 1, 1_000, 1_500),
            (growing, 2, 2_000, 3_000),
            (growing, 9, 4_000, 6_000),
            (fixed, 3, 1_000, 1_000),
        ] {
            let delay = |number| backoff.jittered(MessageId { revision: Revision(7), number }, deliveries).0;
            let delays: Vec<_> = (0..200).map(delay).collect();
            let margin = (longest - shortest) / 10;
            assert!((shortest..=shortest + margin).contains(delays.iter().min().unwrap()), "{delays:?}");
            assert!((longest - margin..=longest).contains(delays.iter().max().unwrap()), "{delays:?}");
        }
    }
}
