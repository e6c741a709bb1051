//! Describes the changes of a queue's keys as events. The causes of those events are recorded where the keys change.

use coracle_store::{Cause, Event, Record, Value};

use super::barrier::{Generation, GenerationStage};
use super::keys::{MessageId, QueueKeyKind, QueueKeys};
use super::state::{DeliveryHistory, InFlightMessage, MessageBody, ReceiverRecord};
use super::{MessageStateKind, NAME, decoded};
use crate::EventDescription;

/// Describes an event as one of:
///
/// - message: `sent`, `removed` (acknowledged, deleted, expired or moved), `ready` (visible again), `delayed`,
///   `received`, `taken` (from its session, by a timeout or removal), `arrived` (an item attached to a session)
/// - receiver: `waiting`, `left`
/// - active consumer of a `single_active` queue: `consumer`, `consumer_left`
/// - queue: `configured`, `unconfigured`
/// - generation of a barrier queue: `filling`, `released`, `broken`, `done`
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, part) = QueueKeys::parse(&event.key)?;
    let record = event.record.as_ref().or(event.previous.as_ref())?;

    let (op, item) = match (part, event.record.is_some()) {
        (QueueKeyKind::Body(id), true) if event.previous.is_none() => ("sent", Some(id)),
        (QueueKeyKind::Body(id), false) => ("removed", Some(id)),
        (QueueKeyKind::Delayed(id), true) => ("delayed", Some(id)),
        (QueueKeyKind::InFlight(id), true) if is_delivery(record, event.previous.as_deref()) => {
            ("received", Some(id))
        }
        // The session did not settle the message: the delivery timed out, or the message was removed.
        (QueueKeyKind::InFlight(id), false) if event.cause == Cause::Broken && record.session().is_some() => {
            ("taken", Some(id))
        }
        // An item of a barrier queue that is attached to a session.
        (QueueKeyKind::Ready(place), true) if event.previous.is_none() && record.session().is_some() => {
            ("arrived", Some(place.id))
        }
        (QueueKeyKind::Ready(place), true) if was_delivered(record) => ("ready", Some(place.id)),
        (QueueKeyKind::Waiter, true) => ("waiting", None),
        (QueueKeyKind::Waiter, false) => ("left", None),
        (QueueKeyKind::Active, true) => ("consumer", None),
        (QueueKeyKind::Active, false) => ("consumer_left", None),
        (QueueKeyKind::Config, true) => ("configured", None),
        (QueueKeyKind::Config, false) => ("unconfigured", None),
        (QueueKeyKind::Generation(_), there) => {
            (generation_event_name(record, event.previous.as_deref(), there)?, None)
        }
        _ => return None,
    };

    let item = item.map(|id| id.to_string());
    Some(EventDescription { family: NAME, op, name, item, session: record.session(), token: None })
}

/// Returns the `owner` of the receive that an event of a delivery or of a waiting receiver concerns.
pub(crate) fn event_owner(event: &Event) -> Option<Box<str>> {
    let record = event.record.as_ref().or(event.previous.as_ref())?;
    match QueueKeys::parse(&event.key)?.1 {
        QueueKeyKind::InFlight(_) => decoded::<InFlightMessage>(&record.value).owner,
        QueueKeyKind::Waiter => decoded::<ReceiverRecord>(&record.value).owner,
        _ => None,
    }
}

/// Where a message was before it entered its queue, and the names that its sender gave it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MessageOrigin {
    /// The topic and seq from which it was forwarded.
    pub topic: Option<(Box<str>, u64)>,
    /// Its queue and ID before it became a dead letter.
    pub queue: Option<(Box<str>, MessageId)>,
    pub group: Option<Box<str>>,
    pub dedup_id: Option<Box<str>>,
}

/// Returns the origin of the message that an event adds or removes, unless that is empty.
#[must_use]
pub fn event_origin(event: &Event) -> Option<MessageOrigin> {
    let Some((_, QueueKeyKind::Body(_))) = QueueKeys::parse(&event.key) else { return None };
    let body: MessageBody<'_> = decoded(&event.record.as_ref().or(event.previous.as_ref())?.value);

    let group = body.group.map(Into::into).or_else(|| body.death.as_ref()?.group.clone());
    let dedup_id = body.dedup_id.map(Into::into).or_else(|| body.death.as_ref()?.dedup_id.clone());
    let topic = body.source.map(|source| (source.topic, source.seq));
    let queue = body.death.map(|death| (death.queue, death.id)).or(body.redriven_from);
    Some(MessageOrigin { topic, queue, group, dedup_id }).filter(|it| *it != MessageOrigin::default())
}

/// Returns whether an in-flight record starts a new delivery, rather than updating the previous one.
fn is_delivery(record: &Record, previous: Option<&Record>) -> bool {
    let delivery = |record: &Record| decoded::<InFlightMessage>(&record.value).delivery;
    previous.is_none_or(|previous| delivery(previous) != delivery(record))
}

/// Returns whether a ready message has been delivered before, given the record of its ready key.
fn was_delivered(record: &Record) -> bool {
    let history: DeliveryHistory = decoded(&record.value);
    history.deliveries > 0
}

/// Describes an event as a message having `entered` or `left` a state.
#[must_use]
pub fn state_transition(event: &Event) -> Option<(EventDescription, MessageStateKind)> {
    let (name, part) = QueueKeys::parse(&event.key)?;
    let (id, state) = match part {
        QueueKeyKind::Ready(position) => (position.id, MessageStateKind::Ready),
        QueueKeyKind::Blocked(id) => (id, MessageStateKind::Blocked),
        QueueKeyKind::Delayed(id) => (id, MessageStateKind::Delayed),
        QueueKeyKind::InFlight(id) => (id, MessageStateKind::InFlight),
        _ => return None,
    };
    let (op, record) = match (&event.previous, &event.record) {
        (None, Some(record)) => ("entered", record),
        (Some(record), None) => ("left", record),
        _ => return None,
    };
    let item = Some(id.to_string());
    let session = record.session();
    Some((EventDescription { family: NAME, op, name, item, session, token: None }, state))
}

/// Returns whether an event is about messages, rather than about receivers or the configuration.
#[must_use]
pub fn is_message_event(event: &Event) -> bool {
    let part = QueueKeys::parse(&event.key).map(|(_, part)| part);
    matches!(
        part,
        Some(
            QueueKeyKind::Body(_)
                | QueueKeyKind::Ready(_)
                | QueueKeyKind::Delayed(_)
                | QueueKeyKind::InFlight(_)
                | QueueKeyKind::Generation(_)
        )
    )
}

/// Returns the value of the message that an event added.
#[must_use]
pub fn sent_value(event: &Event) -> Option<Value> {
    let Some((_, QueueKeyKind::Body(_))) = QueueKeys::parse(&event.key) else { return None };
    let body: MessageBody<'_> = decoded(&event.record.as_ref()?.value);
    Some(Value::from(body.value))
}

/// Returns the event name for a change to a generation's record, or `None` if only its counts changed.
fn generation_event_name(record: &Record, previous: Option<&Record>, there: bool) -> Option<&'static str> {
    let now: Generation = decoded(&record.value);
    let before = previous.map(|record| decoded::<Generation>(&record.value));
    let filled = before.as_ref().is_none_or(|before| before.stage == GenerationStage::Filling);
    match (there, now.stage) {
        (false, _) => Some("done"),
        (true, GenerationStage::Filling)
            if before.as_ref().is_none_or(|before| before.number != now.number) =>
        {
            // In a new slot, the previous generation has reported the break itself.
            Some(if now.broken.is_some() && before.is_some() { "broken" } else { "filling" })
        }
        (true, GenerationStage::Released) if filled => Some("released"),
        (true, GenerationStage::Sweeping(_)) if filled => Some("broken"),
        (true, _) => None,
    }
}
