//! Redrive: moves dead letters back to their queues, with their original attributes and in their original order.

use std::sync::Arc;

use coracle_store::auth::{Denial, NameSet, Verb};
use coracle_store::{Key, Principal, Record, Rejection as StoreRejection, Txn, View};

use super::barrier::ItemOutcome;
use super::keys::MessageId;
use super::state::MessageBody;
use super::txn::{NewMessage, QueueTxn};
use super::{
    DEAD_LETTER_SUFFIX, DeadLetterOrigin, Kind, MAX_MESSAGES_PER_ENTRY, Outcome, Rejection, check_queue,
    decoded, legacy, read,
};
use crate::check_bounds;

/// Maximum number of messages that one entry scans. Messages sent directly to a dead-letter queue have no origin, and
/// are skipped unless the request names a destination.
const MAX_SCANNED: usize = 4 * MAX_MESSAGES_PER_ENTRY;
/// Limits on the messages and bytes that one entry moves. The last message may exceed the byte limit.
const MAX_MOVED: usize = 250;
const MAX_MOVED_BYTES: usize = 4 * 1024 * 1024;

/// Which dead letters to move, and where to.
pub(super) struct RedriveBatch<'l> {
    /// The dead-letter queue.
    pub source: String,
    /// A destination that overrides each message's original queue.
    pub to: Option<&'l str>,
    pub limit: usize,
    after: Option<MessageId>,
}

/// A message taken from the dead-letter queue, with its destination and origin.
struct RedrivenMessage {
    target: String,
    death: Option<DeadLetterOrigin>,
    record: Arc<Record>,
}

/// Returns `queue` if it is a dead-letter queue or has none, and otherwise the name of its dead-letter queue.
pub(crate) fn dead_letter_source(view: View<'_>, queue: &str) -> String {
    let of_it = || read::dead_letter(&read::config(view, &super::QueueKeys::new(queue), queue), queue);
    (!queue.ends_with(DEAD_LETTER_SUFFIX)).then(of_it).flatten().unwrap_or_else(|| queue.to_owned())
}

/// Moves one batch of dead letters. `queue` is either the dead-letter queue or the queue that it belongs to.
pub(super) fn redrive(
    txn: &mut Txn<'_>,
    principal: &Principal,
    queue: &str,
    to: Option<&str>,
    limit: u32,
    after: Option<MessageId>,
) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    to.map_or(Ok(()), check_queue)?;
    let limit = limit as usize;
    check_bounds("limit", limit, 1, MAX_MESSAGES_PER_ENTRY)?;
    let source = Some(dead_letter_source(txn.view(), queue))
        .filter(|source| to != Some(source))
        .ok_or(Rejection::NotFound)?;
    let letters = RedriveBatch { source, to, limit, after };
    let mut queue_txn = QueueTxn::open(txn, &letters.source);
    if !queue_txn.txn.level().lossless_redrive() {
        return legacy::redrive(txn, &letters);
    }
    let (mut taken, next) = letters.take(&mut queue_txn);
    queue_txn.save();
    // Restore the send order, which can differ from the order in which the messages were dead-lettered.
    taken.sort_by_key(|(id, letter)| letter.death.as_ref().map_or(*id, |origin| origin.id));
    for (_, letter) in &taken {
        let need = Verb::Write.on(NameSet::One(Key::new(super::RESOURCE_TYPE, letter.target.as_bytes())));
        if !txn.view().is_allowed(principal, &need) {
            return Err(Denial::MissingPermission(need).into());
        }
        txn.check_quota(1)?;
        letter.send(txn);
    }
    Ok(Outcome::Redriven(taken.len() as u64, next))
}

impl RedriveBatch<'_> {
    /// Removes the first ready messages that have a destination. Also returns the ID to continue after, if there may be
    /// more.
    fn take(
        &self,
        queue_txn: &mut QueueTxn<'_, '_>,
    ) -> (Vec<(MessageId, RedrivenMessage)>, Option<MessageId>) {
        let (mut found, mut last, mut bytes) = (Vec::new(), None, 0);
        let view = queue_txn.txn.view();
        let from = self
            .after
            .map_or_else(|| queue_txn.keys.bodies(), |after| queue_txn.keys.body(after).extended(&[&[0]]));
        let bodies = view
            .seek(&from)
            .take_while(|(key, _)| key.as_bytes().starts_with(queue_txn.keys.bodies().as_bytes()));
        let mut more = false;
        for (looked_at, (key, record)) in bodies.enumerate() {
            more = looked_at == MAX_SCANNED
                || found.len() == self.limit.min(MAX_MOVED)
                || bytes >= MAX_MOVED_BYTES;
            if more {
                break;
            }
            last = MessageId::from_end(key.as_bytes());
            let Some(id) = last else { continue };
            let mut body: MessageBody<'_> = decoded(&record.value);
            let origin = body.death.take();
            let target =
                self.to.map(str::to_owned).or(origin.as_ref().map(|origin| origin.queue.to_string()));
            if let Some(target) = target
                && view.get(&queue_txn.keys.ready(QueueTxn::ready_position(id, &body))).is_some()
            {
                bytes += record.value.len();
                found.push((id, RedrivenMessage { target, death: origin, record: record.clone() }));
            }
        }
        for (id, _) in &found {
            queue_txn.remove(*id, ItemOutcome::Acked);
        }
        (found, last.filter(|_| more))
    }
}

impl RedrivenMessage {
    /// Adds the message to its destination, with those original attributes that the destination's kind supports.
    fn send(&self, txn: &mut Txn<'_>) {
        let body: MessageBody<'_> = decoded(&self.record.value);
        let mut queue_txn = QueueTxn::open(txn, &self.target);
        let kind = queue_txn.config.kind;
        let was = self.death.as_ref();
        let draft = NewMessage {
            value: body.value,
            content_type: self.record.content_type.clone(),
            priority: was.and_then(|was| was.priority).filter(|_| kind == Kind::Priority).unwrap_or(0),
            group: was.and_then(|was| was.group.as_deref()).filter(|_| kind != Kind::Barrier),
            expires: None,
            headers: body.headers,
            death: None,
        };
        let slot = queue_txn.head.filling;
        let taken = |name: &&str| queue_txn.txn.get(&queue_txn.keys.named_item(slot, name)).is_some();
        let name = was.and_then(|was| was.item.as_deref()).filter(|name| !taken(name));
        queue_txn.add_unchecked(draft, name);
        queue_txn.finish();
    }
}
