//! Handles sends. The messages of a batch are added atomically and consecutively.

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES, TTL_MS, VALUE_BYTES};
use coracle_store::{Purpose, Rejection as StoreRejection, SessionId, Txn};

use super::state::DeliveryHistory;
use super::txn::{NewMessage, QueueTxn};
use super::{
    Kind, MAX_HEADERS, MAX_SEND_BATCH, Message, Outcome, Rejection, Send, SendingSchedule, Sent, check_queue,
    size,
};
use crate::check_bounds;

/// What all messages of a send have in common.
#[derive(Clone, Copy)]
pub(super) struct Sender<'s> {
    /// The session whose end withdraws the items of a barrier queue.
    pub session: Option<SessionId>,
    pub names_generation: bool,
    pub schedule: Option<SendingSchedule<'s>>,
}

pub(super) fn send(txn: &mut Txn<'_>, request: Send) -> Result<Outcome, StoreRejection> {
    let Send { queue, mut messages, attach, generation, replaces } = request;
    let generation = generation.filter(|_| txn.level().sends_name_generations());
    let replaces = replaces == Some(true) && txn.level().replaces_messages();
    check_queue(&queue)?;
    check_bounds("messages", messages.len(), 1, MAX_SEND_BATCH)?;
    messages.iter().try_for_each(check)?;

    let mut queue_txn = QueueTxn::open(txn, &queue);
    messages.iter().try_for_each(|message| check_kind(queue_txn.config.kind, message, &attach))?;
    match queue_txn.config.kind {
        kind @ Kind::Barrier if replaces => return Err(Rejection::WrongKind(kind, "replace".into()).into()),
        kind @ (Kind::Fifo | Kind::Priority) if generation.is_some() => {
            return Err(Rejection::WrongKind(kind, "generation".into()).into());
        }
        Kind::Fifo | Kind::Priority | Kind::Barrier => {}
    }

    let attach = resolve_ttl(queue_txn.config.kind, attach, &mut messages)?;
    let session = queue_txn.txn.attach(&attach, None)?;
    let sender = Sender { session, names_generation: generation.is_some(), schedule: None };

    let mut sent = Vec::with_capacity(messages.len());
    let generations = generation.map(|requested| (requested, queue_txn.filling_number()));
    for message in &messages {
        if let Some((requested, filling)) = generations
            && let Some(resent) = queue_txn.check_generation(requested, filling, message)?
        {
            sent.push(resent);
            continue;
        }
        if let Some(dedup_id) = message.dedup_id.as_ref().filter(|_| replaces) {
            queue_txn.remove_for_replacement(dedup_id)?;
        }
        sent.push(send_one(&mut queue_txn, message, sender)?);
    }

    queue_txn.finish();
    crate::stored_outcome::keep_sent(txn, &sent);
    Ok(Outcome::Sent(sent))
}

/// Keeps one of the two meanings of a send's `ttl`. In a barrier queue it is the TTL of the private session, as it is
/// for the other recipes. In other queues it is the TTL of the messages.
fn resolve_ttl(kind: Kind, attach: Attach, messages: &mut [Message]) -> Result<Attach, StoreRejection> {
    let Attach::Private(open) = &attach else { return Ok(attach) };
    if kind != Kind::Barrier {
        return Ok(Attach::None);
    }

    let ttl = open.ttl.0;
    if !TTL_MS.contains(&ttl) {
        let bound = ttl.clamp(*TTL_MS.start(), *TTL_MS.end());
        return Err(StoreRejection::OutOfBounds { what: "ttl".into(), limit: bound, actual: ttl });
    }

    for message in messages {
        message.ttl = None;
    }
    Ok(attach)
}

pub(super) fn send_one(
    queue_txn: &mut QueueTxn<'_, '_>,
    message: &Message,
    Sender { session, names_generation, schedule }: Sender<'_>,
) -> Result<Sent, StoreRejection> {
    if let Some(dedup_id) = &message.dedup_id
        && let Some(id) = queue_txn.duplicate_of(dedup_id)
    {
        return Ok(Sent { id, duplicate: true, generation: None, session: None });
    }
    if let Some(known) = queue_txn.existing_item(message, session)? {
        if names_generation {
            queue_txn.bind_item(known.id);
        }
        return Ok(known);
    }

    queue_txn.check_delay(message.delay, message.ttl)?;
    queue_txn.make_room(message.value.len() as u64)?;
    check_send_quota(queue_txn, message, schedule.is_some())?;

    let now = queue_txn.txn.now();
    let draft = NewMessage {
        priority: message.priority,
        group: message.group.as_deref(),
        expires: message.ttl.map(|ttl| now.after(ttl)),
        dedup_id: message.dedup_id.as_deref().filter(|_| queue_txn.indexes_waiting_messages()),
        schedule,
        names_generation,
        trace: queue_txn.txn.message_trace(message.trace),
        ..NewMessage::plain(&message.value, message.content_type.clone(), message.headers.clone())
    };

    let sent = if queue_txn.config.kind == Kind::Barrier {
        queue_txn.check_items()?;
        queue_txn.add_item(draft, message.item.as_deref(), session)?
    } else {
        let (id, body) = queue_txn.write_body(draft, None);
        if message.delay.0 > 0 {
            queue_txn.delay(id, DeliveryHistory::default(), now.after(message.delay), false);
        } else {
            queue_txn.make_ready(id, &body, &DeliveryHistory::default());
        }
        Sent { id, duplicate: false, generation: None, session: None }
    };

    if let Some(dedup_id) = &message.dedup_id {
        queue_txn.record_dedup_id(dedup_id, sent.id);
    }
    Ok(sent)
}

fn check_send_quota(
    queue_txn: &mut QueueTxn<'_, '_>,
    message: &Message,
    is_scheduled: bool,
) -> Result<(), StoreRejection> {
    // A schedule whose earlier runs have ended builds no backlog.
    let is_only_run = is_scheduled
        && message.group.as_deref().map_or(queue_txn.head.ready == 0, |group| !queue_txn.has_group(group));
    let bytes = quota_bytes(queue_txn, message);
    if is_only_run {
        return queue_txn.txn.check_quota(Purpose::Messaging, bytes);
    }

    let QueueTxn { txn, keys, config, head, .. } = queue_txn;
    txn.check_send_quota(bytes, |view| size::backlog_size(view, keys, config, head) + bytes as u64)
}

/// Estimates how many bytes of the quota a message and its state keys use. It never underestimates.
fn quota_bytes(queue_txn: &QueueTxn<'_, '_>, message: &Message) -> usize {
    let text = |text: &Option<Box<str>>| text.as_ref().map_or(0, |text| 2 * text.len());
    let headers: usize =
        message.headers.iter().map(|header| header.name.len() + header.value.len() + 8).sum();
    let key = KEY_OVERHEAD + queue_txn.keys.prefix().as_bytes().len() + 64;
    let timers = [message.delay.0 > 0, message.ttl.is_some(), message.group.is_some()];
    let dedup_keys = if queue_txn.txn.level().replaces_messages() { 3 } else { 2 };
    let keys = 3
        + timers.iter().filter(|there| **there).count()
        + dedup_keys * usize::from(message.dedup_id.is_some());
    let texts = 3 * text(&message.group) + 3 * text(&message.dedup_id) + 3 * text(&message.item);
    let trace = queue_txn.txn.message_trace(message.trace).map_or(0, |trace| 2 * trace.0.len());
    message.value.len() + headers + texts + trace + keys * key
}

fn check(message: &Message) -> Result<(), StoreRejection> {
    check_bounds("value", message.value.len(), 0, VALUE_BYTES)?;
    check_bounds("priority", usize::from(message.priority), 0, 9)?;
    for (what, name) in [("group", &message.group), ("dedup_id", &message.dedup_id), ("id", &message.item)] {
        name.as_ref().map_or(Ok(()), |name| check_bounds(what, name.len(), 1, NAME_BYTES))?;
    }
    super::check_duration("delay", message.delay, 0)?;
    message.ttl.map_or(Ok(()), |ttl| super::check_duration("ttl", ttl, 1))?;
    check_bounds("headers", message.headers.len(), 0, MAX_HEADERS)?;
    let headers = message.headers.iter().map(|header| header.name.len() + header.value.len()).sum();
    check_bounds("headers", headers, 0, META_BYTES)
}

/// Rejects options that this kind of queue does not support, instead of ignoring them.
fn check_kind(kind: Kind, message: &Message, attach: &Attach) -> Result<(), StoreRejection> {
    let wrong = |what: &str| Err(Rejection::WrongKind(kind, what.into()).into());
    match kind {
        Kind::Fifo | Kind::Barrier if message.priority > 0 => wrong("priority"),
        Kind::Fifo | Kind::Priority if message.item.is_some() => wrong("id"),
        Kind::Fifo | Kind::Priority if matches!(attach, Attach::Session(_)) => wrong("session"),
        // In these kinds, `ttl` is the TTL of the message.
        Kind::Fifo | Kind::Priority if *attach != Attach::None && message.ttl.is_none() => wrong("hold"),
        Kind::Barrier if message.group.is_some() => wrong("group"),
        Kind::Barrier if message.delay.0 > 0 => wrong("delay"),
        Kind::Fifo | Kind::Priority | Kind::Barrier => Ok(()),
    }
}
