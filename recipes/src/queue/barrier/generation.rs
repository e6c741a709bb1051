//! The lifecycle of a barrier queue's generation: items arrive or are withdrawn, and it is released and ends.

use coracle_store::command::Attach;
use coracle_store::{ContentType, Record, Rejection as StoreRejection, SessionId, Value};

use super::{
    BarrierQueueConfig, DeliveryMode, Generation, GenerationRelease, GenerationStage, ItemOutcome, MAX_ITEMS,
    SweepReason, progress,
};
use crate::EventCause;

use crate::queue::keys::{MessageId, ReadyPosition};
use crate::queue::state::{BarrierMessageRole, DeliveryHistory, ItemArrival, MessageBody};
use crate::queue::txn::{NewMessage, QueueTxn};
use crate::queue::{Kind, Message, Receipt, Rejection, Sent, decoded, encoded, timers};

/// The slot for the finalizers of generations that are not drained in order.
pub(crate) const UNORDERED_SLOT: u64 = u64::MAX;

impl QueueTxn<'_, '_> {
    /// Returns the generation in `slot`. If none is stored, returns a new one with the next number.
    pub fn generation(&self, slot: u64) -> Generation {
        match self.txn.get(&self.keys.generation(slot)) {
            Some(record) => decoded(&record.value),
            None => Generation {
                number: self.head.next_generation(self.txn.view().epoch_start()),
                missing: self.head.declared,
                ..Generation::default()
            },
        }
    }

    pub fn stored_generation(&self, slot: u64) -> Option<Generation> {
        self.txn.get(&self.keys.generation(slot)).map(|record| decoded(&record.value))
    }

    /// Returns the IDs of the items in a slot that are not in flight, oldest first.
    pub fn item_ids(&self, slot: u64) -> impl Iterator<Item = MessageId> {
        let states = self.txn.view().with_prefix(self.keys.order(slot, BarrierMessageRole::Item.order()));
        states.filter_map(|(key, _)| ReadyPosition::from_key(key)).map(|position| position.id)
    }

    pub fn save_generation(&mut self, slot: u64, generation: &Generation) {
        if slot == self.head.filling {
            self.head.generation = self.head.generation.max(generation.number);
        }
        self.put(self.keys.generation(slot), encoded(generation));
    }

    pub fn barrier(&self) -> BarrierQueueConfig {
        self.config.barrier.clone().unwrap_or_default()
    }

    /// Returns whether the items of released generations are delivered to receivers one at a time.
    fn delivers_items(&self) -> bool {
        self.config.barrier.as_ref().is_some_and(|barrier| barrier.delivery == DeliveryMode::Work)
    }

    /// Returns whether a generation must wait until the previous one is done.
    pub fn drains_in_order(barrier: &BarrierQueueConfig) -> bool {
        match barrier.delivery {
            DeliveryMode::Work | DeliveryMode::Batch => true,
            DeliveryMode::Own => barrier.strict,
            DeliveryMode::Broadcast => false,
        }
    }

    /// Returns the counter, `held` or `ready`, that includes a message at this position.
    pub fn counter_for(&mut self, position: ReadyPosition) -> &mut u64 {
        let item = position.order == BarrierMessageRole::Item.order() && self.config.kind == Kind::Barrier;
        let out = self.delivers_items() && self.head.is_draining(position.slot);
        if item && !out { &mut self.head.held } else { &mut self.head.ready }
    }

    /// Handles a send whose item ID is already in the filling generation. It refers to the same item, which is attached
    /// to the session of the latest send. Returns `None` for a new item.
    pub fn existing_item(
        &mut self,
        message: &Message,
        session: Option<SessionId>,
    ) -> Result<Option<Sent>, StoreRejection> {
        let slot = self.head.filling;
        let Some(item) = &message.item else { return Ok(None) };
        let Some(record) = self.txn.get(&self.keys.named_item(slot, item)) else { return Ok(None) };
        let id: MessageId = decoded(&record.value);
        let key = self.keys.ready(ReadyPosition { slot, order: BarrierMessageRole::Item.order(), id });
        if let Some(record) = self.txn.get(&key).cloned()
            && record.session() != session
        {
            self.check_holds(session)?;
            self.txn.put(key, record.value.clone(), ContentType::Binary, session);
        }
        let generation = Some(self.generation(slot).number);
        Ok(Some(Sent { id, duplicate: true, generation, session }))
    }

    fn check_holds(&mut self, session: Option<SessionId>) -> Result<(), StoreRejection> {
        match session {
            Some(session) => self.txn.attach(&Attach::Session(session), None).map(|_| ()),
            None => Ok(()),
        }
    }

    /// Rejects a new item if the filling generation is full.
    pub fn check_items(&self) -> Result<(), StoreRejection> {
        let live = self.stored_generation(self.head.filling).map_or(0, |generation| generation.live);
        if live >= MAX_ITEMS {
            Err(Rejection::Full { length: live, max_length: MAX_ITEMS }.into())
        } else {
            Ok(())
        }
    }

    /// Adds an item to the filling generation, and releases the generation if its condition is then met.
    pub fn add_item(
        &mut self,
        draft: NewMessage<'_>,
        item: Option<&str>,
        session: Option<SessionId>,
    ) -> Result<Sent, StoreRejection> {
        self.check_holds(session)?;

        let arrival = self.next_arrival(item, draft.names_generation);
        let (id, _) = self.write_body(draft, Some(arrival.clone()));
        let generation = self.hold_item(id, &arrival, session);

        self.release_if_ready();
        Ok(Sent { id, duplicate: false, generation: Some(generation), session })
    }

    /// Returns the place of the next item in the filling generation.
    pub fn next_arrival<'i>(&self, item: Option<&'i str>, names_generation: bool) -> ItemArrival<'i> {
        let slot = self.head.filling;
        ItemArrival {
            slot,
            number: self.generation(slot).arrivals,
            id: item,
            role: BarrierMessageRole::Item,
            is_portable: (self.txn.level().binds_named_items() && !names_generation).then_some(true),
        }
    }

    /// Counts an item in the filling generation, whose number it returns. The item's body must be stored.
    pub fn hold_item(&mut self, id: MessageId, arrival: &ItemArrival<'_>, session: Option<SessionId>) -> u64 {
        let slot = arrival.slot;
        let mut generation = self.generation(slot);
        let position = ReadyPosition { slot, order: BarrierMessageRole::Item.order(), id };
        self.txn.put(
            self.keys.ready(position),
            encoded(DeliveryHistory::default()),
            ContentType::Binary,
            session,
        );

        self.head.held += 1;
        generation.arrivals += 1;
        generation.live += 1;
        if let Some(item) = arrival.id {
            self.put(self.keys.named_item(slot, item), encoded(id));
            if self.txn.get(&self.keys.declared(item)).is_some() {
                generation.missing = generation.missing.saturating_sub(1);
            }
        }

        if generation.since.is_none() {
            generation.since = Some(self.txn.now());
            self.start_deadline(slot, &mut generation);
        }

        self.save_generation(slot, &generation);
        generation.number
    }

    pub fn start_deadline(&mut self, slot: u64, generation: &mut Generation) {
        self.stop_deadline(slot, generation);
        let deadline = self.config.barrier.as_ref().and_then(|barrier| barrier.deadline);
        if let Some(deadline) = deadline
            && let Some(since) = generation.since
        {
            let at = since.after(deadline.after);
            timers::set_deadline(self.txn, &self.keys, slot, at);
            generation.deadline = Some(at);
        }
    }

    pub fn stop_deadline(&mut self, slot: u64, generation: &mut Generation) {
        if let Some(at) = generation.deadline.take() {
            timers::clear_deadline(self.txn, &self.keys, slot, at);
        }
    }

    /// Releases a generation atomically. The cost does not depend on the number of items.
    pub fn release(&mut self, slot: u64, mut generation: Generation, cause: &str) {
        let barrier = self.barrier();
        self.stop_deadline(slot, &mut generation);

        generation.stage = GenerationStage::Released;
        generation.released = Some(GenerationRelease {
            revision: self.txn.revision(),
            at: self.txn.now(),
            size: generation.live,
            cause: cause.into(),
        });
        self.save_generation(slot, &generation);
        self.put(self.keys.released(slot), Value::from(&[][..]));
        self.head.filling += 1;

        if Self::drains_in_order(&barrier) {
            self.count_queued_generation(slot);
            if self.head.front == slot {
                self.drain_next();
            }
            return;
        }

        self.head.front = self.head.filling;
        if barrier.delivery == DeliveryMode::Broadcast
            && let Some((old, before)) = progress::released_before(self.txn.view(), &self.keys, slot)
            && (before + 1 == slot || self.txn.level().binds_named_items())
        {
            self.start_sweep(before, old, SweepReason::Dropped);
        }
    }

    pub fn released_just_now(&self, slot: u64) -> bool {
        let released = self.stored_generation(slot).and_then(|generation| generation.released);
        released.is_some_and(|released| released.revision == self.txn.revision())
    }

    /// Updates a generation after one of its messages was deleted.
    pub fn on_item_ended(&mut self, arrival: &ItemArrival<'_>, end: ItemOutcome) {
        let slot = arrival.slot;
        match arrival.role {
            BarrierMessageRole::Item => {}
            BarrierMessageRole::Batch => {
                let sweep = if end == ItemOutcome::Acked { SweepReason::Acked } else { SweepReason::Dropped };
                return self.on_batch_ended(arrival.number, sweep);
            }
            BarrierMessageRole::Finalizer => return self.finish_generation(arrival.number),
        }

        if let Some(id) = arrival.id {
            self.end_item_id(slot, id);
        }

        let Some(mut generation) = self.stored_generation(slot) else { return };
        generation.live = generation.live.saturating_sub(1);
        match generation.stage {
            GenerationStage::Filling => self.on_held_item_ended(arrival, generation),
            GenerationStage::Released => self.on_released_item_ended(slot, generation, end),
            GenerationStage::Sweeping(_) => self.save_generation(slot, &generation),
        }
    }

    /// Updates a filling generation that has lost an item.
    fn on_held_item_ended(&mut self, arrival: &ItemArrival<'_>, mut generation: Generation) {
        let slot = arrival.slot;
        if arrival.id.is_some_and(|id| self.txn.get(&self.keys.declared(id)).is_some()) {
            generation.missing += 1;
        }

        if generation.live == 0 {
            self.stop_deadline(slot, &mut generation);
            generation.since = None;
            generation.arrivals = 0;
            self.clear_holes(slot);
        } else {
            self.add_hole(slot, arrival.number);
        }
        self.save_generation(slot, &generation);
    }

    /// Counts how an item of a released generation has ended, and completes the generation after its last item.
    fn on_released_item_ended(&mut self, slot: u64, mut generation: Generation, end: ItemOutcome) {
        match end {
            ItemOutcome::Acked => generation.acked += 1,
            ItemOutcome::Dead => generation.dead += 1,
            ItemOutcome::Dropped => generation.dropped += 1,
        }

        let all = generation.live == 0 && !self.is_batch_pending(slot, &generation);
        if all && (self.head.is_draining(slot) || !Self::drains_in_order(&self.barrier())) {
            self.complete(slot, generation);
        } else if all
            && self.txn.level().ends_empty_generations()
            && self.txn.get(&self.keys.finalizer()).is_none()
        {
            // Nothing is left to deliver. Delete the generation now, so that it need not be skipped later.
            self.uncount_queued_generation(&generation);
            self.end_generation(slot);
            self.clear_holes(slot);
        } else {
            self.save_generation(slot, &generation);
        }
    }

    fn is_batch_pending(&self, slot: u64, generation: &Generation) -> bool {
        self.barrier().delivery == DeliveryMode::Batch
            && (slot == self.head.front || generation.is_whole_rerun())
    }

    /// Returns whether a message is a batch whose generation has lost items since its release.
    pub fn is_incomplete_batch(&self, body: &MessageBody<'_>) -> bool {
        let Some(ItemArrival { role: BarrierMessageRole::Batch, number: slot, .. }) = body.item else {
            return false;
        };
        let has_lost_items = |it: Generation| it.released.is_some_and(|released| it.live < released.size);
        self.txn.level().delivers_whole_batches() && self.stored_generation(slot).is_some_and(has_lost_items)
    }

    /// Handles the end of the batch message that represents a whole generation.
    pub fn on_batch_ended(&mut self, slot: u64, sweep: SweepReason) {
        let Some(mut generation) = self.stored_generation(slot) else { return };
        let live = generation.live;
        match sweep {
            SweepReason::Acked => generation.acked += live,
            SweepReason::Dead(_) => generation.dead += live,
            SweepReason::Dropped => generation.dropped += live,
        }
        if live == 0 {
            return self.complete(slot, generation);
        }
        self.start_sweep(slot, generation.clone(), sweep);
        if !self.finalize(slot, generation) {
            self.finish_generation(slot);
        }
    }

    /// Deletes the records of a generation that has no messages left.
    pub fn end_generation(&mut self, slot: u64) {
        self.delete(&self.keys.generation(slot));
        self.delete(&self.keys.released(slot));
    }

    /// Releases or breaks the filling generation, or abandons an incomplete rerun, if its deadline has passed.
    pub fn on_deadline(&mut self, slot: u64) {
        let Some(mut generation) = self.stored_generation(slot) else { return };
        let due = generation.deadline.is_some_and(|at| at <= self.txn.now());
        if due && generation.is_rerun.is_some() {
            return self.abandon_rerun(slot, generation);
        }

        if !due || generation.stage != GenerationStage::Filling || slot != self.head.filling {
            return;
        }
        generation.deadline = None;
        let barrier = self.barrier();
        if barrier.deadline.is_some_and(|deadline| deadline.breaks) {
            self.break_generation(slot, generation, "deadline", barrier.on_break);
        } else {
            self.release(slot, generation, "deadline");
        }
    }

    /// Handles the end of a producer's session, after the store has deleted the item's ready key.
    pub fn on_producer_ended(&mut self, position: ReadyPosition, record: &Record, cause: EventCause) {
        let Some(kept) = self.record(position.id) else { return };
        let generation = self.stored_generation(position.slot);
        let own = self.barrier().delivery == DeliveryMode::Own;
        let stays = generation.is_some_and(|generation| match generation.stage {
            GenerationStage::Filling => false,
            GenerationStage::Released => !own,
            // The sweep acknowledges, dead-letters or counts the item.
            GenerationStage::Sweeping(_) => self.txn.level().sweeps_before_removal(),
        });
        if stays {
            return self.put(self.keys.ready(position), record.value.clone());
        }

        *self.counter_for(position) -= 1;
        let body: MessageBody<'_> = decoded(&kept.value);
        self.delete_message(position.id, &body, ItemOutcome::Dropped, cause);
        self.count_withdrawn(&body, cause);

        // The generation still needs the item, so a resend must not be a duplicate.
        if let Some(dedup_id) = body.dedup_id
            && position.slot == self.head.filling
            && self.sent_within_window(dedup_id) == Some(position.id)
        {
            self.forget_dedup_id(dedup_id);
        }
    }

    /// Returns whether this is a producer's valid receipt for its own item: the item is released and may proceed.
    pub fn is_producer_receipt(&self, receipt: Receipt) -> bool {
        let Some(record) = self.record(receipt.id).filter(|_| self.barrier().delivery == DeliveryMode::Own)
        else {
            return false;
        };
        let body: MessageBody<'_> = decoded(&record.value);
        let Some(arrival) = body.item.filter(|arrival| arrival.role == BarrierMessageRole::Item) else {
            return false;
        };

        let generation = self.stored_generation(arrival.slot);
        let released = generation.and_then(|generation| generation.released);
        let current = released.is_some_and(|released| {
            released.revision == receipt.delivery && receipt.delivery < self.txn.revision()
        });

        current
            && progress::may_proceed(
                self.txn.view(),
                &self.keys,
                &self.config,
                &self.head,
                arrival.slot,
                receipt.id,
            )
    }
}
