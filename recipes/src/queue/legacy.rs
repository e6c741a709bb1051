//! Queue behavior of earlier feature levels, which is needed to replay their log entries.

use coracle_store::{Millis, Purpose, Rejection, Txn};

use super::keys::{MessageId, ReadyPosition};
use super::redrive::RedriveBatch;
use super::state::MessageBody;
use super::txn::{NewMessage, QueueTxn};
use super::{Outcome, decoded, read};
use crate::EventCause;
use crate::queue::barrier::ItemOutcome;

/// How long a receiver had to collect its messages below feature level 3.
pub(super) const COLLECT_TIMEOUT: Millis = Millis(15_000);

/// Returns whether a pause or resume keeps the configuration. Level 1 treated a default configuration as none.
pub(super) fn keeps_config(queue_txn: &QueueTxn<'_, '_>, queue: &str) -> bool {
    queue_txn.config != read::default_config(queue)
}

/// The redrive of level 1. It considers only the first `limit` messages, even those without a destination, and does not
/// restore their priority, group or item ID.
pub(super) fn redrive(txn: &mut Txn<'_>, letters: &RedriveBatch<'_>) -> Result<Outcome, Rejection> {
    let RedriveBatch { source, to, limit, .. } = letters;
    let mut queue_txn = QueueTxn::open(txn, source);
    let ready = queue_txn.txn.view().with_prefix(queue_txn.keys.slot(queue_txn.head.front));
    let ids: Vec<MessageId> = ready
        .filter_map(|(key, _)| ReadyPosition::from_key(key))
        .map(|position| position.id)
        .take(*limit)
        .collect();

    let mut letters = Vec::with_capacity(ids.len());
    for id in ids {
        let record = queue_txn.record(id).expect("a ready message must have a body");
        let origin = decoded::<MessageBody<'_>>(&record.value).death;
        let Some(target) = to.map(str::to_owned).or(origin.map(|origin| origin.queue.into())) else {
            continue;
        };
        queue_txn.remove(id, ItemOutcome::Acked, EventCause::Redriven);
        letters.push((target, record));
    }
    queue_txn.save();

    for (target, record) in &letters {
        let body: MessageBody<'_> = decoded(&record.value);
        txn.check_quota(Purpose::Send, 1)?;
        let draft = NewMessage::copy_of(body, record);
        let mut queue_txn = QueueTxn::open(txn, target);
        queue_txn.add_unchecked(draft, None, EventCause::Redriven, "");
        queue_txn.finish();
    }

    Ok(Outcome::Moved { count: letters.len() as u64, has_more: letters.len() == *limit })
}
