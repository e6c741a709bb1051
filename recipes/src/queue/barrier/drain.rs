//! Drains the released generations of a barrier queue one after another, each followed by its finalizer.

use coracle_store::{ContentType, Trace, Value};

use super::generation::UNORDERED_SLOT;
use super::{DeliveryMode, Finalizer, Generation, GenerationStage, counts};
use crate::queue::decoded;
use crate::queue::keys::{QueueKeys, ReadyPosition};
use crate::queue::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, MessageBody};
use crate::queue::txn::{NewMessage, QueueTxn};

/// Maximum number of empty generations that one entry skips.
const MAX_EMPTY_PER_ENTRY: usize = 256;

impl QueueTxn<'_, '_> {
    /// Starts to deliver the next released generation, skipping those that are done or broken.
    pub fn drain_next(&mut self) {
        let mut ended = 0;
        while self.head.front < self.head.filling {
            let slot = self.head.front;
            let Some(generation) = self.stored_generation(slot) else {
                self.head.front = self.next_slot(slot);
                continue;
            };

            if generation.stage == GenerationStage::Released {
                if generation.live > 0 {
                    return self.start_draining(slot, &generation);
                }

                // All of its items were deleted before it reached the front.
                self.save_generation(slot, &generation);
                if self.finalize(slot, generation) {
                    return;
                }
                self.close_generation(slot);
                ended += 1;
                if ended == MAX_EMPTY_PER_ENTRY && self.txn.level().bounded_entries() {
                    // `front` now points to a deleted generation. The next entry continues after it.
                    return self.schedule_continuation();
                }
            }

            self.head.front += 1;
        }
    }

    /// Continues where [`Self::drain_next`] stopped because of the limit for one entry.
    pub fn resume_draining(&mut self) {
        let slot = self.head.front;
        if slot < self.head.filling && self.stored_generation(slot).is_none() {
            self.drain_next();
        }
    }

    /// Returns the first slot after `slot` that still has a generation, or else the filling slot.
    fn next_slot(&self, slot: u64) -> u64 {
        let from = self.keys.generation(slot);
        let end = self.keys.generation(self.head.filling);
        let next = self.txn.view().span(&from, Some(&end)).next();
        next.and_then(|(key, _)| QueueKeys::slot_of(key)).unwrap_or(self.head.filling)
    }

    /// Makes a generation available to receivers when it reaches the front.
    fn start_draining(&mut self, slot: u64, generation: &Generation) {
        match self.barrier().delivery {
            DeliveryMode::Work => {
                self.head.held -= generation.live;
                self.head.ready += generation.live;
            }
            DeliveryMode::Batch => self.add_system_message(slot, slot, BarrierMessageRole::Batch, generation),
            DeliveryMode::Own | DeliveryMode::Broadcast => {}
        }
    }

    /// Adds a batch or finalizer message to `slot`, for the generation in the slot `of`.
    pub fn add_system_message(
        &mut self,
        slot: u64,
        of: u64,
        role: BarrierMessageRole,
        generation: &Generation,
    ) {
        let stored = self.txn.get(&self.keys.finalizer()).map(|record| decoded::<Finalizer>(&record.value));
        let (headers, json) = counts(generation);
        let (value, content_type) = match (role, stored) {
            (BarrierMessageRole::Finalizer, Some(Finalizer { value: Some(value), content_type })) => {
                (value, content_type)
            }
            _ => (Value::from(json.as_bytes()), ContentType::Json),
        };

        // A finalizer follows no item any more, but the call that has settled the last one.
        let trace = self
            .first_item_trace(of)
            .or_else(|| self.txn.message_trace(None).filter(|_| role != BarrierMessageRole::Batch));
        let draft = NewMessage { trace, ..NewMessage::plain(&value, content_type, headers.to_vec()) };
        let arrival = ItemArrival { slot, number: of, id: None, role, is_portable: None };
        let (id, body) = self.write_body(draft, Some(arrival));
        self.make_ready(id, &body, &DeliveryHistory::default());
    }

    fn first_item_trace(&self, slot: u64) -> Option<Trace> {
        let (key, _) = self.txn.view().forward_from_prefix(self.keys.slot(slot)).next()?;
        let record = self.record(ReadyPosition::from_key(key)?.id)?;
        decoded::<MessageBody<'_>>(&record.value).trace
    }

    /// Finalizes or finishes a generation whose items are all settled.
    pub fn complete(&mut self, slot: u64, generation: Generation) {
        self.save_generation(slot, &generation);
        if !self.finalize(slot, generation) {
            self.finish_generation(slot);
        }
    }

    /// Sends the generation's finalizer. Returns false if there is none to send.
    pub fn finalize(&mut self, slot: u64, mut generation: Generation) -> bool {
        // The counts of a rerun describe the generation only if its whole batch was delivered again.
        let is_partial_rerun = generation.is_rerun.is_some()
            && !(self.barrier().delivery == DeliveryMode::Batch && generation.is_whole_rerun());
        if generation.finalizing || is_partial_rerun || self.txn.get(&self.keys.finalizer()).is_none() {
            return false;
        }

        generation.finalizing = true;
        if let Some(mut kept) = self.stored_generation(slot) {
            kept.finalizing = true;
            self.save_generation(slot, &kept);
        }

        let is_in_order = Self::drains_in_order(&self.barrier()) && generation.is_rerun.is_none();
        let position = if is_in_order { slot } else { UNORDERED_SLOT };
        self.add_system_message(position, slot, BarrierMessageRole::Finalizer, &generation);
        true
    }

    /// Closes a finished generation, and starts the next one if that is already released.
    pub fn finish_generation(&mut self, slot: u64) {
        self.close_generation(slot);
        if slot == self.head.front && self.head.front < self.head.filling {
            self.head.front += 1;
            self.drain_next();
        }
    }

    /// Deletes a finished generation.
    fn close_generation(&mut self, slot: u64) {
        match self.stored_generation(slot) {
            // Keep the record while its items are still being swept.
            Some(mut generation) if generation.live > 0 => {
                generation.finalizing = false;
                self.save_generation(slot, &generation);
            }
            known => {
                if let Some(generation) = known {
                    self.uncount_queued_generation(&generation);
                }
                self.end_generation(slot);
            }
        }
        self.clear_holes(slot);
    }

    /// Counts a newly released generation. Counting starts with a generation that has no other ahead of it.
    pub fn count_queued_generation(&mut self, slot: u64) {
        let before = if self.head.front == slot { Some(0) } else { self.head.queued_generations };
        self.head.queued_generations =
            before.filter(|_| self.txn.level().counts_queued_generations()).map(|count| count + 1);
    }

    /// Stops counting a released generation that is finished or being swept.
    pub fn uncount_queued_generation(&mut self, generation: &Generation) {
        if generation.stage == GenerationStage::Released && generation.is_rerun.is_none() {
            self.head.queued_generations = self.head.queued_generations.map(|count| count.saturating_sub(1));
        }
    }
}
