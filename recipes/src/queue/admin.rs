//! Administrative queue operations: remove, purge, configure, pause and transfer.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Key, Purpose, Rejection as StoreRejection, Revision, SessionId, Txn};

use super::barrier::{
    BarrierQueueConfig, DeliveryMode, ItemOutcome, MAX_CONDITION_NAMES, MAX_DECLARED_IDS, MAX_ITEMS,
};
use super::delivery::DeliveryFailure;
use super::keys::MessageId;
use super::state::{InFlightMessage, MessageBody};
use super::txn::QueueTxn;
use super::{
    Backoff, Config, FlowChange, Kind, MAX_MESSAGES_PER_ENTRY, MIN_VISIBILITY, Outcome, Rejection,
    check_queue, decoded, legacy, read,
};
use crate::{EventCause, check_bounds};

pub(super) fn remove(txn: &mut Txn<'_>, queue: &str, id: MessageId) -> Result<Outcome, StoreRejection> {
    let mut queue_txn = QueueTxn::open(txn, queue);
    if !queue_txn.remove(id, ItemOutcome::Dropped, EventCause::Deleted) {
        return Err(Rejection::MessageNotFound(id).into());
    }
    queue_txn.finish();
    Ok(Outcome::Moved { count: 1, has_more: false })
}

/// Removes one batch of messages. Dedup IDs are kept, so a send from before the purge is still recognized as a
/// duplicate.
pub(super) fn purge(
    txn: &mut Txn<'_>,
    queue: &str,
    until: Revision,
    in_flight: bool,
) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    let mut queue_txn = QueueTxn::open(txn, queue);

    let mut ids = Vec::with_capacity(MAX_MESSAGES_PER_ENTRY);
    let keys = &queue_txn.keys;
    let view = queue_txn.txn.view();
    let flights = in_flight.then(|| keys.all_in_flight());
    for part in [keys.all_ready(), keys.all_blocked(), keys.all_delayed()].into_iter().chain(flights) {
        let found = view.with_prefix(part).filter_map(|(key, _)| last_id(key));
        ids.extend(found.filter(|id| id.revision <= until).take(MAX_MESSAGES_PER_ENTRY - ids.len()));
    }

    let mut gone = 0;
    let mut count = 0;
    for id in &ids {
        if !queue_txn.sweep_if_ended(*id) {
            queue_txn.remove(*id, ItemOutcome::Dropped, EventCause::Purged);
            count += 1;
        }
        gone += 1;
        if queue_txn.is_over_budget() {
            break;
        }
    }

    queue_txn.finish();
    Ok(Outcome::Moved { count, has_more: gone == MAX_MESSAGES_PER_ENTRY || gone < ids.len() })
}

fn last_id(key: &Key) -> Option<MessageId> {
    let bytes = key.as_bytes();
    MessageId::from_bytes(&bytes[bytes.len().checked_sub(12)?..])
}

/// The settings of a queue that has messages may be the remedy for its backlog.
fn purpose_of_settings(queue_txn: &QueueTxn<'_, '_>) -> Purpose {
    if queue_txn.head.length() > 0 { Purpose::Drain } else { Purpose::Messaging }
}

pub(super) fn configure(
    txn: &mut Txn<'_>,
    queue: &str,
    config: Option<Config>,
    change: FlowChange,
) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    let mut queue_txn = QueueTxn::open(txn, queue);
    let level = queue_txn.txn.level();
    let key = queue_txn.keys.config();
    let before = queue_txn.config.clone();
    let is_new = queue_txn.txn.get(&key).is_none();

    match config {
        Some(mut config) => {
            config.ttl.take_if(|_| !level.expires_queues());
            config.max_bytes.take_if(|_| !level.limits_queue_bytes());
            config.is_retention_set.take_if(|_| !level.keeps_owed_messages());
            check(queue, &config)?;
            config.flow = change.apply_to(before.flow(), config.kind)?;
            check_kind_change(&queue_txn, &config)?;
            check_config_quota(&mut queue_txn, &key, &config, is_new)?;

            if level.never_reuses_generations()
                && config.kind == Kind::Barrier
                && before.kind != Kind::Barrier
            {
                queue_txn.head.generation = queue_txn.head.generation.max(queue_txn.txn.revision().0 - 1);
            }

            queue_txn.config = config;
            let barrier = queue_txn.config.barrier.clone();
            queue_txn.set_barrier(barrier.as_ref())?;
            queue_txn.config.barrier = barrier.map(|barrier| barrier.without_large_fields());
            queue_txn.save_config(true);
        }
        None if is_new => return Err(Rejection::NotFound.into()),
        None => {
            check_kind_change(&queue_txn, &read::default_config(queue))?;
            queue_txn.set_barrier(None)?;
            queue_txn.config = read::default_config(queue);
            queue_txn.save_config(false);
        }
    }

    let needs_timer = queue_txn.head.retention.is_some() || level.keeps_owed_messages();
    if before.retention_limit(level) != queue_txn.config.retention_limit(level) && needs_timer {
        move_retention_timer(&mut queue_txn);
    }
    queue_txn.on_flow_changed(before.flow());
    if before.single_active && !queue_txn.config.single_active {
        queue_txn.delete(&queue_txn.keys.active());
    }

    queue_txn.finish();
    Ok(Outcome::Configured { is_new })
}

/// Checks the quota for the declared IDs of `config`, and for its `key` if that is `is_new`.
fn check_config_quota(
    queue_txn: &mut QueueTxn<'_, '_>,
    key: &Key,
    config: &Config,
    is_new: bool,
) -> Result<(), StoreRejection> {
    let ids = config.barrier.as_ref().map_or(&[][..], |barrier| &barrier.contains);
    let room: usize = ids.iter().map(|id| KEY_OVERHEAD + key.as_bytes().len() + id.len()).sum();
    let purpose = if room == 0 { purpose_of_settings(queue_txn) } else { Purpose::Messaging };
    queue_txn
        .txn
        .check_quota(purpose, if is_new { KEY_OVERHEAD + key.as_bytes().len() + 512 + room } else { room })
}

/// Sets the retention timer to when the oldest message expires under the current configuration. Without a retention,
/// an earlier timer fires and does nothing.
fn move_retention_timer(queue_txn: &mut QueueTxn<'_, '_>) {
    let oldest = queue_txn.txn.view().forward_from_prefix(queue_txn.keys.bodies()).next();
    let sent = oldest.map(|(_, record)| decoded::<MessageBody<'_>>(&record.value).sent);
    if let Some(end) = sent.and_then(|sent| queue_txn.retention_end(sent)) {
        queue_txn.set_retention_timer(end.max(queue_txn.txn.now()));
    }
}

pub(super) fn change_flow(
    txn: &mut Txn<'_>,
    queue: &str,
    change: FlowChange,
) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    let mut queue_txn = QueueTxn::open(txn, queue);
    let before = queue_txn.config.flow();
    let is_new = !queue_txn.head.configured;

    if is_new {
        let purpose = purpose_of_settings(&queue_txn);
        queue_txn.txn.check_quota(purpose, KEY_OVERHEAD + queue_txn.keys.config().as_bytes().len() + 512)?;
    }

    queue_txn.config.flow = change.apply_to(before, queue_txn.config.kind)?;
    queue_txn.config.implied = None;
    queue_txn.save_config(true);
    queue_txn.on_flow_changed(before);

    queue_txn.finish();
    Ok(Outcome::Configured { is_new })
}

/// Rejects a configuration change that the current contents do not allow. Barrier queues store messages differently
/// from other kinds, and a released generation must finish in the delivery mode in which it started.
fn check_kind_change(queue_txn: &QueueTxn<'_, '_>, config: &Config) -> Result<(), StoreRejection> {
    let how = |config: &Config| config.barrier.as_ref().map(|barrier| (barrier.delivery, barrier.strict));
    let kind = (queue_txn.config.kind == Kind::Barrier) != (config.kind == Kind::Barrier)
        && queue_txn.head.length() > 0;
    if kind || (how(&queue_txn.config) != how(config) && !queue_txn.is_drained()) {
        return Err(Rejection::NotEmpty(queue_txn.head.length()).into());
    }
    Ok(())
}

pub(super) fn check(queue: &str, config: &Config) -> Result<(), StoreRejection> {
    super::check_duration("visibility", config.visibility, MIN_VISIBILITY.0)?;
    super::check_duration("retention", config.retention, MIN_VISIBILITY.0)?;
    super::check_duration("dedup_window", config.dedup_window, 1)?;
    config.ttl.map_or(Ok(()), |ttl| super::check_duration("ttl", ttl, MIN_VISIBILITY.0))?;
    // Any other queue would come back with the default settings, by a send or a forwarded message.
    if config.ttl.is_some() && config.kind != Kind::Barrier {
        return Err(Rejection::WrongKind(config.kind, "ttl".into()).into());
    }
    check_bounds("max_deliveries", config.max_deliveries as usize, 0, 1_000)?;

    if let Some(dead_letter) = &config.dead_letter {
        check_queue(dead_letter)?;
        if **dead_letter == *queue {
            return Err(StoreRejection::OutOfBounds { what: "dead_letter".into(), limit: 0, actual: 0 });
        }
    }

    if let Some(Backoff { min, max, factor }) = config.retry {
        super::check_duration("min", min, 0)?;
        super::check_duration("max", max, min.0)?;
        check_bounds("factor", factor as usize, 1, 10)?;
    }

    if config.max_length == Some(0) {
        return Err(StoreRejection::OutOfBounds { what: "max_length".into(), limit: 1, actual: 0 });
    }
    match &config.barrier {
        Some(barrier) if config.kind == Kind::Barrier => check_barrier(barrier),
        None if config.kind != Kind::Barrier => Ok(()),
        Some(_) | None => Err(Rejection::WrongKind(config.kind, "barrier".into()).into()),
    }
}

fn check_barrier(barrier: &BarrierQueueConfig) -> Result<(), StoreRejection> {
    let items = usize::try_from(MAX_ITEMS).unwrap_or(usize::MAX);
    let size = barrier.size.map_or(1, |size| usize::try_from(size).unwrap_or(usize::MAX));
    check_bounds("size", size, 1, items)?;

    for (what, names, most) in [
        ("contains", &barrier.contains, MAX_DECLARED_IDS),
        ("absent", &barrier.absent, MAX_CONDITION_NAMES),
        ("signals", &barrier.signals, MAX_CONDITION_NAMES),
    ] {
        check_bounds(what, names.len(), 0, most)?;
        names.iter().try_for_each(|name| check_bounds(what, name.len(), 1, NAME_BYTES))?;
    }

    barrier.deadline.map_or(Ok(()), |deadline| super::check_duration("deadline", deadline.after, 1))?;
    // Broadcast items are not settled individually, so there is no order to enforce and no end to finalize.
    if barrier.delivery == DeliveryMode::Broadcast && (barrier.finalizer.is_some() || barrier.strict) {
        return Err(Rejection::WrongKind(
            Kind::Barrier,
            "strict and finalizer with delivery=broadcast".into(),
        )
        .into());
    }

    Ok(())
}

pub(super) fn pause(txn: &mut Txn<'_>, queue: &str, paused: bool) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    let mut queue_txn = QueueTxn::open(txn, queue);

    if queue_txn.config.paused != paused {
        queue_txn.config.paused = paused;
        let remains = if queue_txn.txn.level().implied_queue_config() {
            if !queue_txn.head.configured {
                queue_txn.config.implied = Some(true);
            }
            paused || queue_txn.config.implied.is_none()
        } else {
            legacy::keeps_config(&queue_txn, queue)
        };
        if !remains {
            queue_txn.config.implied = None;
        }
        queue_txn.save_config(remains);
    }

    queue_txn.finish();
    Ok(Outcome::Done)
}

/// Makes `to` the active consumer. The previous consumer's in-flight messages are requeued without counting a failure.
pub(super) fn transfer(
    txn: &mut Txn<'_>,
    queue: &str,
    from: SessionId,
    to: SessionId,
) -> Result<Outcome, StoreRejection> {
    let mut queue_txn = QueueTxn::open(txn, queue);
    let active = queue_txn.active_consumer();
    if active != Some(from) {
        return Err(Rejection::NotActive(active).into());
    }
    if from == to {
        return Ok(Outcome::Done);
    }

    queue_txn.txn.attach(&coracle_store::Attach::Session(to), None)?;
    let view = queue_txn.txn.view();
    let keys = view.attached_under(from, queue_txn.keys.all_in_flight().as_bytes());
    let flights: Vec<InFlightMessage> =
        keys.filter_map(|key| view.get(key)).map(|record| decoded(&record.value)).collect();
    for in_flight in flights {
        queue_txn.fail_delivery(in_flight, &DeliveryFailure { revoked: true, ..DeliveryFailure::default() });
    }

    queue_txn.revoke_assignments(from);
    queue_txn.activate(to);
    queue_txn.finish();
    Ok(Outcome::Done)
}
