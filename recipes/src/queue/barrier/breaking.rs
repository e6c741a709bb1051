//! Ends the filling generation of a barrier queue without a release, after a break or a restore.
//!
//! The next generation has another number, so an item that named this one must not stay.

use coracle_store::{Cause, Record};

use super::{Generation, OnBreak, SweepReason};
use crate::EventCause;
use crate::event_detail::explain;
use crate::queue::keys::MessageId;
use crate::queue::state::MessageBody;
use crate::queue::txn::QueueTxn;
use crate::queue::{MAX_MESSAGES_PER_ENTRY, decoded};

/// Maximum total size of the values that are carried over from a generation that also has named items.
const MAX_CARRIED_BYTES: usize = 16 * 1024 * 1024;

impl QueueTxn<'_, '_> {
    /// Renumbers the filling generation after a restore, because the old cluster may already have released it.
    pub fn renumber_generation(&mut self) {
        let slot = self.head.filling;
        let Some(filling) = self.stored_generation(slot) else { return };
        if self.has_named_items(slot, &filling) {
            return self.break_generation(slot, filling, "restore", OnBreak::CarryOver);
        }

        let number = self.head.next_generation(self.txn.view().epoch_start());
        self.save_generation(slot, &Generation { number, ..filling });
    }

    /// Ends the filling generation without releasing it.
    pub fn break_generation(&mut self, slot: u64, mut generation: Generation, reason: &str, how: OnBreak) {
        explain(self.txn, &self.keys.generation(slot), EventCause::Broken, reason);
        self.stop_deadline(slot, &mut generation);

        let dead_letter_reason = if reason.is_empty() { "broken" } else { reason };
        let sweep = match how {
            OnBreak::CarryOver if !self.has_named_items(slot, &generation) => {
                return self.continue_as_next(slot, generation, reason);
            }
            OnBreak::CarryOver | OnBreak::DeadLetter => SweepReason::Dead(dead_letter_reason.into()),
            OnBreak::Drop => SweepReason::Dropped,
        };

        self.save_generation(slot, &generation);
        self.head.filling += 1;
        if how == OnBreak::CarryOver {
            self.carry_over(slot, &mut generation, reason);
        }

        self.start_sweep(slot, generation, sweep);
        if self.head.front == slot {
            self.head.front += 1;
        }
    }

    fn has_named_items(&self, slot: u64, generation: &Generation) -> bool {
        let is_named = |record: &Record| {
            decoded::<MessageBody<'_>>(&record.value).item.is_some_and(|it| it.is_portable.is_none())
        };
        self.txn.level().binds_named_items()
            && generation.remembers_items.is_some()
            && self.item_ids(slot).filter_map(|id| self.record(id)).any(|record| is_named(&record))
    }

    /// Carries all items over at once, by giving their slot the next number.
    fn continue_as_next(&mut self, slot: u64, mut generation: Generation, reason: &str) {
        generation.number += 1;
        generation.signals.clear();
        generation.broken = Some(reason.into());
        generation.since = (generation.live > 0).then(|| self.txn.now());
        self.start_deadline(slot, &mut generation);
        self.save_generation(slot, &generation);
    }

    /// Moves the items that did not name a broken generation to the filling one, as far as the limits allow. They keep
    /// their IDs and sessions. This cannot be left to later entries, because the next generation might be released first.
    fn carry_over(&mut self, slot: u64, broken: &mut Generation, reason: &str) {
        let next = Generation { broken: Some(reason.into()), ..self.generation(self.head.filling) };
        self.save_generation(self.head.filling, &next);

        for id in self.portable_items(slot) {
            let record = self.record(id).expect("an item must have a body");
            let mut body: MessageBody<'_> = decoded(&record.value);
            let state = self.txn.take(&self.keys.ready(Self::ready_position(id, &body)), Cause::Command);
            self.head.held -= 1;
            broken.live -= 1;

            let item = body.item.as_ref().and_then(|arrival| arrival.id);
            if let Some(item) = item {
                self.delete(&self.keys.named_item(slot, item));
            }

            let arrival = self.next_arrival(item, false);
            body.item = Some(arrival.clone());
            self.rewrite_body(id, &body, &record);
            self.hold_item(id, &arrival, state.and_then(|state| state.session()));
        }
    }

    /// Returns the oldest items in a slot that may count in another generation, and all that prevent a release.
    fn portable_items(&self, slot: u64) -> Vec<MessageId> {
        let absent = self.barrier().absent;
        let mut portable = Vec::new();
        let mut bytes = 0;

        for id in self.item_ids(slot) {
            let record = self.record(id).expect("an item must have a body");
            let body: MessageBody<'_> = decoded(&record.value);
            let Some(arrival) = body.item.filter(|arrival| arrival.is_portable.is_some()) else { continue };

            bytes += body.value.len();
            let fits = portable.len() < MAX_MESSAGES_PER_ENTRY && bytes <= MAX_CARRIED_BYTES;
            if fits || absent.iter().any(|holding| Some(&**holding) == arrival.id) {
                portable.push(id);
            }
        }
        portable
    }
}
