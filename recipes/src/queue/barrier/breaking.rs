//! Ends the filling generation of a barrier queue without a release, after a break or a restore.
//!
//! The next generation has another number, so an item that named this one must not stay.

use super::{Generation, MAX_ITEMS, OnBreak, SweepReason};
use crate::EventCause;
use crate::event_detail::explain;
use crate::queue::barrier::ItemOutcome;
use crate::queue::decoded;
use crate::queue::keys::MessageId;
use crate::queue::state::MessageBody;
use crate::queue::txn::{NewMessage, QueueTxn};

impl QueueTxn<'_, '_> {
    /// Renumbers the filling generation after a restore, because the old cluster may already have released it.
    pub fn renumber_generation(&mut self) {
        let slot = self.head.filling;
        let Some(filling) = self.stored_generation(slot) else { return };
        if self.has_named_items(&filling) {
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
            OnBreak::CarryOver if !self.has_named_items(&generation) => {
                return self.continue_as_next(slot, generation, reason);
            }
            OnBreak::CarryOver => SweepReason::CarriedOver(dead_letter_reason.into()),
            OnBreak::DeadLetter => SweepReason::Dead(dead_letter_reason.into()),
            OnBreak::Drop => SweepReason::Dropped,
        };

        self.save_generation(slot, &generation);
        self.head.filling += 1;
        self.start_sweep(slot, generation, sweep);
        if self.head.front == slot {
            self.head.front += 1;
        }

        if how == OnBreak::CarryOver {
            let next = Generation { broken: Some(reason.into()), ..self.generation(self.head.filling) };
            self.save_generation(self.head.filling, &next);
        }
    }

    fn has_named_items(&self, generation: &Generation) -> bool {
        self.txn.level().binds_named_items() && generation.remembers_items.is_some() && generation.live > 0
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

    /// Moves an item of a broken generation to the filling one, or dead-letters it if it may not count there.
    pub fn carry_over(&mut self, id: MessageId, reason: &str) {
        let Some(record) = self.record(id) else { return };
        let body: MessageBody<'_> = decoded(&record.value);
        let Some(arrival) = body.item.clone() else { return };

        let filling = self.head.filling;
        let is_taken = |item: &str| self.txn.get(&self.keys.named_item(filling, item)).is_some();
        if arrival.is_portable.is_none()
            || arrival.id.is_some_and(is_taken)
            || self.generation(filling).live >= MAX_ITEMS
        {
            return self.dead_letter_waiting(id, reason);
        }

        let state = self.txn.get(&self.keys.ready(Self::ready_position(id, &body)));
        let session = state.and_then(|record| record.session());
        self.remove(id, ItemOutcome::Dropped, EventCause::Broken);

        let draft = NewMessage { expires: body.expires, ..NewMessage::copy_of(body, &record) };
        let added = self.add_item(draft, arrival.id, session);
        debug_assert!(added.is_ok(), "the session has just lost a key, so it has space for one");
    }
}
