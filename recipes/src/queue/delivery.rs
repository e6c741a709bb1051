//! Delivers messages to consumers, and handles deliveries that fail.

use coracle_store::limits::HOLDS;
use coracle_store::{Cause, ContentType, Key, Millis, Record, SessionId, Value};

use super::barrier::{Barrier, End, HandOut};
use super::desk::Desk;
use super::generation::ASIDE;
use super::keys::{MessageId, Position, Ticket};
use super::state::{Body, Flight, Role, Tally, Terms};
use super::{Backoff, Delivery, RECEIVE_BYTES, decoded, encoded, look, time};

/// How a delivery failed.
#[derive(Default)]
pub(super) struct Failure<'f> {
    pub counted: bool,
    pub delay: Option<Millis>,
    pub fatal: bool,
    pub reason: Option<&'f str>,
    /// Whether the delivery was ended by something other than its consumer.
    pub taken: bool,
}

impl Desk<'_, '_> {
    /// Returns the first message that can be delivered.
    pub fn front(&self) -> Option<(Position, Tally)> {
        if self.config.paused {
            return None;
        }
        let view = self.txn.view();
        let first = |part: Key| view.front(part).next();
        let found = match &self.config.barrier {
            None => first(self.keys.slot(0)),
            Some(barrier) => self.front_of(barrier, first),
        };
        let (key, record) = found?;
        Some((Position::last_of(key)?, decoded(&record.value)))
    }

    /// Returns the first message of a barrier queue that can be delivered to a receiver.
    fn front_of<T>(&self, barrier: &Barrier, first: impl Fn(Key) -> Option<T>) -> Option<T> {
        let slot = self.head.front;
        let of = |role: Role| first(self.keys.order(slot, role.order()));
        let aside = || first(self.keys.slot(ASIDE));
        if slot == self.head.filling {
            return aside();
        }
        match barrier.delivery {
            HandOut::Work if barrier.strict && self.head.in_flight + self.head.delayed > 0 => None,
            HandOut::Work => first(self.keys.slot(slot)),
            HandOut::Batch => of(Role::Batch).or_else(|| of(Role::Finalizer)),
            HandOut::Own | HandOut::Broadcast => of(Role::Finalizer).or_else(aside),
        }
    }

    /// Removes a message from the ready state.
    fn take(&mut self, place: Position, body: &Body<'_>) {
        self.delete(&self.keys.ready(place));
        *self.counted(place) -= 1;
        if let Some(group) = body.group {
            self.occupy(group, None);
        }
    }

    /// Delivers up to `terms.max` messages. The session must be alive.
    pub fn deliver(&mut self, terms: Terms, session: Option<SessionId>) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        let bound = if terms.bound { session } else { None };
        let mut room = match bound {
            Some(id) => HOLDS.saturating_sub(self.txn.view().attached(id).take(HOLDS).count()),
            None => usize::MAX,
        };
        while deliveries.len() < terms.max as usize && bytes < RECEIVE_BYTES && room > 0 {
            let departs = |desk: &mut Self, flight, record: &Record, body: Body<'_>| {
                desk.depart(flight, terms, &record.content_type, body)
            };
            let Some(delivery) = self.fetch(bound, None, departs) else { break };
            room -= 1;
            bytes += delivery.value.len();
            deliveries.push(delivery);
        }
        deliveries
    }

    /// Assigns messages to a waiting receiver, which must then collect them. The whole assignment uses only one key
    /// that is attached to the session.
    pub fn pack(&mut self, terms: Terms, session: SessionId, ticket: Ticket) -> Vec<MessageId> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        let bound = terms.bound.then_some(session);
        while messages.len() < terms.max as usize && bytes < RECEIVE_BYTES {
            let packs = |desk: &mut Self, flight: Flight, _: &Record, body: Body<'_>| {
                desk.fly(&flight);
                (flight.place.id, body.value.len())
            };
            let Some((id, length)) = self.fetch(bound, Some(ticket), packs) else { break };
            bytes += length;
            messages.push(id);
        }
        messages
    }

    /// Takes the next ready message and passes it to `then`. Expired messages ahead of it are dropped.
    fn fetch<T>(
        &mut self,
        session: Option<SessionId>,
        ticket: Option<Ticket>,
        then: impl FnOnce(&mut Self, Flight, &Record, Body<'_>) -> T,
    ) -> Option<T> {
        loop {
            let (place, mut tally) = self.front()?;
            let record = self.record(place.id).expect("a ready message must have a body");
            let body: Body<'_> = decoded(&record.value);
            if body.expires.is_some_and(|at| at <= self.txn.now()) {
                if self.is_enough() {
                    self.go_on();
                    return None;
                }
                self.drop_counted(place.id);
                continue;
            }
            self.take(place, &body);
            tally.deliveries = tally.deliveries.saturating_add(1);
            let (delivery, since) = (self.txn.revision(), self.txn.now());
            self.head.in_flight += 1;
            let flight = Flight { tally, delivery, since, until: None, session, ticket, place };
            return Some(then(self, flight, &record, body));
        }
    }

    /// Hands a message to its consumer. This starts the visibility timeout, or deletes the message if at most once.
    pub fn depart(
        &mut self,
        mut flight: Flight,
        terms: Terms,
        content_type: &ContentType,
        body: Body<'_>,
    ) -> Delivery {
        flight.ticket = None;
        flight.since = self.txn.now();
        let id = flight.place.id;
        if terms.at_most_once {
            self.fly(&flight);
            // Build the delivery before the message and its generation are deleted.
            let delivery = Delivery { since: None, ..self.delivery(&flight, content_type, body) };
            self.remove(id, End::Acked);
            return delivery;
        }
        let visibility = terms.visibility.or(flight.session.is_none().then_some(self.config.visibility));
        flight.until = visibility.map(|span| self.txn.now().after(span));
        if let Some(until) = flight.until {
            time::set_visibility(self.txn, &self.keys, id, until);
        }
        self.fly(&flight);
        self.delivery(&flight, content_type, body)
    }

    /// Writes an in-flight record. Until it is collected, it depends on its assignment and is not attached to the
    /// session.
    pub fn fly(&mut self, flight: &Flight) {
        let session = flight.session.filter(|_| flight.ticket.is_none());
        self.txn.put(self.keys.flight(flight.place.id), encoded(flight), ContentType::Binary, session);
    }

    pub fn flight(&self, id: MessageId) -> Option<Flight> {
        self.txn.get(&self.keys.flight(id)).map(|record| decoded(&record.value))
    }

    /// Ends a delivery without deciding what happens to the message. `taken` is true if its consumer did not end it.
    pub fn land(&mut self, flight: &Flight, taken: bool) {
        if let Some(until) = flight.until {
            time::clear_visibility(self.txn, &self.keys, flight.place.id, until);
        }
        // If the session has ended, the store has already deleted the key.
        let cause = if taken { Cause::Broken } else { Cause::Command };
        self.txn.delete(&self.keys.flight(flight.place.id), cause);
        self.head.in_flight -= 1;
    }

    /// Ends a failed delivery. The message is requeued at its old position, delayed, dead-lettered, or dropped if
    /// expired.
    pub fn fail(&mut self, flight: Flight, failure: &Failure<'_>) {
        self.land(&flight, failure.taken);
        let (id, mut tally) = (flight.place.id, flight.tally);
        let Some(record) = self.record(id) else { return };
        let body: Body<'_> = decoded(&record.value);
        if !failure.counted {
            tally.deliveries = tally.deliveries.saturating_sub(1);
        }
        if let Some(reason) = failure.reason.filter(|reason| !reason.is_empty()) {
            tally.reason = Some(reason.into());
        }
        let most = self.config.max_deliveries;
        // A dead-letter queue normally has no dead-letter queue of its own.
        let mortal = look::dead_letter(&self.config, &self.keys.name()).is_some();
        if body.expires.is_some_and(|at| at <= self.txn.now()) {
            self.forget(id, &body, End::Dropped);
            self.count_dropped();
            self.vacate(&body);
        } else if mortal && (failure.fatal || (failure.counted && most > 0 && tally.deliveries >= most)) {
            let why = if failure.fatal { "fatal" } else { "max_deliveries" };
            if self.is_enough() {
                return self.doom(id, tally, why);
            }
            self.bury(id, &record, &tally, why);
            self.vacate(&body);
        } else {
            let backoff = || self.config.retry.filter(|_| failure.counted);
            let delay = failure.delay.or_else(|| backoff().map(|backoff| backoff.after(tally.deliveries)));
            match delay.filter(|delay| delay.0 > 0) {
                Some(delay) => self.delay(id, tally, self.txn.now().after(delay), true),
                None => self.stand_again(id, &body, &tally),
            }
        }
    }

    /// Builds the delivery that is returned to the consumer.
    fn delivery(&self, flight: &Flight, content_type: &ContentType, body: Body<'_>) -> Delivery {
        Delivery {
            id: flight.place.id,
            delivery: flight.delivery,
            deliveries: flight.tally.deliveries,
            sent: body.sent,
            priority: body.priority,
            group: body.group.map(Into::into),
            headers: body.headers,
            value: Value::from(body.value),
            content_type: content_type.clone(),
            since: Some(flight.since),
            until: flight.until,
            place: body.item.as_ref().and_then(|arrival| look::place(self.txn.view(), &self.keys, arrival)),
            death: body.death,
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
}
