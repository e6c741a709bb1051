//! Purges and expedites the messages that a read has selected. Each may have changed or gone since.

use coracle_store::{Rejection as StoreRejection, Txn};

use super::barrier::ItemOutcome;
use super::keys::MessageId;
use super::txn::QueueTxn;
use super::{MAX_MESSAGES_PER_ENTRY, Outcome, check_queue, decoded};
use crate::{EventCause, check_bounds};

pub(super) fn purge(
    txn: &mut Txn<'_>,
    queue: &str,
    ids: &[MessageId],
    in_flight: bool,
) -> Result<Outcome, StoreRejection> {
    for_each(txn, queue, ids, |queue_txn, id| {
        let is_kept = !in_flight && queue_txn.txn.get(&queue_txn.keys.in_flight(id)).is_some();
        !is_kept
            && queue_txn.record(id).is_some()
            && !queue_txn.sweep_if_ended(id)
            && queue_txn.remove(id, ItemOutcome::Dropped, EventCause::Purged)
    })
}

pub(super) fn expedite(txn: &mut Txn<'_>, queue: &str, ids: &[MessageId]) -> Result<Outcome, StoreRejection> {
    for_each(txn, queue, ids, |queue_txn, id| {
        let delayed = queue_txn.txn.get(&queue_txn.keys.delayed(id)).map(|record| decoded(&record.value));
        delayed.map(|delayed| queue_txn.expedite(id, delayed)).is_some()
    })
}

/// Applies `action` to as many messages as the entry allows. It returns whether it has affected the message.
fn for_each(
    txn: &mut Txn<'_>,
    queue: &str,
    ids: &[MessageId],
    action: impl Fn(&mut QueueTxn<'_, '_>, MessageId) -> bool,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().takes_message_ids() {
        return Err(StoreRejection::Malformed);
    }
    check_queue(queue)?;
    check_bounds("id", ids.len(), 1, MAX_MESSAGES_PER_ENTRY)?;

    let mut queue_txn = QueueTxn::open(txn, queue);
    let mut examined = 0;
    let mut count = 0;
    for &id in ids {
        examined += 1;
        count += u64::from(action(&mut queue_txn, id));
        if queue_txn.is_over_budget() {
            break;
        }
    }

    queue_txn.finish();
    Ok(Outcome::Examined { ids: examined, count })
}
