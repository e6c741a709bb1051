//! Read-only access to queues: their configuration, messages and waiting receivers.

use std::sync::Arc;

use coracle_store::limits::VALUE_BYTES;
use coracle_store::{ContentType, Key, Record, Revision, SessionId, Timestamp, Trace, Value, View};

use super::barrier::{self, Generation};
use super::keys::{MessageId, QueueKeys};
use super::state::{
    BarrierMessageRole, Delayed, DeliveryHistory, InFlightMessage, ItemArrival, MessageBody, QueueHead,
    QueueReceiveOptions, ReceiverRecord,
};
use super::{
    Config, DEAD_LETTER_SUFFIX, DeadLetterOrigin, GenerationInfo, Header, Throttle, Ticket, TopicSource,
    Totals, WaitingFor, decoded, flow, groups, overdue, waiting_for,
};

/// The state of a receiver that had to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceiverState {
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
    /// The start of a delivery that has lasted more than ten visibility timeouts.
    pub overdue_since: Option<Timestamp>,
    /// The active consumer of a `single_active` queue.
    pub consumer: Option<SessionId>,
    /// `None` until the queue is first written at feature level 7.
    pub totals: Option<Totals>,
    /// Why the ready messages are not being delivered. `None` if there are none.
    pub throttle: Option<Throttle>,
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
            overdue_since: None,
            consumer: None,
            totals: None,
            throttle: None,
        }
    }
}

/// A receiver in the wait queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingReceiver {
    pub ticket: Ticket,
    pub session: SessionId,
    /// The `owner` of the receive, or else the session's name.
    pub owner: Option<Box<str>>,
    pub terms: QueueReceiveOptions,
    pub since: Timestamp,
}

/// The state of a message, without details. Used to select messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageStateKind {
    Ready,
    Blocked,
    Delayed,
    InFlight,
    /// In a generation that is not being delivered to receivers.
    Held,
}

/// A stored message with its state, as it is shown when a queue is inspected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageDetails {
    pub id: MessageId,
    pub status: MessageStatus,
    pub waiting_for: Option<WaitingFor>,
    /// The number of deliveries that count towards `max_deliveries`.
    pub deliveries: u32,
    /// Why the last delivery failed.
    pub reason: Option<Box<str>>,
    pub sent: Timestamp,
    pub expires: Option<Timestamp>,
    pub priority: u8,
    pub group: Option<Box<str>>,
    pub headers: Vec<Header>,
    /// The value, or only its beginning if it was read with [`MessageHandle::preview`].
    pub value: Value,
    /// The size of the whole value in bytes.
    pub value_size: usize,
    /// For a message in flight, the `owner` of the receive, or else the name of its session.
    pub owner: Option<Box<str>>,
    pub content_type: ContentType,
    pub death: Option<DeadLetterOrigin>,
    /// The message's place in a released generation.
    pub generation_info: Option<GenerationInfo>,
    /// The item ID that the producer gave it.
    pub name: Option<Box<str>>,
    /// The dedup ID with which the message, or the original of a dead letter, was sent.
    pub dedup_id: Option<Box<str>>,
    /// Set if a subscription has forwarded the message.
    pub source: Option<TopicSource>,
    pub trace: Option<Trace>,
    /// The pagination cursor that continues after this message.
    pub position: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageStatus {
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
pub(super) fn default_config(name: &str) -> Config {
    let mut config = Config::default();
    if name.ends_with(DEAD_LETTER_SUFFIX) {
        config.max_deliveries = 0;
    }
    config
}

pub(super) fn config(view: View<'_>, keys: &QueueKeys, name: &str) -> Config {
    configured(view, keys).unwrap_or_else(|| default_config(name))
}

pub(super) fn configured(view: View<'_>, keys: &QueueKeys) -> Option<Config> {
    view.get(&keys.config()).map(|record| decoded(&record.value))
}

/// Returns the name of a queue's dead-letter queue. A dead-letter queue has none, unless one is configured.
pub(super) fn dead_letter(config: &Config, name: &str) -> Option<String> {
    match &config.dead_letter {
        Some(named) => Some(named.to_string()),
        None if name.ends_with(DEAD_LETTER_SUFFIX) => None,
        None => Some(format!("{name}{DEAD_LETTER_SUFFIX}")),
    }
}

/// Estimates the size of up to `max` ready messages from the queue's average, or with `None` the size of any one message.
#[must_use]
pub fn expected_bytes(view: View<'_>, queue: &str, max: Option<u32>) -> usize {
    let Some(head) = head(view, &QueueKeys::new(queue)) else { return 0 };
    let count = max.map_or(1, |max| head.ready.min(max.into()));
    let bytes = head.bytes / head.length().max(1) * count;
    usize::try_from(bytes).unwrap_or(usize::MAX).min(VALUE_BYTES)
}

pub(super) fn receiver_state(view: View<'_>, queue: &str, ticket: Ticket) -> ReceiverState {
    let keys = QueueKeys::new(queue);
    if view.get(&keys.assignment(ticket)).is_some() {
        ReceiverState::Assigned
    } else if view.get(&keys.waiter(ticket)).is_some() {
        ReceiverState::Waiting
    } else {
        ReceiverState::Gone
    }
}

pub(super) fn head(view: View<'_>, keys: &QueueKeys) -> Option<QueueHead> {
    view.get(&keys.head()).map(|record| decoded(&record.value))
}

pub(super) fn read(view: View<'_>, queue: &str) -> Option<Statistics> {
    let keys = QueueKeys::current(view, queue);
    let configured = view.get(&keys.config()).is_some();
    let head = head(view, &keys).filter(|head| configured || head.is_visible());
    if head.is_none() && !configured {
        return None;
    }

    let head = head.unwrap_or_default();
    let QueueHead { ready, blocked, delayed, in_flight, held, bytes, waiting, dropped, totals, .. } = head;
    let config = super::barrier::progress::with_large_fields(view, &keys, config(view, &keys, queue));
    let dead_letter = dead_letter(&config, queue);
    let dead = dead_letter.as_ref().and_then(|dead| self::head(view, &QueueKeys::new(dead)));
    let oldest = view.forward_from_prefix(keys.bodies()).next();
    let overdue = if in_flight > 0 { overdue::longest(view, &keys, &config, view.now()) } else { None };

    Some(Statistics {
        overdue_since: overdue.map(|(_, since)| since),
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
        oldest: oldest.map(|(_, record)| decoded::<MessageBody<'_>>(&record.value).sent),
        consumer: view.get(&keys.active()).and_then(|record| record.session()),
        totals,
        throttle: flow::throttle(&config, &head, view.now()).filter(|_| ready > 0),
        config,
    })
}

/// Returns the first `limit` waiting receivers.
#[must_use]
pub fn waiting_receivers(view: View<'_>, queue: &str, limit: usize) -> Vec<WaitingReceiver> {
    let keys = QueueKeys::new(queue);
    let before = keys.waiters().as_bytes().len();
    let consumer = |(key, record): (&Key, &Arc<Record>)| {
        let ReceiverRecord { session, terms, since, owner } = decoded(&record.value);
        Some(WaitingReceiver {
            ticket: Ticket::from_bytes(&key.as_bytes()[before..])?,
            session,
            owner: owner.or_else(|| session_name(view, session)),
            terms,
            since,
        })
    };
    view.with_prefix(keys.waiters()).take(limit).filter_map(consumer).collect()
}

pub(super) fn session_name(view: View<'_>, session: SessionId) -> Option<Box<str>> {
    Some(view.session(session)?.name.clone()).filter(|name| !name.is_empty())
}

/// The active consumer of a `single_active` queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveConsumer {
    pub session: SessionId,
    /// The revision at which it became active. It is greater for each new consumer.
    pub since: Revision,
    /// The log time at which it became active.
    pub at: Timestamp,
}

/// Returns the queue's active consumer, if it has one.
#[must_use]
pub fn active_consumer(view: View<'_>, queue: &str) -> Option<ActiveConsumer> {
    let record = view.get(&active_consumer_key(queue))?;
    let at = minicbor::decode(&record.value).ok()?;
    Some(ActiveConsumer { session: record.session()?, since: record.mod_revision, at })
}

/// Returns the key that changes when the active consumer changes.
#[must_use]
pub fn active_consumer_key(queue: &str) -> Key {
    QueueKeys::new(queue).active()
}

/// Counts the receivers ahead of `ticket`, or all waiting receivers if it is `None`. The cost is linear in the result.
#[must_use]
pub fn count_ahead(view: View<'_>, queue: &str, ticket: Option<Ticket>) -> u64 {
    let keys = QueueKeys::new(queue);
    let own = ticket.map(|ticket| keys.waiter(ticket));
    let line = view.with_prefix(keys.waiters());
    line.take_while(|(key, _)| own.as_ref().is_none_or(|own| *key < own)).count() as u64
}

/// Returns whether a receipt belongs to a delivery that has been neither settled nor requeued.
#[must_use]
pub fn is_current(view: View<'_>, queue: &str, receipt: super::Receipt) -> bool {
    let in_flight = view.get(&QueueKeys::current(view, queue).in_flight(receipt.id));
    in_flight.is_some_and(|record| decoded::<InFlightMessage>(&record.value).delivery == receipt.delivery)
}

/// Returns when the visibility timeout of a delivery ends. `None` if it has none, or if the receipt is stale.
#[must_use]
pub fn visibility_end(view: View<'_>, queue: &str, receipt: super::Receipt) -> Option<Timestamp> {
    let record = view.get(&QueueKeys::current(view, queue).in_flight(receipt.id))?;
    let in_flight: InFlightMessage = decoded(&record.value);
    in_flight.until.filter(|_| in_flight.delivery == receipt.delivery)
}

/// Returns the receipts of a session's in-flight messages in a queue.
#[must_use]
pub fn receipts(view: View<'_>, queue: &str, session: SessionId) -> Vec<super::Receipt> {
    let receipt = |key: Key| {
        let in_flight: InFlightMessage = decoded(&view.get(&key)?.value);
        Some(super::Receipt { id: in_flight.position.id, delivery: in_flight.delivery })
    };
    in_flight_keys(view, queue, session).into_iter().filter_map(receipt).collect()
}

/// Returns the keys of a session's in-flight messages in a queue. A key changes when its message is settled.
#[must_use]
pub fn in_flight_keys(view: View<'_>, queue: &str, session: SessionId) -> Vec<Key> {
    view.attached_under(session, QueueKeys::current(view, queue).all_in_flight().as_bytes())
        .cloned()
        .collect()
}

/// Looks up one message without copying it.
#[must_use]
pub fn find(view: View<'_>, queue: &str, id: MessageId) -> Option<MessageHandle> {
    message_handle(view, &QueueKeys::current(view, queue), id, id.bytes().to_vec())
}

/// A handle to a message and its state. Nothing is copied until [`Self::read`], which needs no access to the store.
#[derive(Debug, Clone)]
pub struct MessageHandle {
    id: MessageId,
    record: Arc<Record>,
    status: MessageStatus,
    waiting_for: Option<WaitingFor>,
    history: DeliveryHistory,
    owner: Option<Box<str>>,
    generation_info: Option<GenerationInfo>,
    /// The revision at which the message entered its state.
    pub entered: Revision,
    /// The pagination cursor that continues after this message.
    pub position: Vec<u8>,
}

pub(super) fn message_handle(
    view: View<'_>,
    keys: &QueueKeys,
    id: MessageId,
    position: Vec<u8>,
) -> Option<MessageHandle> {
    let record = view.get(&keys.body(id))?.clone();
    let body: MessageBody<'_> = decoded(&record.value);
    let (status, history, owner) = if let Some(record) = view.get(&keys.in_flight(id)) {
        let InFlightMessage { history, delivery, since, until, session, ticket, owner, .. } =
            decoded(&record.value);
        let status = MessageStatus::InFlight { since, until, session, delivery, assigned: ticket.is_some() };
        (status, history, owner.or_else(|| session_name(view, session?)))
    } else {
        let (status, history) = undelivered_status(view, keys, id, &body);
        (status, history, None)
    };

    let place = body.item.as_ref().and_then(|arrival| generation_info(view, keys, arrival));
    let waiting_for = waiting_for::waiting_for(view, keys, &body, &status);
    let entered = state_key(view, keys, id, &body, &status).and_then(|key| view.get(&key));
    let entered = entered.map_or(id.revision, |record| record.create_revision);
    drop(body);
    Some(MessageHandle {
        id,
        record,
        status,
        waiting_for,
        history,
        owner,
        generation_info: place,
        entered,
        position,
    })
}

fn state_key(
    view: View<'_>,
    keys: &QueueKeys,
    id: MessageId,
    body: &MessageBody<'_>,
    status: &MessageStatus,
) -> Option<Key> {
    let position = || groups::position_if_ready(view, keys, id, body);
    Some(match status {
        MessageStatus::Ready | MessageStatus::Held => keys.ready(position()),
        MessageStatus::Blocked => keys.blocked(body.group?, position()),
        MessageStatus::Delayed { .. } => keys.delayed(id),
        MessageStatus::InFlight { .. } => keys.in_flight(id),
    })
}

impl MessageHandle {
    /// Returns the size of the stored message in bytes, without decoding it.
    #[must_use]
    pub fn stored_size(&self) -> usize {
        self.record.value.len()
    }

    #[must_use]
    pub fn read(&self) -> MessageDetails {
        self.preview(usize::MAX)
    }

    /// Like [`Self::read`], but copies at most `max_bytes` of the value.
    #[must_use]
    pub fn preview(&self, max_bytes: usize) -> MessageDetails {
        let body: MessageBody<'_> = decoded(&self.record.value);
        MessageDetails {
            id: self.id,
            status: self.status.clone(),
            waiting_for: self.waiting_for,
            deliveries: self.history.deliveries,
            reason: self.history.reason.clone(),
            sent: body.sent,
            expires: body.expiry(&self.history),
            priority: body.priority,
            group: body.group.map(Into::into),
            headers: body.headers,
            value: Value::from(&body.value[..body.value.len().min(max_bytes)]),
            value_size: body.value.len(),
            owner: self.owner.clone(),
            content_type: self.record.content_type.clone(),
            dedup_id: body.dedup_id.or_else(|| body.death.as_ref()?.dedup_id.as_deref()).map(Into::into),
            source: body.source,
            trace: body.trace,
            death: body.death,
            generation_info: self.generation_info.clone(),
            name: body.item.and_then(|arrival| arrival.id).map(Into::into),
            position: self.position.clone(),
        }
    }
}

/// Returns the state of a message that is not in flight.
pub(super) fn undelivered_status(
    view: View<'_>,
    keys: &QueueKeys,
    id: MessageId,
    body: &MessageBody<'_>,
) -> (MessageStatus, DeliveryHistory) {
    if let Some(record) = view.get(&keys.delayed(id)) {
        let Delayed { history, until, retry, .. } = decoded(&record.value);
        return (MessageStatus::Delayed { until, retry: retry || history.deliveries > 0 }, history);
    }
    let position = groups::position_if_ready(view, keys, id, body);
    let history = |key: &Key| view.get(key).map(|record| decoded::<DeliveryHistory>(&record.value));
    if let Some(history) = history(&keys.ready(position)) {
        let held = body.item.as_ref().is_some_and(|arrival| is_held(view, keys, arrival));
        return (if held { MessageStatus::Held } else { MessageStatus::Ready }, history);
    }
    let history = body.group.and_then(|group| history(&keys.blocked(group, position)));
    (MessageStatus::Blocked, history.unwrap_or_default())
}

/// Returns the generation details of a barrier queue's message, once its generation is released.
pub(super) fn generation_info(
    view: View<'_>,
    keys: &QueueKeys,
    arrival: &ItemArrival<'_>,
) -> Option<GenerationInfo> {
    let slot = if arrival.role == BarrierMessageRole::Item { arrival.slot } else { arrival.number };
    let generation: Generation = decoded(&view.get(&keys.generation(slot))?.value);
    let size = generation.released?.size;
    let ordinal = (arrival.role == BarrierMessageRole::Item)
        .then(|| barrier::ordinal(view, keys, slot, arrival.number));
    Some(GenerationInfo {
        role: arrival.role,
        generation: generation.number,
        ordinal,
        size,
        id: arrival.id.map(Into::into),
        rerun_slot: generation.is_rerun.map(|_| slot),
    })
}

/// Returns whether an item is withheld, because its generation is not being delivered or is not for receivers.
fn is_held(view: View<'_>, keys: &QueueKeys, arrival: &ItemArrival<'_>) -> bool {
    let head = head(view, keys).unwrap_or_default();
    let barrier = view.get(&keys.config()).and_then(|record| decoded::<Config>(&record.value).barrier);
    let works = barrier.is_some_and(|barrier| barrier.delivery == barrier::DeliveryMode::Work);
    arrival.role == BarrierMessageRole::Item && !(works && head.is_draining(arrival.slot))
}
