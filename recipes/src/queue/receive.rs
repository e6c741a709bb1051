//! Handles receives: delivers ready messages or adds the receiver to the wait queue, and lets it collect or leave.

use std::collections::BTreeMap;

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Cause, ContentType, InjectedBug, Rejection as StoreRejection, SessionId, Txn};

use super::barrier::DeliveryMode;
use super::delivery::DeliveryFailure;
use super::keys::{QueueKeyKind, Ticket};
use super::state::{Assignment, QueueReceiveOptions, ReceiverRecord};
use super::txn::QueueTxn;
use super::{
    Delivered, DetachedKey, MAX_RECEIVE_BATCH, MAX_WAITERS, MIN_VISIBILITY, Outcome, Receive, Rejection,
    check_queue, decoded, encoded, settle, timers,
};
use crate::check_bounds;

pub(super) fn receive(txn: &mut Txn<'_>, request: Receive) -> Result<Outcome, StoreRejection> {
    check_receive(txn, &request)?;
    let session = receiving_session(txn, &request)?;
    let Receive { queue, terms, attach, wait, acks, owner } = request;

    let mut queue_txn = QueueTxn::open(txn, &queue);
    queue_txn.check_receivable(terms)?;

    let acked = settle::acknowledge(&mut queue_txn, &acks);
    // Messages that the acks made ready go first to receivers that were already waiting.
    queue_txn.assign();

    let mut attached = false;
    let mut messages = Vec::new();
    if queue_txn.may_receive(session) {
        // Attach the session only if there is a message. An unbound receive needs neither a session nor this check.
        if terms.bound && queue_txn.next_ready().is_some() {
            queue_txn.txn.attach(&attach, None)?;
            attached = true;
        }
        messages = queue_txn.deliver(terms, session, owner.as_deref());
    }
    if let Some(session) =
        session.filter(|_| attached && queue_txn.config.single_active && !messages.is_empty())
    {
        queue_txn.activate(session);
    }

    if messages.is_empty() && wait {
        let session = session.ok_or(StoreRejection::Malformed)?;
        if queue_txn.head.waiting >= MAX_WAITERS {
            return Err(Rejection::TooManyWaiters(MAX_WAITERS).into());
        }
        if !attached {
            queue_txn.txn.attach(&attach, None)?;
        }
        let ticket = enqueue_receiver(&mut queue_txn, terms, session, owner.as_deref())?;
        queue_txn.finish();
        return Ok(Outcome::Waiting { ticket, session, acked });
    }

    queue_txn.finish();
    let session = session.filter(|_| terms.bound && !terms.at_most_once && !messages.is_empty());
    Ok(Outcome::Delivered(Delivered { messages, acked, session }))
}

fn check_receive(txn: &Txn<'_>, request: &Receive) -> Result<(), StoreRejection> {
    let Receive { queue, terms, acks, owner, .. } = request;
    check_queue(queue)?;
    if let Some(owner) = owner {
        if !txn.level().receiver_owners() {
            return Err(StoreRejection::Malformed);
        }
        check_bounds("owner", owner.len(), 1, NAME_BYTES)?;
    }
    check_bounds("max", terms.max as usize, 1, MAX_RECEIVE_BATCH)?;
    check_bounds("acks", acks.len(), 0, MAX_RECEIVE_BATCH)?;
    terms.visibility.map_or(Ok(()), |span| super::check_duration("visibility", span, MIN_VISIBILITY.0))
}

/// Returns the receiver's session. A receiver must have one to wait, or to bind its deliveries.
fn receiving_session(txn: &Txn<'_>, request: &Receive) -> Result<Option<SessionId>, StoreRejection> {
    let session = match &request.attach {
        Attach::None => None,
        Attach::Session(id) if txn.view().session(*id).is_none() => {
            return Err(StoreRejection::SessionExpired(*id));
        }
        Attach::Session(id) => Some(*id),
        Attach::Private(open) => Some(open.id),
        Attach::Keep => return Err(StoreRejection::Malformed),
    };
    if session.is_none() && (request.wait || request.terms.bound) {
        return Err(StoreRejection::Malformed);
    }
    Ok(session)
}

impl QueueTxn<'_, '_> {
    /// Rejects a receive that the queue's configuration rules out.
    fn check_receivable(&self, terms: QueueReceiveOptions) -> Result<(), Rejection> {
        if self.config.single_active && !terms.bound {
            return Err(Rejection::SessionRequired);
        }

        let to_all =
            self.config.barrier.as_ref().is_some_and(|barrier| barrier.delivery == DeliveryMode::Broadcast);
        if to_all && self.txn.level().rejects_broadcast_receive() {
            // The items of a broadcast queue are read, not received.
            return Err(Rejection::WrongKind(self.config.kind, "receive".into()));
        }
        Ok(())
    }

    /// Returns whether this receiver may take the ready messages.
    fn may_receive(&self, session: Option<SessionId>) -> bool {
        if self.config.single_active {
            return self.active_consumer().is_none_or(|active| Some(active) == session);
        }
        // If the entry ran out of budget while assigning, the ready messages still belong to the waiting receivers.
        self.head.waiting == 0 || !self.txn.level().bounded_entries() || self.next_ready().is_none()
    }
}

/// Adds a receiver to the end of the wait queue.
fn enqueue_receiver(
    queue_txn: &mut QueueTxn<'_, '_>,
    terms: QueueReceiveOptions,
    session: SessionId,
    owner: Option<&str>,
) -> Result<Ticket, StoreRejection> {
    queue_txn.txn.check_drain_quota(3 * (KEY_OVERHEAD + queue_txn.keys.prefix().as_bytes().len() + 64))?;
    let owner = queue_txn.owner_within_quota(owner);
    let ticket = Ticket { revision: queue_txn.txn.revision(), number: queue_txn.txn.next_sequence() };
    let waiter = ReceiverRecord { session, terms, since: queue_txn.txn.now(), owner };
    queue_txn.txn.put(queue_txn.keys.waiter(ticket), encoded(&waiter), ContentType::Binary, Some(session));
    queue_txn.txn.record_waiter(&queue_txn.keys.waiter(ticket));
    queue_txn.head.waiting += 1;
    Ok(ticket)
}

/// Turns a receiver's assignment into deliveries, just before the receiver responds to its client.
pub(super) fn collect(txn: &mut Txn<'_>, queue: &str, ticket: Ticket) -> Result<Outcome, StoreRejection> {
    let mut queue_txn = QueueTxn::open(txn, queue);
    let key = queue_txn.keys.assignment(ticket);
    let Some(assignment) = queue_txn.txn.get(&key).map(|record| decoded::<Assignment>(&record.value)) else {
        let waits = queue_txn.txn.get(&queue_txn.keys.waiter(ticket)).and_then(|record| record.session());
        return match waits {
            Some(session) => Ok(Outcome::Waiting { ticket, session, acked: Vec::new() }),
            None => Err(Rejection::TicketGone.into()),
        };
    };

    queue_txn.delete(&key);
    let Assignment { waiter, messages, until } = assignment;
    timers::clear_collect_timeout(queue_txn.txn, &queue_txn.keys, ticket, until);

    let mut delivered = Delivered {
        session: (waiter.terms.bound && !waiter.terms.at_most_once).then_some(waiter.session),
        ..Delivered::default()
    };
    for id in messages {
        // The message may have been removed since it was assigned.
        let Some(in_flight) = queue_txn.in_flight(id).filter(|in_flight| in_flight.ticket == Some(ticket))
        else {
            continue;
        };
        let record = queue_txn.record(id).expect("an in-flight message must have a body");
        let body = decoded(&record.value);
        if queue_txn.is_incomplete_batch(&body) {
            // It is dead-lettered when it is next in line.
            queue_txn.fail_delivery(in_flight, &DeliveryFailure::default());
            continue;
        }

        delivered.messages.push(queue_txn.start_delivery(
            in_flight,
            waiter.terms,
            &record.content_type,
            body,
        ));
    }

    queue_txn.finish();
    Ok(Outcome::Delivered(delivered))
}

/// Removes a receiver that gives up, and requeues any messages that were assigned to it.
pub(super) fn leave(txn: &mut Txn<'_>, queue: &str, ticket: Ticket) -> Outcome {
    let mut queue_txn = QueueTxn::open(txn, queue);
    let key = queue_txn.keys.assignment(ticket);
    if let Some(assignment) = queue_txn.txn.get(&key).map(|record| decoded::<Assignment>(&record.value)) {
        queue_txn.delete(&key);
        if !InjectedBug::LeaverLosesMessage.is_on() {
            requeue_assignment(&mut queue_txn, ticket, &assignment);
        }
    } else if queue_txn.delete(&queue_txn.keys.waiter(ticket)) {
        queue_txn.head.waiting -= 1;
    }
    queue_txn.finish();
    Outcome::Done
}

/// Requeues the messages of an uncollected assignment. No client has seen them, so the attempt does not count.
pub(super) fn requeue_assignment(queue_txn: &mut QueueTxn<'_, '_>, ticket: Ticket, assignment: &Assignment) {
    timers::clear_collect_timeout(queue_txn.txn, &queue_txn.keys, ticket, assignment.until);
    for id in &assignment.messages {
        if let Some(in_flight) = queue_txn.in_flight(*id).filter(|in_flight| in_flight.ticket == Some(ticket))
        {
            queue_txn.fail_delivery(in_flight, &DeliveryFailure::default());
        }
    }
}

/// Removes the receivers of ended sessions from the counts of all queues, before any queue assigns messages.
pub(super) fn on_sessions_ended(txn: &mut Txn<'_>, queues: &BTreeMap<String, Vec<DetachedKey<'_>>>) {
    for (name, gone) in queues {
        let left = gone.iter().filter(|gone| gone.part == QueueKeyKind::Waiter).count() as u64;
        if left > 0 {
            let mut queue_txn = QueueTxn::open(txn, name);
            queue_txn.head.waiting = queue_txn.head.waiting.saturating_sub(left);
            queue_txn.save();
        }
    }
}

/// Returns whether a session's end counts as a failure of its deliveries. A crash does, and a clean close does not.
pub(super) fn counts_as_failure(cause: Cause) -> bool {
    match cause {
        Cause::SessionExpired | Cause::Expired | Cause::Broken => true,
        Cause::SessionClosed | Cause::Command => false,
    }
}
