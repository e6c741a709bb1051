//! Serializes queues, messages and the results of queue operations.

use std::collections::BTreeMap;

use coracle_api::{self as api, Span, queue as wire};
use coracle_app::AppReply;
use coracle_app::calendar::{instant, local_log_time};
use coracle_app::resources::queue::{
    GenerationControlled, QueueReceived, QueueSettled, QueueSnapshot, Redriven,
};
use coracle_recipes::queue::{
    BarrierMessageRole, BarrierProgress, DeadLetterOrigin, Delivery, GenerationInfo, Header, MessageDetails,
    MessageId, MessageStatus, Receipt, Receipts, SkipReason, SkippedMessage, TopicSource, Totals,
    WaitingReceiver,
};
use coracle_store::{ContentType, Revision, SessionId, Timestamp, Value};

use super::{config, flow, receipt};
use crate::handlers::topics;
use crate::response::json;
use crate::response::wire as ids;

/// Builds the body of a receive response, without its messages. `acks` are the receipts that the request acknowledged.
pub fn received(done: &AppReply<QueueReceived>, acks: &[Receipt]) -> wire::ReceivedBatch {
    let QueueReceived { delivered, valid_for, .. } = &done.outcome;
    let mut body = wire::ReceivedBatch::default();
    body.acks = ids::settled(acks.iter().map(receipt::encode), &delivered.acked, &[]);
    body.session = delivered.session.map(ids::session);
    body.valid_for = *valid_for;
    body.revision = done.revision.0;
    body
}

/// Converts the delivered messages, without the items of batches.
pub fn deliveries(received: &QueueReceived) -> impl Iterator<Item = (MessageId, wire::MessageInfo)> {
    let QueueReceived { delivered, visibility_left, .. } = received;
    delivered.messages.iter().zip(visibility_left).map(|(it, valid_for)| {
        let mut message = with_source(delivery(it, delivered.session), it.source.as_ref());
        message.valid_for = *valid_for;
        message.traceparent = it.trace.map(ids::traceparent);
        (it.id, message)
    })
}

fn with_source(message: wire::Message, source: Option<&TopicSource>) -> wire::MessageInfo {
    let mut message = wire::MessageInfo::from(message);
    message.topic = source.map(|source| source.topic.to_string());
    message.seq = source.map(|source| source.seq);
    message.topic_dead = source.and_then(|source| source.dead.as_deref()).map(topics::body::dead_letter);
    message
}

pub fn settled(receipts: &Receipts, done: &AppReply<QueueSettled>) -> api::ReceiptResults {
    let QueueSettled { current, visibility, visibility_left } = &done.outcome;
    let items = ids::settled(receipts.receipts.iter().map(receipt::encode), current, visibility_left);
    ids::settled_many(items, *visibility, done.revision)
}

pub fn count(count: u64, revision: Revision) -> wire::RedriveResult {
    let mut body = wire::RedriveResult::default();
    body.count = count;
    body.revision = revision.0;
    body
}

pub fn redriven(done: &AppReply<Redriven>) -> wire::RedriveResult {
    let skipped = |it: &SkippedMessage| {
        let reason = match it.reason {
            SkipReason::NotFound => wire::SkipReason::NotFound,
            SkipReason::NotReady => wire::SkipReason::NotReady,
            SkipReason::NoOrigin => wire::SkipReason::NoOrigin,
        };
        wire::Skipped::new(it.id.to_string(), reason)
    };
    let mut body = count(done.outcome.count, done.revision);
    body.skipped = done.outcome.skipped.iter().map(skipped).collect();
    body
}

pub fn paused(done: &AppReply<()>, paused: bool) -> wire::Controlled {
    let revision = done.revision.0;
    wire::Controlled { paused, generation: None, released: None, count: None, revision }
}

pub fn controlled(done: &AppReply<GenerationControlled>) -> wire::Controlled {
    let GenerationControlled { generation, is_released, count, is_paused } = done.outcome;
    wire::Controlled {
        paused: is_paused,
        generation: Some(generation),
        released: Some(is_released),
        count: Some(count),
        revision: done.revision.0,
    }
}

/// Converts a message that is being delivered, with its receipt.
fn delivery(delivery: &Delivery, session: Option<SessionId>) -> wire::Message {
    let Delivery { id, value, content_type, sent, generation_info, .. } = delivery;
    let receipt = Receipt { id: *id, delivery: delivery.delivery };
    wire::Message {
        receipt: Some(receipt::encode(&receipt)),
        deliveries: delivery.deliveries,
        priority: delivery.priority,
        group: text(delivery.group.as_deref()),
        headers: headers(&delivery.headers),
        since: delivery.since.map(instant),
        until: delivery.until.map(instant),
        session: session.map(ids::session),
        dead: delivery.death.as_ref().map(dead),
        ..message(*id, value, content_type, *sent, generation_info.as_ref())
    }
}

/// Converts a message that is being browsed. With `is_preview`, it also reports the size of the whole value.
pub fn browsed(details: &MessageDetails, is_preview: bool) -> wire::MessageInfo {
    let mut message = with_source(item(details), details.source.as_ref());
    message.dedup_id = text(details.dedup_id.as_deref());
    message.traceparent = details.trace.map(ids::traceparent);
    message.owner = text(details.owner.as_deref());
    message.waiting_for = details.waiting_for.map(coracle_app::resources::queue::waiting_for);
    message.value_size = is_preview.then_some(details.value_size as u64);
    message.truncated = details.value.len() < details.value_size;
    message
}

/// Converts a stored message, with its state.
pub fn item(item: &MessageDetails) -> wire::Message {
    let (state, until, since, session) = match &item.status {
        MessageStatus::Ready => (wire::MessageState::Ready, None, None, None),
        MessageStatus::Blocked => (wire::MessageState::Blocked, None, None, None),
        MessageStatus::Held => (wire::MessageState::Held, None, None, None),
        MessageStatus::Delayed { until, .. } => (wire::MessageState::Delayed, Some(*until), None, None),
        MessageStatus::InFlight { since, until, session, .. } => {
            (wire::MessageState::InFlight, *until, Some(*since), *session)
        }
    };
    wire::Message {
        state: Some(state),
        deliveries: item.deliveries,
        priority: item.priority,
        group: text(item.group.as_deref()),
        headers: headers(&item.headers),
        expires: item.expires.map(instant),
        until: until.map(instant),
        since: since.map(instant),
        session: session.map(ids::session),
        reason: text(item.reason.as_deref()),
        dead: item.death.as_ref().map(dead),
        name: text(item.name.as_deref()),
        ..message(item.id, &item.value, &item.content_type, item.sent, item.generation_info.as_ref())
    }
}

fn message(
    id: MessageId,
    value: &Value,
    content_type: &ContentType,
    sent: Timestamp,
    place: Option<&GenerationInfo>,
) -> wire::Message {
    let role = place.and_then(|place| match place.role {
        BarrierMessageRole::Item => None,
        BarrierMessageRole::Batch => Some(wire::MessageRole::Batch),
        BarrierMessageRole::Finalizer => Some(wire::MessageRole::Finalizer),
    });
    wire::Message {
        id: id.to_string(),
        receipt: None,
        state: None,
        value: api::Value::new(value.as_bytes().to_vec(), json::content_type(content_type)),
        deliveries: 0,
        sent: instant(sent),
        priority: 0,
        group: None,
        headers: BTreeMap::new(),
        expires: None,
        until: None,
        since: None,
        session: None,
        reason: None,
        dead: None,
        name: place.and_then(|place| text(place.id.as_deref())),
        role,
        generation: place.map(|place| place.generation),
        ordinal: place.and_then(|place| place.ordinal),
        size: place.map(|place| place.size),
        items: None,
    }
}

fn dead(death: &DeadLetterOrigin) -> wire::DeadLetter {
    wire::DeadLetter {
        queue: death.queue.to_string(),
        id: death.id.to_string(),
        deliveries: death.deliveries,
        reason: death.reason.to_string(),
        sent: instant(death.sent),
        priority: death.priority,
        group: text(death.group.as_deref()),
        name: text(death.item.as_deref()),
    }
}

fn headers(headers: &[Header]) -> BTreeMap<String, String> {
    headers.iter().map(|header| (header.name.to_string(), header.value.to_string())).collect()
}

pub fn text(text: Option<&str>) -> Option<String> {
    text.map(str::to_owned)
}

fn age(at: Timestamp) -> Span {
    ids::span(local_log_time().since(at))
}

pub fn queue(name: &str, snapshot: QueueSnapshot) -> wire::QueueInfo {
    let QueueSnapshot { statistics: seen, progress, consumers } = snapshot;

    let mut body = wire::QueueInfo::default();
    name.clone_into(&mut body.name);
    body.config = config::to_json(&seen.config);
    body.ttl = seen.config.ttl.map(ids::span);
    body.configured = seen.configured;
    body.length = seen.ready + seen.blocked + seen.delayed + seen.in_flight + seen.held;
    body.ready = seen.ready;
    body.blocked = seen.blocked;
    body.delayed = seen.delayed;
    body.in_flight = seen.in_flight;
    body.held = seen.held;
    body.bytes = seen.bytes;
    body.dead = seen.dead;
    body.dead_letter = seen.dead_letter;
    body.dropped = Some(seen.dropped).filter(|count| *count > 0);
    body.oldest = seen.oldest.map(instant);
    body.oldest_age = seen.oldest.map(age);
    body.waiting = seen.waiting;
    body.consumer = seen.consumer.map(ids::session);
    body.consumers = consumers.map(|them| them.iter().map(consumer).collect());
    body.filling = progress.as_ref().map(filling);
    body.draining = progress.as_ref().and_then(draining);
    body.generations_waiting = progress.as_ref().map(|progress| progress.waiting);
    body.totals = seen.totals.map(totals);
    flow::add_to(&mut body, seen.config.flow(), seen.throttle);
    body.overdue_since = seen.overdue_since.map(instant);
    body
}

fn consumer(receiver: &WaitingReceiver) -> wire::ConsumerInfo {
    let mut body =
        wire::ConsumerInfo::new(ids::session(receiver.session), instant(receiver.since), receiver.terms.max);
    body.owner = text(receiver.owner.as_deref());
    body
}

fn totals(Totals { since, sent, acked, failed, dead }: Totals) -> wire::Totals {
    let mut body = wire::Totals::new(instant(since));
    body.sent = sent;
    body.acked = acked;
    body.failed = failed;
    body.dead = dead;
    body
}

fn filling(progress: &BarrierProgress) -> wire::Filling {
    let generation = &progress.filling;
    let list =
        |names: &[Box<str>]| (!names.is_empty()).then(|| names.iter().map(ToString::to_string).collect());
    wire::Filling {
        generation: generation.number,
        items: generation.live,
        progress: progress.barrier.size.map(|size| format!("{}/{size}", generation.live)),
        missing: list(&progress.missing),
        signalled: list(&generation.signals),
        since: generation.since.map(instant),
        age: generation.since.map(age),
        deadline: generation.deadline.map(instant),
        broken: text(generation.broken.as_deref()),
    }
}

fn draining(progress: &BarrierProgress) -> Option<wire::Draining> {
    let generation = progress.draining.as_ref()?;
    let released = generation.released.as_ref()?;
    Some(wire::Draining {
        generation: generation.number,
        size: released.size,
        left: generation.live,
        acked: generation.acked,
        dead: generation.dead,
        dropped: generation.dropped,
        cause: released.cause.to_string(),
        released: instant(released.at),
        revision: released.revision.0,
        finalizing: generation.finalizing,
    })
}
