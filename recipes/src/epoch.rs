//! Rejects operations that refer to sessions, fencing tokens or receipts from before the last restore.
//!
//! All of these ended with their epoch, and none could be mistaken for a current one. The check exists so that the
//! client learns why its request failed.

use coracle_store::{Epoch, Rejection as StoreRejection, Revision, SessionId, View};

use crate::queue::barrier::DeliveryMode;
use crate::{Operation, barrier, election, fence, group, lock, queue, semaphore, topic};

/// Rejects a fencing token from an earlier epoch.
pub(crate) fn check_token(view: View<'_>, token: Revision) -> Result<(), StoreRejection> {
    if view.predates(token, view.epoch()) { Err(StoreRejection::EpochChanged(view.epoch())) } else { Ok(()) }
}

/// Rejects an operation on a claim or delivery from an earlier epoch. The store itself checks the sessions that an
/// operation attaches something to.
pub(crate) fn check(view: View<'_>, operation: &Operation) -> Result<(), StoreRejection> {
    let claim = |session: SessionId, token: Option<Revision>| {
        view.check_epoch(session)?;
        check_token(view, token.unwrap_or_default())
    };
    // Each receipt in a batch gets its own result, as long as at least one of them can be current.
    let receipts = |newest: Option<Revision>| check_token(view, newest.unwrap_or_default());

    match operation {
        Operation::Lock(
            lock::Operation::Release(it) | lock::Operation::Withdraw(it) | lock::Operation::Transfer(it, _),
        ) => claim(it.session, it.token),
        Operation::Semaphore(
            semaphore::Operation::Release(it)
            | semaphore::Operation::Withdraw(it)
            | semaphore::Operation::Transfer(it, _),
        ) => claim(it.session, it.token),
        Operation::Election(
            election::Operation::Proclaim { claim: it, .. }
            | election::Operation::Resign { candidate: it, .. }
            | election::Operation::Withdraw(it)
            | election::Operation::Transfer(it, _),
        ) => claim(it.session, it.token),
        Operation::Barrier(
            barrier::Operation::Leave(barrier::PartyRef { session: Some(session), .. })
            | barrier::Operation::Withdraw(barrier::PartyRef { session: Some(session), .. }),
        )
        | Operation::Group(group::Operation::Leave(group::Leave { session: Some(session), .. }))
        | Operation::Queue(queue::Operation::Transfer { from: session, .. }) => claim(*session, None),
        Operation::Queue(queue::Operation::Ack(it)) if has_lasting_receipts(view, &it.queue) => Ok(()),
        Operation::Queue(
            queue::Operation::Ack(it) | queue::Operation::Nack(it, _) | queue::Operation::Renew(it, _),
        ) => receipts(it.receipts.iter().map(|receipt| receipt.delivery).max()),
        Operation::Topic(topic::Operation::Settle { receipts: all, .. }) => {
            receipts(all.iter().map(|receipt| receipt.delivered).max())
        }
        Operation::Topic(topic::Operation::Ack(_, receipt)) => check_token(view, receipt.delivered),
        // The restore lost any greater tokens that the fence saw after the snapshot.
        Operation::Fence(fence::Operation::Check(_, token)) => check_token(view, *token),
        _ => Ok(()),
    }
}

/// Returns whether a queue delivers items to their producers. Such a receipt names the release, which a restore keeps, and
/// the item never gets another.
fn has_lasting_receipts(view: View<'_>, name: &str) -> bool {
    view.level().keeps_producer_receipts()
        && view.epoch() != Epoch::FIRST
        && queue::config(view, name).barrier.is_some_and(|barrier| barrier.delivery == DeliveryMode::Own)
}
