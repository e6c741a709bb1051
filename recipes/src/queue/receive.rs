//! Handles receives: delivers ready messages or adds the receiver to the wait queue, and lets it collect or leave.

use std::collections::BTreeMap;

use coracle_store::command::Attach;
use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{Cause, ContentType, Flaw, Refusal as StoreRefusal, SessionId, Txn};

use super::barrier::HandOut;
use super::delivery::Failure;
use super::desk::Desk;
use super::keys::{Part, Ticket};
use super::state::{Parcel, Terms, Waiter};
use super::{
    Delivered, Gone, Outcome, RECEIVE, Receive, Refusal, VISIBILITY, WAITERS, check_queue, decoded, encoded,
    settle, time,
};
use crate::bounded;

pub(super) fn receive(txn: &mut Txn<'_>, wanted: Receive) -> Result<Outcome, StoreRefusal> {
    let Receive { queue, terms, attach, wait, acks } = wanted;
    check_queue(&queue)?;
    bounded("max", terms.max as usize, 1, RECEIVE)?;
    bounded("acks", acks.len(), 0, RECEIVE)?;
    terms.visibility.map_or(Ok(()), |span| super::span("visibility", span, VISIBILITY.0))?;
    let session = match &attach {
        Attach::None => None,
        Attach::Session(id) if txn.view().session(*id).is_none() => {
            return Err(StoreRefusal::SessionExpired(*id));
        }
        Attach::Session(id) => Some(*id),
        Attach::Private(open) => Some(open.id),
        Attach::Keep => return Err(StoreRefusal::Malformed),
    };
    if session.is_none() && (wait || terms.bound) {
        return Err(StoreRefusal::Malformed);
    }
    let mut desk = Desk::open(txn, &queue);
    if desk.config.single_active && !terms.bound {
        return Err(Refusal::SessionRequired.into());
    }
    let to_all = desk.config.barrier.as_ref().is_some_and(|barrier| barrier.delivery == HandOut::Broadcast);
    if to_all && !desk.is_former() {
        // The items of a broadcast queue are read, not received.
        return Err(Refusal::WrongKind(desk.config.kind, "receive".into()).into());
    }
    let acked = settle::acknowledge(&mut desk, &acks);
    // Messages that the acks made ready go first to receivers that were already waiting.
    desk.assign();
    let mut attached = false;
    let mut messages = Vec::new();
    if desk.may_take(session) {
        // Attach the session only if there is a message. An unbound receive needs neither a session nor this check.
        if terms.bound && desk.front().is_some() {
            desk.txn.attach(&attach, None)?;
            attached = true;
        }
        messages = desk.deliver(terms, session);
    }
    if let Some(session) = session.filter(|_| attached && desk.config.single_active && !messages.is_empty()) {
        desk.activate(session);
    }
    if messages.is_empty() && wait {
        let session = session.ok_or(StoreRefusal::Malformed)?;
        if desk.head.waiting >= WAITERS {
            return Err(Refusal::TooManyWaiters(WAITERS).into());
        }
        if !attached {
            desk.txn.attach(&attach, None)?;
        }
        let ticket = join(&mut desk, terms, session)?;
        desk.finish();
        return Ok(Outcome::Waiting(ticket, session, acked));
    }
    desk.finish();
    let session = session.filter(|_| terms.bound && !terms.at_most_once && !messages.is_empty());
    Ok(Outcome::Delivered(Delivered { messages, acked, session }))
}

impl Desk<'_, '_> {
    /// Returns whether this receiver may take the ready messages.
    fn may_take(&self, session: Option<SessionId>) -> bool {
        if self.config.single_active {
            return self.active().is_none_or(|active| Some(active) == session);
        }
        // If the entry ran out of budget while assigning, the ready messages still belong to the waiting receivers.
        self.head.waiting == 0 || self.is_former() || self.front().is_none()
    }
}

/// Adds a receiver to the end of the wait queue.
fn join(desk: &mut Desk<'_, '_>, terms: Terms, session: SessionId) -> Result<Ticket, StoreRefusal> {
    desk.txn.make_room_to_drain(3 * (KEY_OVERHEAD + desk.keys.prefix().as_bytes().len() + 64))?;
    let ticket = Ticket { revision: desk.txn.revision(), number: desk.txn.number() };
    let waiter = Waiter { session, terms, since: desk.txn.now() };
    desk.txn.put(desk.keys.waiter(ticket), encoded(&waiter), ContentType::Binary, Some(session));
    desk.txn.record_waiter(&desk.keys.waiter(ticket));
    desk.head.waiting += 1;
    Ok(ticket)
}

/// Turns a receiver's assignment into deliveries, just before the receiver responds to its client.
pub(super) fn collect(txn: &mut Txn<'_>, queue: &str, ticket: Ticket) -> Result<Outcome, StoreRefusal> {
    let mut desk = Desk::open(txn, queue);
    let key = desk.keys.parcel(ticket);
    let Some(parcel) = desk.txn.get(&key).map(|record| decoded::<Parcel>(&record.value)) else {
        let waits = desk.txn.get(&desk.keys.waiter(ticket)).and_then(|record| record.session);
        return match waits {
            Some(session) => Ok(Outcome::Waiting(ticket, session, Vec::new())),
            None => Err(Refusal::TicketGone.into()),
        };
    };
    desk.delete(&key);
    let Parcel { waiter, messages, until } = parcel;
    time::clear_parcel(desk.txn, &desk.keys, ticket, until);
    let mut delivered = Delivered {
        session: (waiter.terms.bound && !waiter.terms.at_most_once).then_some(waiter.session),
        ..Delivered::default()
    };
    for id in messages {
        // The message may have been removed since it was assigned.
        let Some(flight) = desk.flight(id).filter(|flight| flight.ticket == Some(ticket)) else { continue };
        let record = desk.record(id).expect("an in-flight message must have a body");
        let body = decoded(&record.value);
        delivered.messages.push(desk.depart(flight, waiter.terms, &record.content_type, body));
    }
    desk.finish();
    Ok(Outcome::Delivered(delivered))
}

/// Removes a receiver that gives up, and requeues any messages that were assigned to it.
pub(super) fn leave(txn: &mut Txn<'_>, queue: &str, ticket: Ticket) -> Outcome {
    let mut desk = Desk::open(txn, queue);
    let key = desk.keys.parcel(ticket);
    if let Some(parcel) = desk.txn.get(&key).map(|record| decoded::<Parcel>(&record.value)) {
        desk.delete(&key);
        if !Flaw::LeaverLosesMessage.is_on() {
            give_back(&mut desk, ticket, &parcel);
        }
    } else if desk.delete(&desk.keys.waiter(ticket)) {
        desk.head.waiting -= 1;
    }
    desk.finish();
    Outcome::Done
}

/// Requeues the messages of an uncollected assignment. No client has seen them, so the attempt does not count.
pub(super) fn give_back(desk: &mut Desk<'_, '_>, ticket: Ticket, parcel: &Parcel) {
    time::clear_parcel(desk.txn, &desk.keys, ticket, parcel.until);
    for id in &parcel.messages {
        if let Some(flight) = desk.flight(*id).filter(|flight| flight.ticket == Some(ticket)) {
            desk.fail(flight, &Failure::default());
        }
    }
}

/// Removes the receivers of ended sessions from the counts of all queues, before any queue assigns messages.
pub(super) fn released(txn: &mut Txn<'_>, queues: &BTreeMap<String, Vec<Gone<'_>>>) {
    for (name, gone) in queues {
        let left = gone.iter().filter(|gone| gone.part == Part::Waiter).count() as u64;
        if left > 0 {
            let mut desk = Desk::open(txn, name);
            desk.head.waiting = desk.head.waiting.saturating_sub(left);
            desk.keep();
        }
    }
}

/// Returns whether a session's end counts as a failure of its deliveries. A crash does, and a clean close does not.
pub(super) fn counts(cause: Cause) -> bool {
    match cause {
        Cause::SessionExpired | Cause::Broken => true,
        Cause::SessionClosed | Cause::Command => false,
    }
}
