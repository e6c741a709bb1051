//! Administrative queue operations: remove, purge, configure, pause and transfer.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Key, Refusal as StoreRefusal, Revision, SessionId, Txn};

use super::barrier::{Barrier, DECLARED, End, HandOut, ITEMS, NAMED};
use super::delivery::Failure;
use super::desk::Desk;
use super::keys::MessageId;
use super::state::{Body, Flight};
use super::{Backoff, Config, Kind, Outcome, Refusal, SLICE, VISIBILITY, check_queue, decoded, former, look};
use crate::bounded;

pub(super) fn remove(txn: &mut Txn<'_>, queue: &str, id: MessageId) -> Result<Outcome, StoreRefusal> {
    let mut desk = Desk::open(txn, queue);
    if !desk.remove(id, End::Dropped) {
        return Err(Refusal::MessageNotFound(id).into());
    }
    desk.finish();
    Ok(Outcome::Moved(1, false))
}

/// Removes one batch of messages. Dedup IDs are kept, so a send from before the purge is still recognized as a
/// duplicate.
pub(super) fn purge(
    txn: &mut Txn<'_>,
    queue: &str,
    until: Revision,
    in_flight: bool,
) -> Result<Outcome, StoreRefusal> {
    check_queue(queue)?;
    let mut desk = Desk::open(txn, queue);
    let mut ids = Vec::with_capacity(SLICE);
    let (keys, view) = (&desk.keys, desk.txn.view());
    let flights = in_flight.then(|| keys.flights());
    for part in [keys.all_ready(), keys.all_blocked(), keys.all_delayed()].into_iter().chain(flights) {
        let found = view.under(part).filter_map(|(key, _)| last_id(key));
        ids.extend(found.filter(|id| id.revision <= until).take(SLICE - ids.len()));
    }
    let mut gone = 0;
    for id in &ids {
        desk.remove(*id, End::Dropped);
        gone += 1;
        if desk.is_enough() {
            break;
        }
    }
    desk.finish();
    Ok(Outcome::Moved(gone as u64, gone == SLICE || gone < ids.len()))
}

fn last_id(key: &Key) -> Option<MessageId> {
    let bytes = key.as_bytes();
    MessageId::from_bytes(&bytes[bytes.len().checked_sub(12)?..])
}

pub(super) fn configure(
    txn: &mut Txn<'_>,
    queue: &str,
    config: Option<Config>,
) -> Result<Outcome, StoreRefusal> {
    check_queue(queue)?;
    let mut desk = Desk::open(txn, queue);
    let key = desk.keys.config();
    let before = desk.config.clone();
    let fresh = desk.txn.get(&key).is_none();
    match config {
        Some(config) => {
            check(queue, &config)?;
            turn_into(&desk, &config)?;
            let ids = config.barrier.as_ref().map_or(&[][..], |barrier| &barrier.contains);
            let room: usize = ids.iter().map(|id| KEY_OVERHEAD + key.as_bytes().len() + id.len()).sum();
            desk.txn.make_room(if fresh {
                KEY_OVERHEAD + key.as_bytes().len() + 512 + room
            } else {
                room
            })?;
            desk.config = config;
            let barrier = desk.config.barrier.clone();
            desk.set_barrier(barrier.as_ref())?;
            desk.config.barrier = barrier.map(|barrier| barrier.short());
            desk.keep_config(true);
        }
        None if fresh => return Err(Refusal::NotFound.into()),
        None => {
            turn_into(&desk, &look::plain(queue))?;
            desk.set_barrier(None)?;
            desk.config = look::plain(queue);
            desk.keep_config(false);
        }
    }
    if before.retention != desk.config.retention && desk.head.retention.is_some() {
        let oldest = desk.txn.view().front(desk.keys.bodies()).next();
        let sent = oldest.map(|(_, record)| decoded::<Body<'_>>(&record.value).sent);
        if let Some(sent) = sent {
            desk.watch_retention(sent.after(desk.config.retention).max(desk.txn.now()));
        }
    }
    if before.single_active && !desk.config.single_active {
        desk.delete(&desk.keys.active());
    }
    desk.finish();
    Ok(Outcome::Configured(fresh))
}

/// Rejects a configuration change that the current contents do not allow. Barrier queues store messages differently
/// from other kinds, and a released generation must finish in the delivery mode in which it started.
fn turn_into(desk: &Desk<'_, '_>, config: &Config) -> Result<(), StoreRefusal> {
    let how = |config: &Config| config.barrier.as_ref().map(|barrier| (barrier.delivery, barrier.strict));
    let kind =
        (desk.config.kind == Kind::Barrier) != (config.kind == Kind::Barrier) && desk.head.length() > 0;
    if kind || (how(&desk.config) != how(config) && !desk.at_rest()) {
        return Err(Refusal::NotEmpty(desk.head.length()).into());
    }
    Ok(())
}

fn check(queue: &str, config: &Config) -> Result<(), StoreRefusal> {
    super::span("visibility", config.visibility, VISIBILITY.0)?;
    super::span("retention", config.retention, VISIBILITY.0)?;
    super::span("dedup_window", config.dedup_window, 1)?;
    bounded("max_deliveries", config.max_deliveries as usize, 0, 1_000)?;
    if let Some(dead_letter) = &config.dead_letter {
        check_queue(dead_letter)?;
        if **dead_letter == *queue {
            return Err(StoreRefusal::OutOfBounds("dead_letter".into(), 0, 0));
        }
    }
    if let Some(Backoff { min, max, factor }) = config.retry {
        super::span("min", min, 0)?;
        super::span("max", max, min.0)?;
        bounded("factor", factor as usize, 1, 10)?;
    }
    if config.max_length == Some(0) {
        return Err(StoreRefusal::OutOfBounds("max_length".into(), 1, 0));
    }
    match &config.barrier {
        Some(barrier) if config.kind == Kind::Barrier => check_barrier(barrier),
        None if config.kind != Kind::Barrier => Ok(()),
        Some(_) | None => Err(Refusal::WrongKind(config.kind, "barrier".into()).into()),
    }
}

fn check_barrier(barrier: &Barrier) -> Result<(), StoreRefusal> {
    let items = usize::try_from(ITEMS).unwrap_or(usize::MAX);
    let size = barrier.size.map_or(1, |size| usize::try_from(size).unwrap_or(usize::MAX));
    bounded("size", size, 1, items)?;
    for (what, names, most) in [
        ("contains", &barrier.contains, DECLARED),
        ("absent", &barrier.absent, NAMED),
        ("signals", &barrier.signals, NAMED),
    ] {
        bounded(what, names.len(), 0, most)?;
        names.iter().try_for_each(|name| bounded(what, name.len(), 1, NAME_BYTES))?;
    }
    barrier.deadline.map_or(Ok(()), |deadline| super::span("deadline", deadline.after, 1))?;
    // Broadcast items are not settled individually, so there is no order to enforce and no end to finalize.
    if barrier.delivery == HandOut::Broadcast && (barrier.finalizer.is_some() || barrier.strict) {
        return Err(
            Refusal::WrongKind(Kind::Barrier, "strict and finalizer with delivery=broadcast".into()).into()
        );
    }
    Ok(())
}

pub(super) fn pause(txn: &mut Txn<'_>, queue: &str, paused: bool) -> Result<Outcome, StoreRefusal> {
    check_queue(queue)?;
    let mut desk = Desk::open(txn, queue);
    if desk.config.paused != paused {
        desk.config.paused = paused;
        let stays = if desk.is_former() {
            former::stays(&desk, queue)
        } else {
            if !desk.head.configured {
                desk.config.implied = Some(true);
            }
            paused || desk.config.implied.is_none()
        };
        if !stays {
            desk.config.implied = None;
        }
        desk.keep_config(stays);
    }
    desk.finish();
    Ok(Outcome::Done)
}

/// Makes `to` the active consumer. The previous consumer's in-flight messages are requeued without counting a failure.
pub(super) fn transfer(
    txn: &mut Txn<'_>,
    queue: &str,
    from: SessionId,
    to: SessionId,
) -> Result<Outcome, StoreRefusal> {
    let mut desk = Desk::open(txn, queue);
    let active = desk.active();
    if active != Some(from) {
        return Err(Refusal::NotActive(active).into());
    }
    if from == to {
        return Ok(Outcome::Done);
    }
    desk.txn.attach(&coracle_store::Attach::Session(to), None)?;
    let view = desk.txn.view();
    let keys = view.attached_under(from, desk.keys.flights().as_bytes());
    let flights: Vec<Flight> =
        keys.filter_map(|key| view.get(key)).map(|record| decoded(&record.value)).collect();
    for flight in flights {
        desk.fail(flight, &Failure { taken: true, ..Failure::default() });
    }
    desk.recall(from);
    desk.activate(to);
    desk.finish();
    Ok(Outcome::Done)
}
