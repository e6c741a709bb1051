//! Redrive: moves dead letters back to their queues, with their original attributes and in their original order.

use std::sync::Arc;

use coracle_store::auth::{Denial, NameSet, Verb};
use coracle_store::{FeatureLevel, Key, Principal, Purpose, Record, Rejection as StoreRejection, Txn, View};

use super::barrier::ItemOutcome;
use super::barrier::rerun::ItemBinding;
use super::keys::MessageId;
use super::state::MessageBody;
use super::txn::{NewMessage, QueueTxn};
use super::{
    DEAD_LETTER_SUFFIX, DeadLetterOrigin, Kind, MAX_MESSAGES_PER_ENTRY, Outcome, Rejection, SkipReason,
    SkippedMessage, check_queue, decoded, groups, legacy, read,
};
use crate::{EventCause, check_bounds};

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
    /// The ID in the dead-letter queue.
    id: MessageId,
    target: String,
    death: Option<DeadLetterOrigin>,
    /// Set if the message returns to the generation that it named.
    rerun_of: Option<Box<ItemBinding>>,
    record: Arc<Record>,
}

/// Returns `queue` if it is a dead-letter queue or has none, and otherwise the name of its dead-letter queue.
#[must_use]
pub fn dead_letter_source(view: View<'_>, queue: &str) -> String {
    let of_it = || read::dead_letter(&read::config(view, &super::QueueKeys::new(queue), queue), queue);
    (!queue.ends_with(DEAD_LETTER_SUFFIX)).then(of_it).flatten().unwrap_or_else(|| queue.to_owned())
}

/// Returns the most IDs that one operation can list.
#[must_use]
pub fn max_ids(level: FeatureLevel) -> usize {
    if level.takes_message_ids() { MAX_MESSAGES_PER_ENTRY } else { 100 }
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

    let letters = RedriveBatch { source: source_for(txn.view(), queue, to)?, to, limit, after };
    let queue_txn = QueueTxn::open(txn, &letters.source);
    if !queue_txn.txn.level().lossless_redrive() {
        return legacy::redrive(txn, &letters);
    }

    let (found, next) = letters.find(&queue_txn);
    let count = found.len() as u64;
    remove_all(queue_txn, &found);
    send_all(txn, principal, found)?;
    Ok(Outcome::Redriven(count, next))
}

/// Moves the named dead letters, as far as one entry allows, and reports those that cannot be moved.
pub(super) fn redrive_ids(
    txn: &mut Txn<'_>,
    principal: &Principal,
    queue: &str,
    to: Option<&str>,
    ids: &[MessageId],
) -> Result<Outcome, StoreRejection> {
    if !txn.level().redrive_by_id() {
        return Err(StoreRejection::Malformed);
    }
    check_queue(queue)?;
    to.map_or(Ok(()), check_queue)?;
    check_bounds("id", ids.len(), 1, max_ids(txn.level()))?;

    let source = source_for(txn.view(), queue, to)?;
    let queue_txn = QueueTxn::open(txn, &source);

    let mut found = Vec::<RedrivenMessage>::new();
    let mut skipped = Vec::new();
    let mut bytes = 0;
    for &id in ids {
        if found.len() == MAX_MOVED || bytes >= MAX_MOVED_BYTES {
            break;
        }
        // A repeated ID must not copy the message.
        let record = queue_txn.record(id).filter(|_| found.iter().all(|letter| letter.id != id));
        match record
            .ok_or(SkipReason::NotFound)
            .and_then(|it| RedrivenMessage::new(&queue_txn, id, &it, to, &found))
        {
            Ok(letter) => {
                bytes += letter.record.value.len();
                found.push(letter);
            }
            Err(reason) => skipped.push(SkippedMessage { id, reason }),
        }
    }

    let count = found.len() as u64;
    remove_all(queue_txn, &found);
    send_all(txn, principal, found)?;
    Ok(Outcome::RedrivenIds(count, skipped))
}

/// Returns the dead-letter queue from which a redrive takes messages. It must differ from the destination.
fn source_for(view: View<'_>, queue: &str, to: Option<&str>) -> Result<String, Rejection> {
    Some(dead_letter_source(view, queue)).filter(|source| to != Some(source)).ok_or(Rejection::NotFound)
}

/// Removes messages from the dead-letter queue.
fn remove_all(mut queue_txn: QueueTxn<'_, '_>, letters: &[RedrivenMessage]) {
    for letter in letters {
        queue_txn.remove(letter.id, ItemOutcome::Acked, EventCause::Redriven);
    }
    if queue_txn.config.flow.is_some() {
        // Saving cancels the timer of a token that has just arrived, so its receiver must be served now.
        queue_txn.assign();
    }
    queue_txn.save();
}

/// Adds messages to their destinations, to which `principal` must be allowed to write.
fn send_all(
    txn: &mut Txn<'_>,
    principal: &Principal,
    mut letters: Vec<RedrivenMessage>,
) -> Result<(), StoreRejection> {
    // Restore the send order, which can differ from the order in which the messages were dead-lettered.
    letters.sort_by_key(|letter| letter.death.as_ref().map_or(letter.id, |origin| origin.id));

    for letter in &letters {
        let need = Verb::Write.on(NameSet::One(Key::new(super::RESOURCE_TYPE, letter.target.as_bytes())));
        if !txn.view().is_allowed(principal, &need) {
            return Err(Denial::MissingPermission(need).into());
        }
        if txn.level().quota_by_net_growth() {
            txn.check_role_limit(1)?;
        } else {
            txn.check_quota(Purpose::Send, 1)?;
        }

        letter.send(txn);
    }
    Ok(())
}

impl RedriveBatch<'_> {
    /// Finds the first ready messages that have a destination. Also returns the ID to continue after, if there may be
    /// more.
    fn find(&self, queue_txn: &QueueTxn<'_, '_>) -> (Vec<RedrivenMessage>, Option<MessageId>) {
        let mut found = Vec::new();
        let mut last = None;
        let mut bytes = 0;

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
            if let Ok(letter) = RedrivenMessage::new(queue_txn, id, record, self.to, &found) {
                bytes += record.value.len();
                found.push(letter);
            }
        }

        (found, last.filter(|_| more))
    }
}

impl RedrivenMessage {
    /// Prepares to move a message of the dead-letter queue to `to`, or else to its original queue. The
    /// `earlier` ones move in the same entry.
    fn new(
        queue_txn: &QueueTxn<'_, '_>,
        id: MessageId,
        record: &Arc<Record>,
        to: Option<&str>,
        earlier: &[Self],
    ) -> Result<Self, SkipReason> {
        let mut body: MessageBody<'_> = decoded(&record.value);
        let death = body.death.take();
        let target =
            to.or(death.as_ref().map(|origin| &*origin.queue)).ok_or(SkipReason::NoOrigin)?.to_owned();

        queue_txn
            .txn
            .get(&queue_txn.keys.ready(groups::position_if_ready(
                queue_txn.txn.view(),
                &queue_txn.keys,
                id,
                &body,
            )))
            .ok_or(SkipReason::NotReady)?;

        // With an explicit destination, an item is a new message there.
        let mut rerun_of = death.as_ref().and_then(|origin| origin.binding.clone()).filter(|_| to.is_none());
        if let Some(binding) = &rerun_of
            && !binding.needs_rerun(queue_txn.txn.view(), &target)?
        {
            rerun_of = None;
        }

        let mut reruns = earlier.iter().filter_map(|it| it.rerun_of.as_ref());
        if rerun_of.as_ref().is_some_and(|binding| reruns.any(|other| binding.finalizes(other))) {
            return Err(SkipReason::NotReady);
        }
        Ok(Self { id, target, death, rerun_of, record: record.clone() })
    }

    /// Adds the message to its destination, with those original attributes that the destination's kind supports.
    fn send(&self, txn: &mut Txn<'_>) {
        let body: MessageBody<'_> = decoded(&self.record.value);
        let mut queue_txn = QueueTxn::open(txn, &self.target);
        let kind = queue_txn.config.kind;
        let was = self.death.as_ref();
        let follows_messages = queue_txn.txn.level().follows_messages();

        let draft = NewMessage {
            priority: was.and_then(|was| was.priority).filter(|_| kind == Kind::Priority).unwrap_or(0),
            group: was.and_then(|was| was.group.as_deref()).filter(|_| kind != Kind::Barrier),
            dedup_id: was.and_then(|was| was.dedup_id.as_deref()),
            redriven_from: was.filter(|_| follows_messages).map(|was| (was.queue.clone(), was.id)),
            ..NewMessage::copy_of(body, &self.record)
        };

        if let Some(origin) = was
            && let Some(binding) = &self.rerun_of
        {
            queue_txn.add_to_rerun(draft, origin, binding);
        } else {
            let slot = queue_txn.head.filling;
            let is_free = |name: &&str| queue_txn.txn.get(&queue_txn.keys.named_item(slot, name)).is_none();
            let name = was.and_then(|was| was.item.as_deref()).filter(is_free);
            queue_txn.add_unchecked(draft, name, EventCause::Redriven, "");
        }
        queue_txn.finish();
    }
}
