//! Ends the delays and retry backoffs of messages early, with the same effect as their timers. Requires feature level 12.

use coracle_store::{Rejection as StoreRejection, Timestamp, Txn};

use super::keys::MessageId;
use super::state::{Delayed, MessageBody};
use super::txn::QueueTxn;
use super::{MAX_MESSAGES_PER_ENTRY, Outcome, check_queue, decoded, timers};

/// Expedites one batch of the delayed messages in `first..=last`. The oldest come first, so that no message of a group
/// is delivered while an earlier one waits for the next batch.
pub(super) fn expedite(
    txn: &mut Txn<'_>,
    queue: &str,
    first: MessageId,
    last: MessageId,
    is_single: bool,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().expedites_messages() {
        return Err(StoreRejection::Malformed);
    }
    check_queue(queue)?;

    let mut queue_txn = QueueTxn::open(txn, queue);
    let overtaken = if is_single { queue_txn.place_in_group(last) } else { None };
    let first = if is_single && overtaken.is_none() { last } else { first };

    let end = queue_txn.keys.delayed(last);
    let found = queue_txn.txn.view().seek(&queue_txn.keys.delayed(first)).take_while(|(key, _)| **key <= end);
    let batch: Vec<(MessageId, Delayed)> = found
        .filter_map(|(key, record)| Some((MessageId::from_end(key.as_bytes())?, decoded(&record.value))))
        .take(MAX_MESSAGES_PER_ENTRY + 1)
        .collect();

    let mut count = 0;
    let mut next = None;
    for (examined, (id, delayed)) in batch.into_iter().enumerate() {
        if examined == MAX_MESSAGES_PER_ENTRY || queue_txn.is_over_budget() {
            next = Some(id);
            break;
        }
        if let Some((group, until)) = &overtaken
            && queue_txn.place_in_group(id).is_none_or(|(own, at)| own != *group || at > *until)
        {
            continue;
        }

        count += 1;
        queue_txn.expedite(id, delayed);
    }

    if count > 0 {
        queue_txn.finish();
    }
    Ok(Outcome::Expedited { count, next })
}

impl QueueTxn<'_, '_> {
    pub(super) fn expedite(&mut self, id: MessageId, delayed: Delayed) {
        if !self.expedite_suspect(id) {
            timers::clear_delay(self.txn, &self.keys, id, delayed.until);
            self.end_delay_now(id, delayed);
        }
    }

    /// Returns the group that a delayed message has yet to join, and when it would. A retry is still in its group.
    fn place_in_group(&self, id: MessageId) -> Option<(Box<str>, Timestamp)> {
        let delayed: Delayed = decoded(&self.txn.get(&self.keys.delayed(id))?.value);
        let record = self.record(id).filter(|_| !delayed.retry)?;
        let group = decoded::<MessageBody<'_>>(&record.value).group?;
        Some((group.into(), delayed.until))
    }
}
