//! [`QueueTxn`], which gives one log entry mutable access to one queue and moves messages between states.

use std::sync::Arc;

use coracle_store::{
    Cause, ContentType, Flaw, Key, Level, Millis, Record, Refusal as StoreRefusal, Timestamp, Txn, Value,
};

use super::barrier::{End, Sweep};
use super::keys::{Keys, MessageId, Position};
use super::state::{Arrival, Body, Delayed, Flight, Head, Occupant, Role, Tally};
use super::{Config, Death, Header, Kind, Overflow, Refusal, decoded, encoded, look, time};
use crate::timer;

/// A queue that the current entry is modifying. The counts are only written by [`QueueTxn::finish`] or
/// [`QueueTxn::save`].
pub(super) struct Desk<'t, 'a> {
    pub txn: &'t mut Txn<'a>,
    pub keys: Keys,
    pub config: Config,
    pub head: Head,
    before: Head,
}

/// A message to add.
pub(super) struct Draft<'d> {
    pub value: &'d [u8],
    pub content_type: ContentType,
    pub priority: u8,
    pub group: Option<&'d str>,
    pub expires: Option<Timestamp>,
    pub headers: Vec<Header>,
    pub death: Option<Death>,
}

impl<'t, 'a> Desk<'t, 'a> {
    pub fn open(txn: &'t mut Txn<'a>, name: &str) -> Self {
        let mut keys = Keys::new(name);
        let head: Option<Head> = txn.get(&keys.head()).map(|record| decoded(&record.value));
        keys.life = head.as_ref().and_then(|head| head.life);
        let plain = head.as_ref().is_some_and(|head| !head.configured);
        let known = if plain { None } else { look::configured(txn.view(), &keys) };
        let head = Head { configured: known.is_some(), ..head.unwrap_or_default() };
        let config = known.unwrap_or_else(|| look::plain(name));
        Self { txn, keys, config, before: head.clone(), head }
    }

    /// Returns whether this entry is applied under the rules of feature level 1.
    pub fn is_former(&self) -> bool {
        self.txn.level() < Level::TWO
    }

    /// Returns whether this entry has used its cost budget, so that remaining work must go to the next entry.
    pub fn is_enough(&self) -> bool {
        timer::is_enough(self.txn)
    }

    /// Schedules a separate entry, 1 ms from now, that continues the work.
    pub fn go_on(&mut self) {
        time::set_turn(self.txn, &self.keys, self.txn.now().after(Millis(1)));
    }

    /// Assigns ready messages to waiting receivers and writes the counts. An idle queue's counts are deleted.
    pub fn finish(mut self) {
        if self.config.kind == Kind::Barrier {
            self.evaluate();
        }
        self.assign();
        self.keep();
    }

    /// Writes the counts without assigning messages.
    pub fn keep(mut self) {
        let empty = self.head.length() == 0;
        if empty && let Some(at) = self.head.retention.take() {
            time::clear_retention(self.txn, &self.keys, at);
        }
        let stays =
            self.config.kind == Kind::Barrier || self.head.clearing.is_some() || self.remembers_dropped();
        if self.head.is_idle() && !stays {
            self.txn.delete(&self.keys.head(), Cause::Command);
        } else if self.head != self.before {
            self.txn.put(self.keys.head(), encoded(&self.head), ContentType::Binary, None);
        }
    }

    /// Writes the configuration, or deletes it if `is_there` is false, which restores the defaults.
    pub fn keep_config(&mut self, is_there: bool) {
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
    pub fn write<'d>(&mut self, draft: Draft<'d>, item: Option<Arrival<'d>>) -> (MessageId, Body<'d>) {
        // The number is unique within the entry across all queues, so a receipt can never match another message.
        let id = MessageId { revision: self.txn.revision(), number: self.txn.number() };
        self.head.bytes += draft.value.len() as u64;
        let body = Body {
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
            time::set_expiry(self.txn, &self.keys, id, at);
        }
        self.txn.put(self.keys.body(id), encoded(&body), draft.content_type, None);
        if self.head.retention.is_none() {
            self.watch_retention(self.txn.now().after(self.config.retention));
        }
        (id, body)
    }

    /// Sets the timer that next checks the age of the oldest message.
    pub fn watch_retention(&mut self, at: Timestamp) {
        if let Some(before) = self.head.retention.replace(at) {
            time::clear_retention(self.txn, &self.keys, before);
        }
        time::set_retention(self.txn, &self.keys, at);
    }

    /// Returns the position that a message has when it is ready.
    pub fn place(id: MessageId, body: &Body<'_>) -> Position {
        match &body.item {
            None => Position { slot: 0, order: 9 - body.priority.min(9), id },
            Some(arrival) => Position { slot: arrival.slot, order: arrival.role.order(), id },
        }
    }

    /// Makes a message ready, or blocks it behind the head of its group.
    pub fn make_ready(&mut self, id: MessageId, body: &Body<'_>, tally: &Tally) {
        let place = Self::place(id, body);
        let Some(group) = body.group else { return self.put_ready(place, tally) };
        match self.occupant(group) {
            None => {
                self.occupy(group, Some(place));
                self.put_ready(place, tally);
            }
            // The message sorts before the group's current head, and replaces it.
            Some(Occupant { ready: Some(other) }) if place < other => {
                let key = self.keys.ready(other);
                let behind = self.txn.get(&key).map(|record| decoded::<Tally>(&record.value));
                self.delete(&key);
                self.head.ready -= 1;
                self.block(group, other, &behind.unwrap_or_default());
                self.occupy(group, Some(place));
                self.put_ready(place, tally);
            }
            Some(_) => self.block(group, place, tally),
        }
    }

    /// Delays a message until `until`.
    pub fn delay(&mut self, id: MessageId, tally: Tally, until: Timestamp, retry: bool) {
        time::set_delay(self.txn, &self.keys, id, until);
        self.put(self.keys.delayed(id), encoded(Delayed { tally, until, retry, dies: None }));
        self.head.delayed += 1;
    }

    /// Schedules a message to be dead-lettered by a later entry, because this one has used its budget.
    pub fn doom(&mut self, id: MessageId, tally: Tally, why: &str) {
        let until = self.txn.now().after(Millis(1));
        time::set_delay(self.txn, &self.keys, id, until);
        let dies = Some(why.into());
        self.put(self.keys.delayed(id), encoded(Delayed { tally, until, retry: true, dies }));
        self.head.delayed += 1;
    }

    /// Ends a message's delay if it is due.
    pub fn undelay(&mut self, id: MessageId) {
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
        let body: Body<'_> = decoded(&record.value);
        let dies = delayed.dies.filter(|_| look::dead_letter(&self.config, &self.keys.name()).is_some());
        if let Some(why) = dies {
            self.bury(id, &record, &delayed.tally, &why);
            self.vacate(&body);
        } else if delayed.retry {
            self.stand_again(id, &body, &delayed.tally);
        } else {
            self.make_ready(id, &body, &delayed.tally);
        }
    }

    /// Requeues a message at its old position, ahead of the later messages of its group.
    pub fn stand_again(&mut self, id: MessageId, body: &Body<'_>, tally: &Tally) {
        let Some(group) = body.group else { return self.make_ready(id, body, tally) };
        if Flaw::GroupOvertakes.is_on() && self.txn.view().front(self.keys.blocked_of(group)).next().is_some()
        {
            self.next_of(group);
            return self.block(group, Self::place(id, body), tally);
        }
        self.block(group, Self::place(id, body), tally);
        self.next_of(group);
    }

    fn put_ready(&mut self, place: Position, tally: &Tally) {
        self.put(self.keys.ready(place), encoded(tally));
        *self.counted(place) += 1;
    }

    fn block(&mut self, group: &str, place: Position, tally: &Tally) {
        self.put(self.keys.blocked(group, place), encoded(tally));
        self.head.blocked += 1;
    }

    fn occupant(&self, group: &str) -> Option<Occupant> {
        self.txn.get(&self.keys.occupied(group)).map(|record| decoded(&record.value))
    }

    pub fn occupy(&mut self, group: &str, ready: Option<Position>) {
        self.put(self.keys.occupied(group), encoded(Occupant { ready }));
    }

    /// Makes the next message of a group ready, after the group's head was removed.
    pub fn next_of(&mut self, group: &str) {
        let first = self.txn.view().front(self.keys.blocked_of(group)).next();
        let Some((key, record)) = first.map(|(key, record)| (key.clone(), record.clone())) else {
            self.delete(&self.keys.occupied(group));
            return;
        };
        let place = Position::last_of(&key).expect("a blocked key ends with a position");
        self.delete(&key);
        self.head.blocked -= 1;
        self.occupy(group, Some(place));
        self.put_ready(place, &decoded(&record.value));
    }

    /// Advances the group of this message, if it has one, after the group's head was removed.
    pub fn vacate(&mut self, body: &Body<'_>) {
        if let Some(group) = body.group {
            self.next_of(group);
        }
    }

    /// Removes a message in any state. Returns whether it existed.
    pub fn remove(&mut self, id: MessageId, end: End) -> bool {
        let Some(record) = self.record(id) else { return false };
        let body: Body<'_> = decoded(&record.value);
        if self.unplace(id, &body, end != End::Acked) {
            self.vacate(&body);
        }
        self.forget(id, &body, end);
        true
    }

    /// Acknowledges a delivery and deletes its message. Returns whether the message existed.
    pub fn settle(&mut self, flight: &Flight) -> bool {
        self.land(flight, false);
        let id = flight.place.id;
        let Some(record) = self.txn.take(&self.keys.body(id), Cause::Command) else { return false };
        let body: Body<'_> = decoded(&record.value);
        self.vacate(&body);
        self.erased(id, &body);
        if let Some(arrival) = &body.item {
            self.ended(arrival, End::Acked);
        }
        true
    }

    /// Deletes a message's state key. Returns whether it was the head of its group. `taken` is true if a delivery is
    /// being revoked from its consumer.
    pub fn unplace(&mut self, id: MessageId, body: &Body<'_>, taken: bool) -> bool {
        if let Some(flight) = self.flight(id) {
            self.land(&flight, taken);
            return true;
        }
        let delayed = self.keys.delayed(id);
        if let Some(waits) = self.txn.get(&delayed).map(|record| decoded::<Delayed>(&record.value)) {
            time::clear_delay(self.txn, &self.keys, id, waits.until);
            self.delete(&delayed);
            self.head.delayed -= 1;
            return waits.retry;
        }
        let place = Self::place(id, body);
        if self.delete(&self.keys.ready(place)) {
            *self.counted(place) -= 1;
            return true;
        }
        if let Some(group) = body.group
            && self.delete(&self.keys.blocked(group, place))
        {
            self.head.blocked -= 1;
        }
        false
    }

    /// Deletes a message whose state key has already been removed.
    pub fn forget(&mut self, id: MessageId, body: &Body<'_>, end: End) {
        self.erase(id, body);
        if let Some(arrival) = &body.item {
            self.ended(arrival, end);
        }
    }

    fn erase(&mut self, id: MessageId, body: &Body<'_>) {
        self.erased(id, body);
        self.delete(&self.keys.body(id));
    }

    fn erased(&mut self, id: MessageId, body: &Body<'_>) {
        if let Some(at) = body.expires {
            time::clear_expiry(self.txn, &self.keys, id, at);
        }
        self.head.bytes = self.head.bytes.saturating_sub(body.value.len() as u64);
    }

    /// Moves a message to the dead-letter queue. Its state key must already have been removed.
    pub fn bury(&mut self, id: MessageId, record: &Record, tally: &Tally, why: &str) {
        let body: Body<'_> = decoded(&record.value);
        let reason = match &tally.reason {
            Some(reason) => reason.clone(),
            None => why.into(),
        };
        if let Some(Arrival { role: Role::Batch, number, .. }) = body.item {
            // Dead-letter the items that the batch message represents, not the batch message itself.
            self.erase(id, &body);
            return self.batch_ended(number, Sweep::Dead(reason));
        }
        self.forget(id, &body, End::Dead);
        let Some(dead) = look::dead_letter(&self.config, &self.keys.name()) else {
            return self.count_dropped();
        };
        let mut death = Death {
            queue: self.keys.name().into(),
            id,
            deliveries: tally.deliveries,
            reason,
            sent: body.sent,
            priority: None,
            group: None,
            item: None,
        };
        if !self.is_former() {
            // A dead letter that fails again keeps its original priority, group and item ID.
            let before = body.death.as_ref();
            let group = body.group.or(before.and_then(|before| before.group.as_deref()));
            let item = body.item.as_ref().and_then(|arrival| arrival.id);
            death.priority = Some(body.priority).filter(|priority| *priority > 0);
            death.priority = death.priority.or(before.and_then(|before| before.priority));
            death.group = group.map(Into::into);
            death.item = item.or(before.and_then(|before| before.item.as_deref())).map(Into::into);
        }
        let draft = Draft {
            value: body.value,
            content_type: record.content_type.clone(),
            priority: 0,
            group: None,
            expires: None,
            headers: body.headers,
            death: Some(death),
        };
        let mut desk = Desk::open(self.txn, &dead);
        desk.add(draft, None);
        desk.finish();
    }

    /// Adds a ready message without checking any limit. Used for dead letters and redriven messages.
    pub fn add(&mut self, draft: Draft<'_>, item: Option<&str>) {
        if self.config.kind == Kind::Barrier {
            // An item without a session cannot be rejected.
            let _ = self.arrive(draft, item, None);
            return;
        }
        let (id, body) = self.write(draft, None);
        self.make_ready(id, &body, &Tally::default());
    }

    /// Enforces `max_length` before a send: rejects it, or dead-letters the oldest messages of the lowest priority.
    pub fn make_place(&mut self) -> Result<(), StoreRefusal> {
        let Some(most) = self.config.max_length else { return Ok(()) };
        let mut gone = 0;
        // If the excess is too large for one entry, each new message evicts two: one for itself and one more.
        while self.head.length() >= most && (gone < 2 || !self.is_enough()) {
            gone += 1;
            let full = Refusal::Full(self.head.length(), most);
            if self.config.overflow == Overflow::Reject || self.config.kind == Kind::Barrier {
                return Err(full.into());
            }
            let view = self.txn.view();
            let first_of = |order| view.front(self.keys.order(self.head.front, order)).next();
            let Some(place) = (0..=9).rev().find_map(first_of).and_then(|(key, _)| Position::last_of(key))
            else {
                // All messages are in flight, delayed or blocked.
                return Err(full.into());
            };
            let record = self.record(place.id).expect("a ready message must have a body");
            let body: Body<'_> = decoded(&record.value);
            let key = self.keys.ready(place);
            let tally: Tally = self.txn.get(&key).map(|record| decoded(&record.value)).unwrap_or_default();
            self.unplace(place.id, &body, true);
            self.bury(place.id, &record, &tally, "overflow");
            self.vacate(&body);
        }
        Ok(())
    }
}

impl super::Role {
    /// Returns the role's sort order within a generation.
    pub(super) fn order(self) -> u8 {
        match self {
            Self::Batch => 0,
            Self::Item => 1,
            Self::Finalizer => 2,
        }
    }
}
