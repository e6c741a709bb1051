//! Settles deliveries, either by receipt (ack, nack, renew) or because their session ended.

use coracle_store::limits::NAME_BYTES;
use coracle_store::{Cause, InjectedBug, Millis, Rejection as StoreRejection, Txn};

use super::barrier::ItemOutcome;
use super::delivery::DeliveryFailure;
use super::keys::{QueueKeyKind, QueueKeys};
use super::state::{Assignment, InFlightMessage};
use super::txn::QueueTxn;
use super::{
    DetachedKey, MAX_RECEIVE_BATCH, MIN_VISIBILITY, Nack, Outcome, Receipt, Receipts, Rejection, check_queue,
    decoded, receive, timers,
};
use crate::{EventCause, check_bounds};

pub(super) fn ack(txn: &mut Txn<'_>, request: &Receipts) -> Result<Outcome, StoreRejection> {
    let mut queue_txn = open_queue(txn, request)?;
    let acked = acknowledge(&mut queue_txn, &request.receipts);
    queue_txn.txn.mark_acknowledged();
    finish(queue_txn, request, acked)
}

pub(super) fn nack(txn: &mut Txn<'_>, request: &Receipts, nack: &Nack) -> Result<Outcome, StoreRejection> {
    check_bounds("reason", nack.reason.len(), 0, NAME_BYTES)?;
    nack.delay.map_or(Ok(()), |delay| super::check_duration("delay", delay, 0))?;

    let mut queue_txn = open_queue(txn, request)?;
    if let Some(delay) = nack.delay.filter(|_| !nack.fatal) {
        queue_txn.check_delay(delay, None)?;
    }

    let mut settled = Vec::with_capacity(request.receipts.len());
    for receipt in &request.receipts {
        let in_flight = current_delivery(&queue_txn, *receipt);
        settled.push(in_flight.is_some());
        if let Some(in_flight) = in_flight {
            let reason = Some(&*nack.reason);
            let failure = DeliveryFailure {
                counted: !nack.uncounted,
                delay: nack.delay,
                fatal: nack.fatal,
                reason,
                revoked: false,
                cause: Some(EventCause::Nacked),
            };
            queue_txn.fail_delivery(in_flight, &failure);
        }
    }

    finish(queue_txn, request, settled)
}

pub(super) fn renew(
    txn: &mut Txn<'_>,
    request: &Receipts,
    visibility: Option<Millis>,
) -> Result<Outcome, StoreRejection> {
    visibility.map_or(Ok(()), |span| super::check_duration("visibility", span, MIN_VISIBILITY.0))?;
    let mut queue_txn = open_queue(txn, request)?;
    let span = visibility.unwrap_or(queue_txn.config.visibility);
    let until = queue_txn.txn.now().after(span);

    let mut were_current = Vec::with_capacity(request.receipts.len());
    for receipt in &request.receipts {
        let in_flight = current_delivery(&queue_txn, *receipt);
        were_current.push(in_flight.is_some());
        let Some(mut in_flight) = in_flight else { continue };
        // A delivery without a visibility timeout continues to depend only on its session.
        if in_flight.until.is_none() && visibility.is_none() {
            continue;
        }

        if let Some(before) = in_flight.until.replace(until) {
            timers::clear_visibility(queue_txn.txn, &queue_txn.keys, receipt.id, before);
        }
        timers::set_visibility(queue_txn.txn, &queue_txn.keys, receipt.id, until);
        queue_txn.write_in_flight(&in_flight);
    }

    check_stale(request, &were_current)?;
    queue_txn.finish();
    Ok(Outcome::Settled { were_current, visibility: Some(span) })
}

/// Requeues those of the deliveries that are current, without counting a failure.
pub(super) fn requeue_uncounted(queue_txn: &mut QueueTxn<'_, '_>, receipts: &[Receipt]) {
    for receipt in receipts {
        if let Some(in_flight) = current_delivery(queue_txn, *receipt) {
            queue_txn.fail_delivery(in_flight, &DeliveryFailure::default());
        }
    }
}

/// Acknowledges deliveries and deletes their messages. Returns which receipts were current.
pub(super) fn acknowledge(queue_txn: &mut QueueTxn<'_, '_>, receipts: &[Receipt]) -> Vec<bool> {
    let mut acked = Vec::with_capacity(receipts.len());
    for receipt in receipts {
        acked.push(match current_delivery(queue_txn, *receipt) {
            Some(in_flight) => queue_txn.settle(&in_flight),
            None => {
                queue_txn.is_producer_receipt(*receipt)
                    && queue_txn.remove(receipt.id, ItemOutcome::Acked, EventCause::Acked)
            }
        });
    }
    acked
}

/// Returns the unsettled delivery of a receipt. A delivery from this same entry is ignored: no client can know it.
fn current_delivery(queue_txn: &QueueTxn<'_, '_>, receipt: Receipt) -> Option<InFlightMessage> {
    let known = receipt.delivery < queue_txn.txn.revision();
    let is_its = |in_flight: &InFlightMessage| {
        in_flight.delivery == receipt.delivery || InjectedBug::OldReceiptSettles.is_on()
    };
    queue_txn
        .in_flight(receipt.id)
        .filter(|in_flight| known && is_its(in_flight) && in_flight.ticket.is_none())
}

fn open_queue<'t, 'a>(txn: &'t mut Txn<'a>, request: &Receipts) -> Result<QueueTxn<'t, 'a>, StoreRejection> {
    check_queue(&request.queue)?;
    check_bounds("receipts", request.receipts.len(), 1, MAX_RECEIVE_BATCH)?;
    Ok(QueueTxn::open(txn, &request.queue))
}

fn finish(
    queue_txn: QueueTxn<'_, '_>,
    request: &Receipts,
    were_current: Vec<bool>,
) -> Result<Outcome, StoreRejection> {
    check_stale(request, &were_current)?;
    queue_txn.finish();
    Ok(Outcome::Settled { were_current, visibility: None })
}

fn check_stale(request: &Receipts, settled: &[bool]) -> Result<(), StoreRejection> {
    let stale = request.receipts.iter().zip(settled).find(|(_, settled)| !**settled);
    match stale.filter(|_| request.all) {
        Some((receipt, _)) => Err(Rejection::ReceiptStale(*receipt).into()),
        None => Ok(()),
    }
}

/// Requeues the messages of ended sessions. Their waiting receivers have already been removed.
pub(super) fn on_sessions_ended(txn: &mut Txn<'_>, name: &str, gone: &[DetachedKey<'_>], cause: Cause) {
    let mut queue_txn = QueueTxn::open(txn, name);
    let event_cause = match cause {
        Cause::SessionExpired | Cause::Expired => EventCause::SessionExpired,
        Cause::Broken => EventCause::Broken,
        Cause::SessionClosed | Cause::Command => EventCause::SessionClosed,
    };

    for DetachedKey { part, key, record } in gone {
        // Keys of an earlier incarnation do not affect the current queue.
        let lives = || QueueKeys::incarnation_of(key) == queue_txn.keys.incarnation;
        match part {
            QueueKeyKind::InFlight(_) | QueueKeyKind::Ready(_) if !lives() => {}
            QueueKeyKind::InFlight(_) => {
                let in_flight: InFlightMessage = decoded(&record.value);
                queue_txn.fail_delivery(
                    in_flight,
                    &DeliveryFailure {
                        counted: receive::counts_as_failure(cause),
                        cause: Some(event_cause),
                        ..DeliveryFailure::default()
                    },
                );
            }
            QueueKeyKind::Ready(position) => queue_txn.on_producer_ended(*position, record, event_cause),
            QueueKeyKind::Assignment(ticket) => {
                receive::requeue_assignment(&mut queue_txn, *ticket, &decoded::<Assignment>(&record.value));
            }
            _ => {}
        }
    }

    queue_txn.finish();
}
