//! Delivers redriven items in the generation that they named. Requires feature level 11.
//!
//! Such items would otherwise count in the generation that is filling. They form a *rerun* instead: a copy of their
//! released generation in a slot of its own, which is delivered ahead of the others. With `work` delivery, each item is
//! ready at once. With `batch` delivery, the items are held until all are back.

use coracle_store::View;
use minicbor::{Decode, Encode};

use super::generation::UNORDERED_SLOT;
use super::{DeliveryMode, Generation, GenerationRelease, GenerationStage, ordinal};
use crate::EventCause;
use crate::event_detail::explain;
use crate::queue::keys::QueueKeys;
use crate::queue::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, QueueHead};
use crate::queue::txn::{NewMessage, QueueTxn};
use crate::queue::{SkipReason, decoded, read};

/// The slot of a rerun is this number plus the revision of the release. Unlike the generation's number, that revision
/// is unique even if the queue was deleted and created again.
pub(in crate::queue) const FIRST_RERUN_SLOT: u64 = 1 << 63;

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
}

impl ItemBinding {
    /// Checks that the item can return to `queue`. Returns false if that is no longer a barrier queue.
    pub(in crate::queue) fn needs_rerun(&self, view: View<'_>, queue: &str) -> Result<bool, SkipReason> {
        let keys = QueueKeys::current(view, queue);
        let Some(barrier) = read::config(view, &keys, queue).barrier else { return Ok(false) };
        let is_received = matches!(barrier.delivery, DeliveryMode::Work | DeliveryMode::Batch);
        let release = self.release.as_ref().filter(|_| is_received).ok_or(SkipReason::NoOrigin)?;

        let earlier =
            view.get(&keys.generation(rerun_slot(release))).map(|it| decoded::<Generation>(&it.value));
        let is_closed = |rerun: Generation| barrier.delivery == DeliveryMode::Batch && rerun.is_whole_rerun();
        if earlier.is_some_and(is_closed) { Err(SkipReason::NotReady) } else { Ok(true) }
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
        if !self.txn.level().binds_named_items() || arrival.role != BarrierMessageRole::Item {
            return None;
        }
        let generation = self.stored_generation(arrival.slot).filter(|it| it.remembers_items.is_some())?;
        if generation.released.is_none() && arrival.is_portable.is_some() {
            return None;
        }

        let is_batch = self.barrier().delivery == DeliveryMode::Batch;
        Some(ItemBinding {
            generation: generation.number,
            ordinal: ordinal(self.txn.view(), &self.keys, arrival.slot, arrival.number),
            release: generation.released.filter(|release| !is_batch || generation.dead == release.size),
        })
    }

    /// Adds a redriven item to the rerun of its generation. See [`ItemBinding::needs_rerun`].
    pub fn add_to_rerun(&mut self, draft: NewMessage<'_>, item: Option<&str>, binding: &ItemBinding) {
        let release = binding.release.as_ref().expect("only a released generation has a rerun");
        let slot = rerun_slot(release);
        let mut rerun = self.stored_generation(slot).unwrap_or_else(|| Generation {
            number: binding.generation,
            stage: GenerationStage::Released,
            released: Some(release.clone()),
            remembers_items: Some(true),
            is_rerun: Some(true),
            ..Generation::default()
        });

        // The ordinals of a batch were forgotten when it failed, but its items return in order.
        let is_batch = self.barrier().delivery == DeliveryMode::Batch;
        let number = if is_batch { rerun.arrivals } else { binding.ordinal };
        let arrival =
            ItemArrival { slot, number, id: item, role: BarrierMessageRole::Item, is_portable: None };
        let (id, body) = self.write_body(draft, Some(arrival));
        self.make_ready(id, &body, &DeliveryHistory::default());
        explain(self.txn, &self.keys.body(id), EventCause::Redriven, "");

        rerun.arrivals += 1;
        rerun.live += 1;
        self.save_generation(slot, &rerun);
        if is_batch && rerun.arrivals == release.size {
            self.add_system_message(UNORDERED_SLOT, slot, BarrierMessageRole::Batch, &rerun);
        }
    }
}
