//! Removes the items of a generation that has ended, one batch per entry.

use coracle_store::Millis;

use super::{Generation, GenerationStage, ItemOutcome, SweepReason};
use crate::EventCause;
use crate::queue::keys::{MessageId, QueueKeys};
use crate::queue::state::{BarrierMessageRole, MessageBody};
use crate::queue::txn::QueueTxn;
use crate::queue::{Kind, MAX_MESSAGES_PER_ENTRY, decoded, timers};

impl GenerationStage {
    /// Returns the reason of the sweep, unless there is none or it only drops the items.
    fn settling_sweep(&self) -> Option<&SweepReason> {
        match self {
            Self::Sweeping(reason @ (SweepReason::Acked | SweepReason::Dead(_))) => Some(reason),
            Self::Sweeping(SweepReason::Dropped) | Self::Filling | Self::Released => None,
        }
    }
}

impl QueueTxn<'_, '_> {
    /// Schedules the removal of all items in a slot.
    pub fn start_sweep(&mut self, slot: u64, mut generation: Generation, sweep: SweepReason) {
        self.uncount_queued_generation(&generation);
        self.clear_holes(slot);
        if generation.live == 0 {
            return self.end_generation(slot);
        }
        generation.stage = GenerationStage::Sweeping(sweep);
        self.save_generation(slot, &generation);
        timers::set_sweep(self.txn, &self.keys, slot, self.txn.now().after(Millis(1)));
    }

    /// Removes the next batch of items of a generation that is being swept.
    pub fn sweep(&mut self, slot: u64) {
        let Some(generation) = self.stored_generation(slot) else { return };
        let GenerationStage::Sweeping(sweep) = &generation.stage else { return };

        let ids: Vec<MessageId> = self.item_ids(slot).take(MAX_MESSAGES_PER_ENTRY).collect();

        let mut swept = 0;
        for id in &ids {
            if self.is_over_budget() {
                break;
            }
            swept += 1;
            self.sweep_item(*id, sweep);
        }

        if swept == MAX_MESSAGES_PER_ENTRY || swept < ids.len() {
            timers::set_sweep(self.txn, &self.keys, slot, self.txn.now().after(Millis(1)));
        } else if self.stored_generation(slot).is_some_and(|generation| !generation.finalizing) {
            self.end_generation(slot);
        }
    }

    /// Sweeps a message early if it is an item of a generation that was acknowledged or has failed, and returns whether it is. A purge would
    /// otherwise count an item that is acknowledged, or discard one that is about to become a dead letter.
    pub fn sweep_if_ended(&mut self, id: MessageId) -> bool {
        let Some(record) = self.record(id).filter(|_| self.sweeps_before_removal()) else { return false };
        let arrival = decoded::<MessageBody<'_>>(&record.value).item;
        let item = arrival.filter(|arrival| arrival.role == BarrierMessageRole::Item);
        let stage = item.and_then(|item| self.stored_generation(item.slot)).map(|it| it.stage);
        let Some(sweep) = stage.as_ref().and_then(GenerationStage::settling_sweep) else { return false };

        self.sweep_item(id, sweep);
        true
    }

    /// Continues all sweeps as far as this entry allows, before the queue is deleted. Returns whether all are done.
    pub fn finish_sweeps(&mut self) -> bool {
        if !self.sweeps_before_removal() {
            return true;
        }

        let has_items = |it: Generation| it.stage.settling_sweep().is_some() && it.live > 0;
        let generations = self.txn.view().with_prefix(self.keys.generations());
        let sweeping = generations.filter(|(_, record)| has_items(decoded(&record.value)));
        let slots: Vec<u64> = sweeping.filter_map(|(key, _)| QueueKeys::slot_of(key)).collect();

        for slot in slots {
            self.sweep(slot);
            if self.stored_generation(slot).is_some_and(has_items) {
                return false;
            }
        }
        true
    }

    fn sweeps_before_removal(&self) -> bool {
        self.config.kind == Kind::Barrier && self.txn.level().sweeps_before_removal()
    }

    fn sweep_item(&mut self, id: MessageId, sweep: &SweepReason) {
        match sweep {
            SweepReason::Dead(reason) => self.dead_letter_waiting(id, reason),
            SweepReason::Acked => {
                self.remove(id, ItemOutcome::Dropped, EventCause::Acked);
            }
            SweepReason::Dropped => self.drop_counted(id, EventCause::Deleted),
        }
    }
}
