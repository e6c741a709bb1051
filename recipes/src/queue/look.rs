//! Read-only access to queues: their configuration, messages and waiting receivers.

use std::sync::Arc;

use coracle_store::{ContentType, Event, Key, Record, Revision, SessionId, Timestamp, Value, View};

use super::barrier::{self, Generation, Stage};
use super::keys::{Keys, MessageId, Part, Position};
use super::state::{Arrival, Body, Delayed, Flight, Head, Role, Tally, Terms, Waiter};
use super::{Config, DEAD, Death, Header, NAME, Ordinal, Ticket, decoded};
use crate::Described;

/// The state of a receiver that had to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    Waiting,
    /// Messages are assigned and must be collected.
    Assigned,
    /// The receiver has collected its messages, has given up, or its session has ended.
    Gone,
}

/// A queue's configuration and counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statistics {
    /// The effective configuration.
    pub config: Config,
    pub configured: bool,
    pub ready: u64,
    /// Messages that are blocked behind another of their group.
    pub blocked: u64,
    pub delayed: u64,
    pub in_flight: u64,
    /// Items of a barrier queue whose generation is not being delivered yet.
    pub held: u64,
    /// Messages in this queue's dead-letter queue.
    pub dead: u64,
    /// The name of the dead-letter queue. A dead-letter queue has none by default.
    pub dead_letter: Option<String>,
    /// Messages that expired, were dropped with their generation, or had no dead-letter queue to go to.
    pub dropped: u64,
    /// The total size of the message values.
    pub bytes: u64,
    /// The number of waiting receivers.
    pub waiting: u64,
    /// When the oldest remaining message was sent.
    pub oldest: Option<Timestamp>,
    /// The active consumer of a `single_active` queue.
    pub consumer: Option<SessionId>,
}

impl Statistics {
    /// Returns the statistics of a newly configured, empty queue.
    #[must_use]
    pub fn fresh(queue: &str, config: Config) -> Self {
        Self {
            dead_letter: dead_letter(&config, queue),
            config,
            configured: true,
            ready: 0,
            blocked: 0,
            delayed: 0,
            in_flight: 0,
            held: 0,
            dead: 0,
            dropped: 0,
            bytes: 0,
            waiting: 0,
            oldest: None,
            consumer: None,
        }
    }
}

/// A receiver in the wait queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    pub ticket: Ticket,
    pub session: SessionId,
    pub terms: Terms,
    pub since: Timestamp,
}

/// The state of a message, without details. Used to select messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Ready,
    Blocked,
    Delayed,
    InFlight,
    /// In a generation that is not being delivered to receivers.
    Held,
}

/// A stored message with its state, as it is shown when a queue is inspected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub id: MessageId,
    pub standing: Standing,
    /// The number of deliveries that count towards `max_deliveries`.
    pub deliveries: u32,
    /// Why the last delivery failed.
    pub reason: Option<Box<str>>,
    pub sent: Timestamp,
    pub expires: Option<Timestamp>,
    pub priority: u8,
    pub group: Option<Box<str>>,
    pub headers: Vec<Header>,
    pub value: Value,
    pub content_type: ContentType,
    pub death: Option<Death>,
    /// The message's place in a released generation.
    pub place: Option<Ordinal>,
    /// The item ID that the producer gave it.
    pub name: Option<Box<str>>,
    /// The pagination cursor that continues after this message.
    pub position: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    Ready,
    Blocked,
    /// In a generation that is not being delivered to receivers.
    Held,
    Delayed {
        until: Timestamp,
        /// Whether the message has been delivered before.
        retry: bool,
    },
    InFlight {
        since: Timestamp,
        until: Option<Timestamp>,
        session: Option<SessionId>,
        delivery: Revision,
        /// Whether it is assigned to a receiver that has not collected it yet.
        assigned: bool,
    },
}

/// Returns the configuration that applies if the queue is not configured.
pub(super) fn plain(name: &str) -> Config {
    let mut config = Config::default();
    if name.ends_with(DEAD) {
        config.max_deliveries = 0;
    }
    config
}

pub(super) fn config(view: View<'_>, keys: &Keys, name: &str) -> Config {
    configured(view, keys).unwrap_or_else(|| plain(name))
}

pub(super) fn configured(view: View<'_>, keys: &Keys) -> Option<Config> {
    view.get(&keys.config()).map(|record| decoded(&record.value))
}

/// Returns the name of a queue's dead-letter queue. A dead-letter queue has none, unless one is configured.
pub(super) fn dead_letter(config: &Config, name: &str) -> Option<String> {
    match &config.dead_letter {
        Some(named) => Some(named.to_string()),
        None if name.ends_with(DEAD) => None,
        None => Some(format!("{name}{DEAD}")),
    }
}

pub(super) fn turn(view: View<'_>, queue: &str, ticket: Ticket) -> Turn {
    let keys = Keys::new(queue);
    if view.get(&keys.parcel(ticket)).is_some() {
        Turn::Assigned
    } else if view.get(&keys.waiter(ticket)).is_some() {
        Turn::Waiting
    } else {
        Turn::Gone
    }
}

pub(super) fn head(view: View<'_>, keys: &Keys) -> Option<Head> {
    view.get(&keys.head()).map(|record| decoded(&record.value))
}

pub(super) fn read(view: View<'_>, queue: &str) -> Option<Statistics> {
    let keys = Keys::of_queue(view, queue);
    let configured = view.get(&keys.config()).is_some();
    let head = head(view, &keys).filter(|head| configured || head.is_shown());
    if head.is_none() && !configured {
        return None;
    }
    let Head { ready, blocked, delayed, in_flight, held, bytes, waiting, dropped, .. } =
        head.unwrap_or_default();
    let config = super::progress::whole(view, &keys, config(view, &keys, queue));
    let dead_letter = dead_letter(&config, queue);
    let dead = dead_letter.as_ref().and_then(|dead| self::head(view, &Keys::new(dead)));
    let oldest = view.front(keys.bodies()).next();
    Some(Statistics {
        configured,
        ready,
        blocked,
        delayed,
        in_flight,
        held,
        dead: dead.map_or(0, |head| head.length()),
        dead_letter,
        dropped: dropped.map_or(0, |dropped| dropped.count),
        bytes,
        waiting,
        oldest: oldest.map(|(_, record)| decoded::<Body<'_>>(&record.value).sent),
        consumer: view.get(&keys.active()).and_then(|record| record.session),
        config,
    })
}

/// Returns the first `limit` waiting receivers.
#[must_use]
pub fn consumers(view: View<'_>, queue: &str, limit: usize) -> Vec<Consumer> {
    let keys = Keys::new(queue);
    let before = keys.waiters().as_bytes().len();
    let consumer = |(key, record): (&Key, &Arc<Record>)| {
        let Waiter { session, terms, since } = decoded(&record.value);
        Some(Consumer { ticket: Ticket::from_bytes(&key.as_bytes()[before..])?, session, terms, since })
    };
    view.under(keys.waiters()).take(limit).filter_map(consumer).collect()
}

/// The active consumer of a `single_active` queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OneConsumer {
    pub session: SessionId,
    /// The revision at which it became active. It is greater for each new consumer.
    pub since: Revision,
    /// The log time at which it became active.
    pub at: Timestamp,
}

/// Returns the queue's active consumer, if it has one.
#[must_use]
pub fn consumer(view: View<'_>, queue: &str) -> Option<OneConsumer> {
    let record = view.get(&watched_consumer(queue))?;
    let at = minicbor::decode(&record.value).ok()?;
    Some(OneConsumer { session: record.session?, since: record.mod_revision, at })
}

/// Returns the key that changes when the active consumer changes.
#[must_use]
pub fn watched_consumer(queue: &str) -> Key {
    Keys::new(queue).active()
}

/// Counts the receivers ahead of `ticket`, or all waiting receivers if it is `None`. The cost is linear in the result.
#[must_use]
pub fn ahead(view: View<'_>, queue: &str, ticket: Option<Ticket>) -> u64 {
    let keys = Keys::new(queue);
    let own = ticket.map(|ticket| keys.waiter(ticket));
    let line = view.under(keys.waiters());
    line.take_while(|(key, _)| own.as_ref().is_none_or(|own| *key < own)).count() as u64
}

/// Returns whether a receipt belongs to a delivery that has been neither settled nor requeued.
#[must_use]
pub fn is_current(view: View<'_>, queue: &str, receipt: super::Receipt) -> bool {
    let flight = view.get(&Keys::of_queue(view, queue).flight(receipt.id));
    flight.is_some_and(|record| decoded::<Flight>(&record.value).delivery == receipt.delivery)
}

/// Returns the receipts of a session's in-flight messages in a queue.
#[must_use]
pub fn receipts(view: View<'_>, queue: &str, session: SessionId) -> Vec<super::Receipt> {
    let receipt = |key: Key| {
        let flight: Flight = decoded(&view.get(&key)?.value);
        Some(super::Receipt { id: flight.place.id, delivery: flight.delivery })
    };
    flights(view, queue, session).into_iter().filter_map(receipt).collect()
}

/// Returns the keys of a session's in-flight messages in a queue. A key changes when its message is settled.
#[must_use]
pub fn flights(view: View<'_>, queue: &str, session: SessionId) -> Vec<Key> {
    view.attached_under(session, Keys::of_queue(view, queue).flights().as_bytes()).cloned().collect()
}

/// Looks up one message without copying it.
#[must_use]
pub fn find(view: View<'_>, queue: &str, id: MessageId) -> Option<Found> {
    found(view, &Keys::of_queue(view, queue), id, id.bytes().to_vec())
}

/// A handle to a message and its state. Nothing is copied until [`Self::read`], which needs no access to the store.
#[derive(Debug, Clone)]
pub struct Found {
    id: MessageId,
    record: Arc<Record>,
    standing: Standing,
    tally: Tally,
    place: Option<Ordinal>,
    /// The pagination cursor that continues after this message.
    pub position: Vec<u8>,
}

pub(super) fn found(view: View<'_>, keys: &Keys, id: MessageId, position: Vec<u8>) -> Option<Found> {
    let record = view.get(&keys.body(id))?.clone();
    let body: Body<'_> = decoded(&record.value);
    let (standing, tally) = standing(view, keys, id, &body);
    let place = body.item.as_ref().and_then(|arrival| place(view, keys, arrival));
    drop(body);
    Some(Found { id, record, standing, tally, place, position })
}

impl Found {
    #[must_use]
    pub fn read(&self) -> Item {
        let body: Body<'_> = decoded(&self.record.value);
        Item {
            id: self.id,
            standing: self.standing.clone(),
            deliveries: self.tally.deliveries,
            reason: self.tally.reason.clone(),
            sent: body.sent,
            expires: body.expires,
            priority: body.priority,
            group: body.group.map(Into::into),
            headers: body.headers,
            value: Value::from(body.value),
            content_type: self.record.content_type.clone(),
            death: body.death,
            place: self.place.clone(),
            name: body.item.and_then(|arrival| arrival.id).map(Into::into),
            position: self.position.clone(),
        }
    }
}

fn standing(view: View<'_>, keys: &Keys, id: MessageId, body: &Body<'_>) -> (Standing, Tally) {
    if let Some(record) = view.get(&keys.flight(id)) {
        let Flight { tally, delivery, since, until, session, ticket, .. } = decoded(&record.value);
        return (Standing::InFlight { since, until, session, delivery, assigned: ticket.is_some() }, tally);
    }
    if let Some(record) = view.get(&keys.delayed(id)) {
        let Delayed { tally, until, retry, .. } = decoded(&record.value);
        return (Standing::Delayed { until, retry }, tally);
    }
    let place: Position = super::desk::Desk::place(id, body);
    let tally = |key: &Key| view.get(key).map(|record| decoded::<Tally>(&record.value));
    if let Some(tally) = tally(&keys.ready(place)) {
        let held = body.item.as_ref().is_some_and(|arrival| held(view, keys, arrival));
        return (if held { Standing::Held } else { Standing::Ready }, tally);
    }
    let tally = body.group.and_then(|group| tally(&keys.blocked(group, place)));
    (Standing::Blocked, tally.unwrap_or_default())
}

/// Returns the generation details of a barrier queue's message, once its generation is released.
pub(super) fn place(view: View<'_>, keys: &Keys, arrival: &Arrival<'_>) -> Option<Ordinal> {
    let slot = if arrival.role == Role::Item { arrival.slot } else { arrival.number };
    let generation: Generation = decoded(&view.get(&keys.generation(slot))?.value);
    let size = generation.released?.size;
    let ordinal = (arrival.role == Role::Item).then(|| barrier::ordinal(view, keys, slot, arrival.number));
    Some(Ordinal {
        role: arrival.role,
        generation: generation.number,
        ordinal,
        size,
        id: arrival.id.map(Into::into),
    })
}

/// Returns whether an item is withheld, because its generation is not being delivered or is not for receivers.
fn held(view: View<'_>, keys: &Keys, arrival: &Arrival<'_>) -> bool {
    let head = head(view, keys).unwrap_or_default();
    let barrier = view.get(&keys.config()).and_then(|record| decoded::<Config>(&record.value).barrier);
    let works = barrier.is_some_and(|barrier| barrier.delivery == barrier::HandOut::Work);
    let front = arrival.slot == head.front && head.front < head.filling;
    arrival.role == Role::Item && !(works && front)
}

/// Returns whether an in-flight record starts a new delivery, rather than updating the previous one.
pub(super) fn is_delivery(record: &Record, previous: Option<&Record>) -> bool {
    let delivery = |record: &Record| decoded::<Flight>(&record.value).delivery;
    previous.is_none_or(|previous| delivery(previous) != delivery(record))
}

/// Returns whether a ready message has been delivered before, given the record of its ready key.
pub(super) fn was_delivered(record: &Record) -> bool {
    let tally: Tally = decoded(&record.value);
    tally.deliveries > 0
}

/// Describes an event as a message having `entered` or `left` a state.
#[must_use]
pub fn moved(event: &Event) -> Option<(Described, State)> {
    let (name, part) = Keys::of(&event.key)?;
    let (id, state) = match part {
        Part::Ready(place) => (place.id, State::Ready),
        Part::Blocked(id) => (id, State::Blocked),
        Part::Delayed(id) => (id, State::Delayed),
        Part::Flight(id) => (id, State::InFlight),
        _ => return None,
    };
    let (op, record) = match (&event.previous, &event.record) {
        (None, Some(record)) => ("entered", record),
        (Some(record), None) => ("left", record),
        _ => return None,
    };
    let (item, session) = (Some(id.to_string()), record.session);
    Some((Described { family: NAME, op, name, item, session, token: None }, state))
}

/// Returns whether an event is about messages, rather than about receivers or the configuration.
#[must_use]
pub fn of_messages(event: &Event) -> bool {
    let part = Keys::of(&event.key).map(|(_, part)| part);
    matches!(
        part,
        Some(Part::Body(_) | Part::Ready(_) | Part::Delayed(_) | Part::Flight(_) | Part::Generation(_))
    )
}

/// Returns the value of the message that an event added.
#[must_use]
pub fn said(event: &Event) -> Option<Value> {
    let Some((_, Part::Body(_))) = Keys::of(&event.key) else { return None };
    let body: Body<'_> = decoded(&event.record.as_ref()?.value);
    Some(Value::from(body.value))
}

/// Returns the event name for a change to a generation's record, or `None` if only its counts changed.
pub(super) fn told(record: &Record, previous: Option<&Record>, there: bool) -> Option<&'static str> {
    let now: Generation = decoded(&record.value);
    let before = previous.map(|record| decoded::<Generation>(&record.value));
    let filled = before.as_ref().is_none_or(|before| before.stage == Stage::Filling);
    match (there, now.stage) {
        (false, _) => Some("done"),
        (true, Stage::Filling) if before.as_ref().is_none_or(|before| before.number != now.number) => {
            Some(if now.broken.is_some() { "broken" } else { "filling" })
        }
        (true, Stage::Released) if filled => Some("released"),
        (true, Stage::Sweeping(_)) if filled => Some("broken"),
        (true, _) => None,
    }
}
