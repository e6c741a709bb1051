//! Recomputes a queue's counts and timers from its messages and receivers.

use coracle_store::Key;

use super::keys::{QueueKeys, ReadyPosition};
use super::state::{Assignment, Delayed, InFlightMessage, MessageBody, QueueHead};
use super::{BarrierMessageRole, Kind, decoded, read, timers};
use crate::invariants::{Checked, Object};

pub(crate) fn check(queue: &Object<'_>) -> Checked {
    let keys = QueueKeys::current(queue.view, queue.name);
    let head = queue.view.get(&keys.head()).map_or_default(|record| decoded(&record.value));
    check_counts(queue, &keys, &head)?;
    check_timers(queue, &keys, &head)
}

fn check_counts(queue: &Object<'_>, keys: &QueueKeys, head: &QueueHead) -> Checked {
    let view = queue.view;
    // The items of a barrier queue have ready keys, and count as `held` until their generation is delivered.
    queue.check_key_count("ready + held", head.ready + head.held, keys.all_ready())?;

    let is_barrier = read::configured(view, keys).is_some_and(|config| config.kind == Kind::Barrier);
    let positions = view.with_prefix(keys.all_ready()).filter_map(|(key, _)| ReadyPosition::from_key(key));
    let items = positions.filter(|it| is_barrier && it.order == BarrierMessageRole::Item.order());
    let (front, others): (Vec<_>, Vec<_>) = items.partition(|it| head.is_draining(it.slot));
    // The items of the generations that are being delivered are either all ready, or all held behind a batch message.
    if head.held != (front.len() + others.len()) as u64 {
        queue.check_count("held", head.held, others.iter())?;
    }

    queue.check_key_count("blocked", head.blocked, keys.all_blocked())?;
    queue.check_key_count("delayed", head.delayed, keys.all_delayed())?;
    queue.check_key_count("in_flight", head.in_flight, keys.all_in_flight())?;
    queue.check_key_count("waiting", head.waiting, keys.waiters())?;
    queue.check_key_count("declared", head.declared, keys.all_declared())?;
    queue.check_key_count("length", head.length(), keys.bodies())?;

    let bodies = view.with_prefix(keys.bodies()).map(|(_, record)| decoded::<MessageBody<'_>>(&record.value));
    queue.check_equal("bytes", &head.bytes, &bodies.map(|body| body.value.len() as u64).sum())
}

fn check_timers(queue: &Object<'_>, keys: &QueueKeys, head: &QueueHead) -> Checked {
    let view = queue.view;
    let payload = |kind: u8, of: &[u8]| [keys.prefix().name(), &[kind], of].concat();
    // These keys end with a message ID or a ticket, which is also the end of the timer's payload.
    let records = |prefix: Key| {
        let start = prefix.as_bytes().len();
        view.with_prefix(prefix).map(move |(key, record)| (&key.as_bytes()[start..], &record.value))
    };

    queue.check_timer("retention", head.retention, &payload(timers::RETENTION, &[]))?;
    queue.check_timer("expires", head.expires, &payload(timers::QUEUE_EXPIRY, &[]))?;
    queue.check_timer("rate_timer", head.rate_timer, &payload(timers::NEXT_TOKEN, &[]))?;

    for (id, value) in records(keys.all_delayed()) {
        queue.check_timer("delay", Some(decoded::<Delayed>(value).until), &payload(timers::DELAY, id))?;
    }
    for (id, value) in records(keys.all_in_flight()) {
        queue.check_timer(
            "visibility",
            decoded::<InFlightMessage>(value).until,
            &payload(timers::VISIBILITY, id),
        )?;
    }
    for (ticket, value) in records(keys.assignments()) {
        queue.check_timer(
            "assignment",
            Some(decoded::<Assignment>(value).until),
            &payload(timers::COLLECT, ticket),
        )?;
    }

    for (id, value) in records(keys.bodies()) {
        // A message that is in flight when its TTL ends outlives its timer.
        let expires = decoded::<MessageBody<'_>>(value).expires.filter(|at| *at > view.now());
        queue.check_timer("ttl", expires, &payload(timers::EXPIRY, id))?;
    }
    Ok(())
}
