//! Delivers redriven items in the generation that they named. Requires feature level 11.
//!
//! Such items would otherwise count in the generation that is filling. They form a *rerun* instead: a copy of their
//! released generation in a slot of its own, which is delivered ahead of the others. With `work` delivery, each item is
//! ready at once. With `batch` delivery, the items are held until all are back, and become dead letters again if the rest
//! does not follow. A redriven finalizer has a rerun of its own, and stays a dead letter while its items have one.

use coracle_store::{Millis, View};
use minicbor::{Decode, Encode};

use super::generation::UNORDERED_SLOT;
use super::{DeliveryMode, Generation, GenerationRelease, GenerationStage, SweepReason, ordinal};
use crate::EventCause;
use crate::event_detail::explain;
use crate::queue::keys::{MessageId, QueueKeys};
use crate::queue::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, QueueHead};
use crate::queue::txn::{NewMessage, QueueTxn};
use crate::queue::{DeadLetterOrigin, SkipReason, decoded, read, timers};

/// The slot of a rerun is this number plus the revision of the release. Unlike the generation's number, that revision
/// is unique even if the queue was deleted and created again.
pub(in crate::queue) const FIRST_RERUN_SLOT: u64 = 1 << 63;
/// The reruns of finalizers are this far after those of items.
const FINALIZER_SLOT_OFFSET: u64 = 1 << 62;
/// How long the redriven items of a batch wait for the next one.
const INCOMPLETE_RERUN_TIMEOUT: Millis = Millis(10_000);

/// The generation of a dead letter that must not count in another.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ItemBinding {
    #[n(0)]
    generation: u64,
    #[n(1)]
    ordinal: u64,
    /// `None` if the generation cannot be delivered again: it was broken, or its batch was incomplete.
    #[n(2)]
    release: Option<GenerationRelease>,
    #[n(3)]
    is_finalizer: bool,
}

impl ItemBinding {
    /// Checks that the item can return to `queue`. Returns false if that is no longer a barrier queue.
    pub(in crate::queue) fn needs_rerun(&self, view: View<'_>, queue: &str) -> Result<bool, SkipReason> {
        let keys = QueueKeys::current(view, queue);
        let Some(barrier) = read::config(view, &keys, queue).barrier else { return Ok(false) };
        let is_received =
            self.is_finalizer || matches!(barrier.delivery, DeliveryMode::Work | DeliveryMode::Batch);
        let release = self.release.as_ref().filter(|_| is_received).ok_or(SkipReason::NoOrigin)?;

        let earlier =
            view.get(&keys.generation(rerun_slot(release))).map(|it| decoded::<Generation>(&it.value));
        let is_closed = |rerun: Generation| {
            self.is_finalizer
                || rerun.stage != GenerationStage::Released
                || (barrier.delivery == DeliveryMode::Batch && rerun.is_whole_rerun())
        };
        if earlier.is_some_and(is_closed) { Err(SkipReason::NotReady) } else { Ok(true) }
    }

    /// Returns whether this is the finalizer of the item `other`, and so must not be delivered until that is settled.
    pub(in crate::queue) fn finalizes(&self, other: &Self) -> bool {
        self.is_finalizer && !other.is_finalizer && self.release == other.release
    }
}

impl Generation {
    /// Returns whether this is a rerun to which all items have returned.
    pub(super) fn is_whole_rerun(&self) -> bool {
        self.is_rerun.is_some() && self.released.as_ref().is_some_and(|it| self.arrivals >= it.size)
    }
}

impl QueueHead {
    /// Returns whether the generation in this slot is being delivered.
    pub fn is_draining(&self, slot: u64) -> bool {
        (slot == self.front && self.front < self.filling) || slot >= FIRST_RERUN_SLOT
    }
}

/// Returns the first of the slots whose ready messages are deliverable whichever generation is at the front.
pub(in crate::queue) fn first_unordered_slot(delivery: DeliveryMode) -> u64 {
    if delivery == DeliveryMode::Work { FIRST_RERUN_SLOT } else { UNORDERED_SLOT }
}

fn rerun_slot(release: &GenerationRelease) -> u64 {
    FIRST_RERUN_SLOT + release.revision.0
}

impl QueueTxn<'_, '_> {
    /// Returns what binds an item to its generation once it is a dead letter, if anything does. The items of a released
    /// generation stay together if any of them named it.
    pub fn binding_of(&self, arrival: &ItemArrival<'_>) -> Option<ItemBinding> {
        if !self.txn.level().binds_named_items() {
            return None;
        }
        if arrival.role == BarrierMessageRole::Finalizer {
            let Generation { number, released, .. } = self.stored_generation(arrival.number)?;
            return Some(ItemBinding {
                generation: number,
                ordinal: 0,
                release: Some(released?),
                is_finalizer: true,
            });
        }

        let generation = self.stored_generation(arrival.slot).filter(|it| it.remembers_items.is_some())?;
        if generation.released.is_none() && arrival.is_portable.is_some() {
            return None;
        }

        let is_batch = self.barrier().delivery == DeliveryMode::Batch;
        let is_abandoned = generation.is_rerun.is_some() && !generation.is_whole_rerun();
        let can_run_again =
            |release: &GenerationRelease| !is_batch || is_abandoned || generation.dead == release.size;
        let ordinal = match &generation.released {
            // A failed batch has forgotten its withdrawn items, but the others are dead-lettered in order.
            Some(release) if is_batch && generation.is_rerun.is_none() => {
                release.size.saturating_sub(generation.live)
            }
            _ => ordinal(self.txn.view(), &self.keys, arrival.slot, arrival.number),
        };

        Some(ItemBinding {
            generation: generation.number,
            ordinal,
            release: generation.released.filter(can_run_again),
            is_finalizer: false,
        })
    }

    /// Adds a redriven item to the rerun of its generation. See [`ItemBinding::needs_rerun`].
    pub fn add_to_rerun(&mut self, draft: NewMessage<'_>, origin: &DeadLetterOrigin, binding: &ItemBinding) {
        let release = binding.release.as_ref().expect("only a released generation has a rerun");
        let slot = rerun_slot(release);
        let empty = Generation {
            number: binding.generation,
            stage: GenerationStage::Released,
            released: Some(release.clone()),
            remembers_items: Some(true),
            is_rerun: Some(true),
            ..Generation::default()
        };
        if binding.is_finalizer {
            return self.add_redriven_finalizer(draft, slot + FINALIZER_SLOT_OFFSET, empty);
        }
        let mut rerun = self.stored_generation(slot).unwrap_or(empty);

        let is_batch = self.barrier().delivery == DeliveryMode::Batch;
        let item = origin.item.as_deref();
        let role = BarrierMessageRole::Item;
        let arrival = ItemArrival { slot, number: binding.ordinal, id: item, role, is_portable: None };
        // The items of a batch are ordered by their IDs, and may return in any order.
        self.add_redriven(draft, arrival, is_batch.then_some(origin.id));
        rerun.arrivals += 1;
        rerun.live += 1;

        self.stop_deadline(slot, &mut rerun);
        if is_batch && rerun.arrivals < release.size {
            let at = self.txn.now().after(INCOMPLETE_RERUN_TIMEOUT);
            timers::set_deadline(self.txn, &self.keys, slot, at);
            rerun.deadline = Some(at);
        }

        self.save_generation(slot, &rerun);
        if is_batch && rerun.arrivals == release.size {
            self.add_system_message(UNORDERED_SLOT, slot, BarrierMessageRole::Batch, &rerun);
        }
    }

    /// Returns the items of an incomplete batch to the dead-letter queue, where they need attention.
    pub fn abandon_rerun(&mut self, slot: u64, rerun: Generation) {
        self.start_sweep(
            slot,
            Generation { deadline: None, ..rerun },
            SweepReason::Dead("incomplete_batch".into()),
        );
    }

    fn add_redriven_finalizer(&mut self, draft: NewMessage<'_>, mut slot: u64, rerun: Generation) {
        // A generation whose batch was delivered again has several finalizers.
        while self.stored_generation(slot).is_some() {
            slot += 1;
        }
        self.save_generation(slot, &Generation { finalizing: true, ..rerun });

        let role = BarrierMessageRole::Finalizer;
        self.add_redriven(
            draft,
            ItemArrival { slot: UNORDERED_SLOT, number: slot, id: None, role, is_portable: None },
            None,
        );
    }

    fn add_redriven(&mut self, draft: NewMessage<'_>, arrival: ItemArrival<'_>, id: Option<MessageId>) {
        let (id, body) = match id {
            Some(id) => (id, self.write_body_as(id, draft, Some(arrival))),
            None => self.write_body(draft, Some(arrival)),
        };
        self.record_dedup_id_as_delivered(id, &body);
        self.make_ready(id, &body, &DeliveryHistory::default());
        explain(self.txn, &self.keys.body(id), EventCause::Redriven, "");
    }
}
