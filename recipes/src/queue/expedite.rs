//! Ends the delays and retry backoffs of messages early, with the same effect as their timers. Requires feature level 12.

use coracle_store::{Rejection as StoreRejection, Txn};

use super::keys::MessageId;
use super::state::Delayed;
use super::txn::QueueTxn;
use super::{MAX_MESSAGES_PER_ENTRY, Outcome, check_queue, decoded, timers};

/// Expedites one batch of the delayed messages in `first..=last`. The oldest come first, so that no message of a group
/// is delivered while an earlier one waits for the next batch.
pub(super) fn expedite(
    txn: &mut Txn<'_>,
    queue: &str,
    first: MessageId,
    last: MessageId,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().expedites_messages() {
        return Err(StoreRejection::Malformed);
    }
    check_queue(queue)?;

    let mut queue_txn = QueueTxn::open(txn, queue);
    let end = queue_txn.keys.delayed(last);
    let found = queue_txn.txn.view().seek(&queue_txn.keys.delayed(first)).take_while(|(key, _)| **key <= end);
    let batch: Vec<(MessageId, Delayed)> = found
        .filter_map(|(key, record)| Some((MessageId::from_end(key.as_bytes())?, decoded(&record.value))))
        .take(MAX_MESSAGES_PER_ENTRY + 1)
        .collect();

    let mut count = 0;
    let mut next = None;
    for (id, delayed) in batch {
        if count == MAX_MESSAGES_PER_ENTRY as u64 || queue_txn.is_over_budget() {
            next = Some(id);
            break;
        }

        count += 1;
        if !queue_txn.expedite_suspect(id) {
            timers::clear_delay(queue_txn.txn, &queue_txn.keys, id, delayed.until);
            queue_txn.end_delay_now(id, delayed);
        }
    }

    if count > 0 {
        queue_txn.finish();
    }
    Ok(Outcome::Expedited { count, next })
}
