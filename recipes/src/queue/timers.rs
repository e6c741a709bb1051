//! The timers of a queue: delays, visibility timeouts, TTLs, deduplication windows, retention and deferred work.

use coracle_store::{Key, Millis, Record, Timestamp, Txn};

use super::delivery::DeliveryFailure;
use super::keys::{MessageId, QueueKeys, Ticket};
use super::state::{Assignment, InFlightMessage, MessageBody};
use super::txn::QueueTxn;
use super::{MAX_MESSAGES_PER_ENTRY, decoded, dedup, read, receive};
use crate::EventCause;
use crate::shared::{names, timer};

pub(super) const DELAY: u8 = b'd';
pub(super) const VISIBILITY: u8 = b'f';
pub(super) const EXPIRY: u8 = b'x';
pub(super) const RETENTION: u8 = b'o';
const DEDUP: u8 = b'u';
const DEADLINE: u8 = b'l';
const SWEEP: u8 = b'z';
pub(super) const COLLECT: u8 = b'p';
const CONTINUE: u8 = b't';
const CLEANUP: u8 = b'c';
/// This timer only causes a call of `finish`, which deletes the record of an idle queue.
const DROPPED_EXPIRY: u8 = b'g';
/// This one too, so that waiting receivers are served.
pub(super) const NEXT_TOKEN: u8 = b'r';
const GROUP_REVIEW: u8 = b'v';
pub(super) const QUEUE_EXPIRY: u8 = b'e';

/// Handles a timer. It may be stale, so each handler checks the current state first.
pub(super) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    let Some((name, rest)) = names::split(what) else { return };
    let Some((kind, rest)) = rest.split_first() else { return };
    if *kind == DEDUP {
        return dedup::end_window(txn, &name, rest);
    }

    let mut queue_txn = QueueTxn::open(txn, &name);
    let slot = || rest.first_chunk().map_or_default(|slot| u64::from_be_bytes(*slot));
    match (*kind, MessageId::from_bytes(rest)) {
        (QUEUE_EXPIRY, _) => return queue_txn.expire_queue(),
        (DEADLINE, _) => queue_txn.on_deadline(slot()),
        (SWEEP, _) => queue_txn.sweep(slot()),
        (COLLECT, _) => on_collect_timeout(&mut queue_txn, rest),
        (CONTINUE, _) => queue_txn.resume_draining(),
        (CLEANUP, _) => queue_txn.continue_cleanup(Some(slot()).filter(|incarnation| *incarnation > 0)),
        (GROUP_REVIEW, _) => queue_txn.review_groups(rest),
        (DELAY, Some(id)) => queue_txn.end_delay(id),
        (VISIBILITY, Some(id)) => time_out(&mut queue_txn, id),
        (EXPIRY, Some(id)) => expire(&mut queue_txn, id),
        (RETENTION, _) => enforce_retention(&mut queue_txn),
        _ => {}
    }

    queue_txn.finish();
}

/// Fails a delivery whose visibility timeout has passed.
fn time_out(queue_txn: &mut QueueTxn<'_, '_>, id: MessageId) {
    let Some(in_flight) = queue_txn.in_flight(id) else { return };
    if in_flight.until.is_none_or(|until| until > queue_txn.txn.now()) {
        return;
    }

    let session = in_flight.session;
    queue_txn.fail_delivery(
        in_flight,
        &DeliveryFailure {
            counted: true,
            revoked: true,
            cause: Some(EventCause::TimedOut),
            ..DeliveryFailure::default()
        },
    );

    if let Some(session) = session
        && queue_txn.config.single_active
        && queue_txn.active_consumer() == Some(session)
    {
        queue_txn.replace_active_consumer(session);
    }
}

/// Requeues an assignment that was not collected in time, which means that the receiver's node is down or partitioned.
fn on_collect_timeout(queue_txn: &mut QueueTxn<'_, '_>, ticket: &[u8]) {
    let Some(ticket) = Ticket::from_bytes(ticket) else { return };
    let key = queue_txn.keys.assignment(ticket);
    let Some(assignment) = queue_txn.txn.get(&key).map(|record| decoded::<Assignment>(&record.value)) else {
        return;
    };
    if assignment.until <= queue_txn.txn.now() {
        queue_txn.delete(&key);
        if let Some(node) = assignment.waiter.terms.node {
            queue_txn.evict_receivers_of_node(node);
        }
        receive::requeue_assignment(queue_txn, ticket, &assignment);
    }
}

/// Drops a message whose TTL has ended. One that is in flight can still be settled, but is not requeued.
fn expire(queue_txn: &mut QueueTxn<'_, '_>, id: MessageId) {
    let Some(record) = queue_txn.record(id) else { return };
    let body: MessageBody<'_> = decoded(&record.value);
    if queue_txn.in_flight(id).is_some() {
        return;
    }
    let (_, history) = read::undelivered_status(queue_txn.txn.view(), &queue_txn.keys, id, &body);
    if body.expiry(&history).is_some_and(|at| at <= queue_txn.txn.now()) {
        queue_txn.drop_counted(id, EventCause::Expired);
    }
}

/// Drops the messages that are past the retention, in any state, oldest first.
fn enforce_retention(queue_txn: &mut QueueTxn<'_, '_>) {
    if queue_txn.head.retention.is_none_or(|at| at > queue_txn.txn.now()) {
        return;
    }

    queue_txn.head.retention = None;
    for _ in 0..MAX_MESSAGES_PER_ENTRY {
        if queue_txn.is_over_budget() {
            break;
        }

        let oldest = queue_txn.txn.view().forward_from_prefix(queue_txn.keys.bodies()).next();
        let Some((key, record)) = oldest else { return };
        let id = MessageId::from_bytes(&key.as_bytes()[key.as_bytes().len() - 12..]);
        let body: MessageBody<'_> = decoded(&record.value);
        let Some(at) = queue_txn.retention_end(body.sent) else { return };
        let Some(id) = id.filter(|_| at <= queue_txn.txn.now()) else {
            return queue_txn.set_retention_timer(at);
        };
        queue_txn.drop_counted(id, EventCause::Expired);
    }

    // There may be more. Continue in the next entry.
    queue_txn.set_retention_timer(queue_txn.txn.now().after(Millis(1)));
}

pub(super) fn set_delay(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), DELAY, &id.bytes());
}

pub(super) fn clear_delay(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), DELAY, &id.bytes());
}

pub(super) fn set_visibility(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::set_derived(txn, || {
        timer::object_timer_key(at, keys.prefix().as_bytes(), VISIBILITY, &id.bytes())
    });
}

pub(super) fn clear_visibility(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::clear_derived(txn, || {
        timer::object_timer_key(at, keys.prefix().as_bytes(), VISIBILITY, &id.bytes())
    });
}

/// Returns the timer that a record implies, if it is a delivery with a visibility timeout.
pub(crate) fn visibility_timer(key: &Key, record: &Record) -> Option<Key> {
    let (queue, id) = QueueKeys::split_in_flight(key)?;
    let until = decoded::<InFlightMessage>(&record.value).until?;
    Some(timer::object_timer_key(until, queue, VISIBILITY, id))
}

pub(super) fn set_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), EXPIRY, &id.bytes());
}

pub(super) fn clear_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, id: MessageId, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), EXPIRY, &id.bytes());
}

pub(super) fn set_retention(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), RETENTION, &[]);
}

pub(super) fn clear_retention(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), RETENTION, &[]);
}

pub(super) fn set_dropped_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), DROPPED_EXPIRY, &[]);
}

pub(super) fn clear_dropped_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), DROPPED_EXPIRY, &[]);
}

pub(super) fn set_queue_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), QUEUE_EXPIRY, &[]);
}

pub(super) fn clear_queue_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), QUEUE_EXPIRY, &[]);
}

pub(super) fn set_next_token(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), NEXT_TOKEN, &[]);
}

pub(super) fn clear_next_token(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), NEXT_TOKEN, &[]);
}

/// Schedules the review of the next batch of groups, which starts with `group`.
pub(super) fn set_group_review(txn: &mut Txn<'_>, keys: &QueueKeys, group: &str) {
    let at = txn.now().after(Millis(1));
    timer::set_for_object(txn, at, keys.prefix(), GROUP_REVIEW, &names::encode(group));
}

pub(super) fn set_dedup_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, dedup_id: &str, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), DEDUP, &names::encode(dedup_id));
}

pub(super) fn clear_dedup_expiry(txn: &mut Txn<'_>, keys: &QueueKeys, dedup_id: &str, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), DEDUP, &names::encode(dedup_id));
}

pub(super) fn set_deadline(txn: &mut Txn<'_>, keys: &QueueKeys, slot: u64, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), DEADLINE, &slot.to_be_bytes());
}

pub(super) fn clear_deadline(txn: &mut Txn<'_>, keys: &QueueKeys, slot: u64, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), DEADLINE, &slot.to_be_bytes());
}

pub(super) fn set_sweep(txn: &mut Txn<'_>, keys: &QueueKeys, slot: u64, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), SWEEP, &slot.to_be_bytes());
}

pub(super) fn set_continuation(txn: &mut Txn<'_>, keys: &QueueKeys, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), CONTINUE, &[]);
}

/// Schedules the next cleanup batch of an incarnation. The first incarnation is encoded as 0.
pub(super) fn set_cleanup(txn: &mut Txn<'_>, keys: &QueueKeys, incarnation: Option<u64>) {
    let at = txn.now().after(Millis(1));
    timer::set_for_object(txn, at, keys.prefix(), CLEANUP, &incarnation.unwrap_or(0).to_be_bytes());
}

pub(super) fn set_collect_timeout(txn: &mut Txn<'_>, keys: &QueueKeys, ticket: Ticket, at: Timestamp) {
    timer::set_for_object(txn, at, keys.prefix(), COLLECT, &ticket.bytes());
}

pub(super) fn clear_collect_timeout(txn: &mut Txn<'_>, keys: &QueueKeys, ticket: Ticket, at: Timestamp) {
    timer::clear_for_object(txn, at, keys.prefix(), COLLECT, &ticket.bytes());
}
