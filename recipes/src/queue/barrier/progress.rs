//! Read-only access to barrier queues: the progress of generations, and the state of a producer's own item.

use std::cmp::Ordering;

use coracle_store::{Key, Revision, Selection, View};

use super::rerun::FIRST_RERUN_SLOT;
use super::{DeliveryMode, Generation, GenerationStage};
use crate::queue::keys::{MessageId, QueueKeys, ReadyPosition};
use crate::queue::read;
use crate::queue::state::{BarrierMessageRole, MessageBody, QueueHead};
use crate::queue::{BarrierQueueConfig, Config, MessageHandle, decoded};
use crate::shared::names;

/// The progress of a barrier queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BarrierProgress {
    /// The complete barrier configuration.
    pub barrier: BarrierQueueConfig,
    /// The generation that is filling.
    pub filling: Generation,
    /// Up to 100 of the IDs in `contains` that have not arrived.
    pub missing: Vec<Box<str>>,
    /// The IDs in `absent` that have arrived.
    pub blocking: Vec<Box<str>>,
    /// The generation that is being delivered.
    pub draining: Option<Generation>,
    /// The number of released generations that wait to be delivered.
    pub waiting: u64,
}

/// The state of a producer's own item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnItemState {
    /// The item is in the filling generation, which has `items` items.
    Filling { generation: u64, items: u64 },
    Released {
        generation: u64,
        ordinal: u64,
        size: u64,
        /// The revision that forms the receipt, together with the message ID.
        delivery: Revision,
        /// Whether the producer may proceed. This is always true unless the queue is `strict`.
        turn: bool,
    },
    /// The item was withdrawn, settled or swept.
    Gone,
}

/// Maximum number of missing IDs that are listed.
const MAX_LISTED_MISSING: usize = 100;

/// Returns a barrier queue's progress, or `None` if the queue is not a barrier queue.
#[must_use]
pub fn progress(view: View<'_>, queue: &str) -> Option<BarrierProgress> {
    let keys = QueueKeys::current(view, queue);
    let barrier = with_large_fields(view, &keys, read::config(view, &keys, queue)).barrier?;
    let head = head(view, &keys);

    let filling = generation(view, &keys, head.filling).unwrap_or_else(|| Generation {
        number: head.next_generation(view.epoch_start()),
        missing: head.declared,
        ..Generation::default()
    });
    let has_arrived = |id: &str| view.get(&keys.named_item(head.filling, id)).is_some();
    let missing = barrier.contains.iter().filter(|id| !has_arrived(id));
    let draining = (head.front < head.filling).then(|| generation(view, &keys, head.front)).flatten();
    let first = draining.as_ref().is_some_and(|draining| draining.stage == GenerationStage::Released);

    Some(BarrierProgress {
        missing: missing.take(MAX_LISTED_MISSING).cloned().collect(),
        blocking: barrier.absent.iter().filter(|id| has_arrived(id)).cloned().collect(),
        waiting: count_queued_generations(view, &keys, &head).saturating_sub(u64::from(first)),
        draining,
        filling,
        barrier,
    })
}

/// Counts the released generations that are drained in order and are not done.
fn count_queued_generations(view: View<'_>, keys: &QueueKeys, head: &QueueHead) -> u64 {
    let counted = || {
        let generations = view.with_prefix(keys.generations());
        let released = generations.map(|(_, record)| decoded::<Generation>(&record.value).stage);
        released.filter(|stage| *stage == GenerationStage::Released).count() as u64
    };
    if head.front < head.filling { head.queued_generations.unwrap_or_else(counted) } else { 0 }
}

/// Completes a configuration with the barrier fields that are stored under their own keys.
pub(in crate::queue) fn with_large_fields(view: View<'_>, keys: &QueueKeys, mut config: Config) -> Config {
    if let Some(barrier) = &mut config.barrier {
        let prefix = keys.all_declared();
        let id = |key: &coracle_store::Key| {
            names::split(&key.as_bytes()[prefix.as_bytes().len()..]).map(|(id, _)| id.into())
        };
        barrier.contains = view.with_prefix(prefix.clone()).filter_map(|(key, _)| id(key)).collect();
        barrier.finalizer = view.get(&keys.finalizer()).map(|record| decoded(&record.value));
    }
    config
}

/// Returns the state of an item for its producer.
#[must_use]
pub fn own_item_state(view: View<'_>, queue: &str, id: MessageId) -> OwnItemState {
    let keys = QueueKeys::current(view, queue);
    let Some(record) = view.get(&keys.body(id)) else { return OwnItemState::Gone };
    let body: MessageBody<'_> = decoded(&record.value);
    let Some(arrival) = body.item.filter(|arrival| arrival.role == BarrierMessageRole::Item) else {
        return OwnItemState::Gone;
    };
    let Some(found) = generation(view, &keys, arrival.slot) else { return OwnItemState::Gone };

    match (found.stage, found.released) {
        (GenerationStage::Filling, _) => {
            OwnItemState::Filling { generation: found.number, items: found.live }
        }
        (GenerationStage::Released, Some(released)) => {
            let head = head(view, &keys);
            let config = read::config(view, &keys, queue);
            OwnItemState::Released {
                generation: found.number,
                ordinal: super::ordinal(view, &keys, arrival.slot, arrival.number),
                size: released.size,
                delivery: released.revision,
                turn: may_proceed(view, &keys, &config, &head, arrival.slot, id),
            }
        }
        (GenerationStage::Released | GenerationStage::Sweeping(_), _) => OwnItemState::Gone,
    }
}

/// Returns whether a released item may proceed. With `strict`, it must be the first item of the front generation.
pub(in crate::queue) fn may_proceed(
    view: View<'_>,
    keys: &QueueKeys,
    config: &Config,
    head: &QueueHead,
    slot: u64,
    id: MessageId,
) -> bool {
    let strict = config
        .barrier
        .as_ref()
        .is_some_and(|barrier| barrier.delivery == DeliveryMode::Own && barrier.strict);
    if !strict {
        return true;
    }
    let first =
        view.forward_from_prefix(keys.slot(slot)).next().and_then(|(key, _)| ReadyPosition::from_key(key));
    slot == head.front && first.is_some_and(|first| first.id == id)
}

/// Returns the keys that a producer watches while it waits for its own item: the item itself, and whatever must happen
/// before it may proceed. Settling an item therefore wakes only the next producer.
#[must_use]
pub fn own_item_watch_keys(view: View<'_>, queue: &str, id: MessageId) -> Vec<Key> {
    let keys = QueueKeys::current(view, queue);
    let mut watched = vec![keys.body(id)];
    let Some(record) = view.get(&keys.body(id)) else { return watched };
    let Some(arrival) = decoded::<MessageBody<'_>>(&record.value).item else { return watched };
    let slot = arrival.slot;
    if view.get(&keys.released(slot)).is_none() {
        watched.push(keys.released(slot));
        return watched;
    }
    let position = ReadyPosition { slot, order: BarrierMessageRole::Item.order(), id };
    let before = |first: Key, end: Key| view.span(&first, Some(&end)).next_back().map(|(key, _)| key.clone());
    let item = before(keys.slot(slot), keys.ready(position));
    let generation = || before(keys.generations(), keys.generation(slot));
    watched.push(item.or_else(generation).unwrap_or_else(|| keys.head()));
    watched
}

/// Selects the keys to watch for the next release. This includes the configuration key, because a deleted queue may
/// start a new incarnation whose release keys have a different prefix.
#[must_use]
pub fn release_selections(view: View<'_>, queue: &str) -> [Selection; 2] {
    let keys = QueueKeys::current(view, queue);
    [Selection::Prefix(keys.releases().as_bytes().to_vec()), Selection::Key(keys.config())]
}

/// Returns the newest released generation of a broadcast queue, with its slot, if its number is greater than `after`.
#[must_use]
pub fn broadcast(view: View<'_>, queue: &str, after: u64) -> Option<(Generation, u64)> {
    let keys = QueueKeys::current(view, queue);
    released_before(view, &keys, head(view, &keys).filling).filter(|(found, _)| found.number > after)
}

/// Returns the newest released generation before a slot, with its own slot. It skips those that were broken since.
pub(super) fn released_before(view: View<'_>, keys: &QueueKeys, slot: u64) -> Option<(Generation, u64)> {
    let newest_first = view.span(&keys.generations(), Some(&keys.generation(slot))).rev();
    let mut generations = newest_first.map(|(key, record)| (decoded::<Generation>(&record.value), key));
    let (found, key) = generations.find(|(generation, _)| generation.released.is_some())?;
    (found.stage == GenerationStage::Released).then_some((found, QueueKeys::slot_of(key)?))
}

/// Finds the slot that has a generation's items. That is its rerun once the original has none left.
#[must_use]
pub fn slot_of(view: View<'_>, queue: &str, number: u64) -> Option<u64> {
    let keys = QueueKeys::current(view, queue);
    let original = original_slot(view, &keys, number);
    if original.and_then(|slot| generation(view, &keys, slot)).is_some_and(|it| it.live > 0) {
        return original;
    }

    let mut reruns = view.span(&keys.generation(FIRST_RERUN_SLOT), Some(&keys.generation(u64::MAX)));
    let rerun = reruns.find(|(_, record)| decoded::<Generation>(&record.value).number == number);
    rerun.and_then(|(key, _)| QueueKeys::slot_of(key)).or(original)
}

/// Finds a generation's slot by binary search. Slots and numbers increase together, and the number is the greater.
pub(super) fn original_slot(view: View<'_>, keys: &QueueKeys, number: u64) -> Option<u64> {
    let mut from = 0;
    let mut end = number.min(FIRST_RERUN_SLOT);

    while from < end {
        let middle = from + (end - from) / 2;
        let next = view.span(&keys.generation(middle), Some(&keys.generation(end))).next();
        let Some((key, record)) = next else {
            end = middle;
            continue;
        };

        let slot = QueueKeys::slot_of(key)?;
        match decoded::<Generation>(&record.value).number.cmp(&number) {
            Ordering::Equal => return Some(slot),
            Ordering::Less => from = slot + 1,
            Ordering::Greater => end = middle,
        }
    }

    None
}

/// Returns up to `limit` items of a slot in order, starting after the item `after`.
#[must_use]
pub fn items(
    view: View<'_>,
    queue: &str,
    slot: u64,
    after: Option<MessageId>,
    limit: usize,
) -> Vec<MessageHandle> {
    crate::queue::pagination::items_of(view, &QueueKeys::current(view, queue), slot, after, limit)
}

fn head(view: View<'_>, keys: &QueueKeys) -> QueueHead {
    view.get(&keys.head()).map_or_default(|record| decoded(&record.value))
}

fn generation(view: View<'_>, keys: &QueueKeys, slot: u64) -> Option<Generation> {
    view.get(&keys.generation(slot)).map(|record| decoded(&record.value))
}
