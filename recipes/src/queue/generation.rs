//! The lifecycle of a barrier queue's generation: items arrive or are withdrawn, and it is released or broken.

use coracle_store::command::Attach;
use coracle_store::{ContentType, Millis, Record, Refusal as StoreRefusal, SessionId, Value};

use super::barrier::{Barrier, End, Generation, HandOut, ITEMS, OnBreak, Released, Stage, Sweep};
use super::desk::{Desk, Draft};
use super::keys::{MessageId, Position};
use super::state::{Arrival, Body, Role, Tally};
use super::{Kind, Message, Receipt, Refusal, SLICE, Sent, decoded, encoded, time};

/// The slot for the finalizers of generations that are not drained in order.
pub(super) const ASIDE: u64 = u64::MAX;

impl Desk<'_, '_> {
    /// Returns the generation in `slot`. If none is stored, returns a new one with the next number.
    pub fn generation(&self, slot: u64) -> Generation {
        match self.txn.get(&self.keys.generation(slot)) {
            Some(record) => decoded(&record.value),
            None => Generation {
                number: self.head.next_generation(self.txn.view().epoch()),
                missing: self.head.declared,
                ..Generation::default()
            },
        }
    }

    pub fn known_generation(&self, slot: u64) -> Option<Generation> {
        self.txn.get(&self.keys.generation(slot)).map(|record| decoded(&record.value))
    }

    pub fn keep_generation(&mut self, slot: u64, generation: &Generation) {
        if slot == self.head.filling {
            self.head.generation = self.head.generation.max(generation.number);
        }
        self.put(self.keys.generation(slot), encoded(generation));
    }

    /// Renumbers the filling generation after a restore, because the old cluster may already have released it.
    pub fn count_anew(&mut self) {
        if let Some(filling) = self.known_generation(self.head.filling) {
            let number = self.head.next_generation(self.txn.view().epoch());
            self.keep_generation(self.head.filling, &Generation { number, ..filling });
        }
    }

    pub fn barrier(&self) -> Barrier {
        self.config.barrier.clone().unwrap_or_default()
    }

    /// Returns whether the items of released generations are delivered to receivers one at a time.
    fn works(&self) -> bool {
        self.config.barrier.as_ref().is_some_and(|barrier| barrier.delivery == HandOut::Work)
    }

    /// Returns whether a generation must wait until the previous one is done.
    pub fn in_turn(barrier: &Barrier) -> bool {
        match barrier.delivery {
            HandOut::Work | HandOut::Batch => true,
            HandOut::Own => barrier.strict,
            HandOut::Broadcast => false,
        }
    }

    /// Returns the counter, `held` or `ready`, that includes a message at this position.
    pub fn counted(&mut self, place: Position) -> &mut u64 {
        let item = place.order == Role::Item.order() && self.config.kind == Kind::Barrier;
        let out = self.works() && place.slot == self.head.front && self.head.front < self.head.filling;
        if item && !out { &mut self.head.held } else { &mut self.head.ready }
    }

    /// Handles a send whose item ID is already in the filling generation. It refers to the same item, which is attached
    /// to the session of the latest send. Returns `None` for a new item.
    pub fn known_item(
        &mut self,
        message: &Message,
        session: Option<SessionId>,
    ) -> Result<Option<Sent>, StoreRefusal> {
        let slot = self.head.filling;
        let Some(item) = &message.item else { return Ok(None) };
        let Some(record) = self.txn.get(&self.keys.present(slot, item)) else { return Ok(None) };
        let id: MessageId = decoded(&record.value);
        let key = self.keys.ready(Position { slot, order: Role::Item.order(), id });
        if let Some(record) = self.txn.get(&key).cloned()
            && record.session != session
        {
            self.check_holds(session)?;
            self.txn.put(key, record.value.clone(), ContentType::Binary, session);
        }
        let generation = Some(self.generation(slot).number);
        Ok(Some(Sent { id, duplicate: true, generation, session }))
    }

    fn check_holds(&mut self, session: Option<SessionId>) -> Result<(), StoreRefusal> {
        match session {
            Some(session) => self.txn.attach(&Attach::Session(session), None).map(|_| ()),
            None => Ok(()),
        }
    }

    /// Rejects a new item if the filling generation is full.
    pub fn check_items(&self) -> Result<(), StoreRefusal> {
        let live = self.known_generation(self.head.filling).map_or(0, |generation| generation.live);
        if live >= ITEMS { Err(Refusal::Full(live, ITEMS).into()) } else { Ok(()) }
    }

    /// Adds an item to the filling generation, and releases the generation if its condition is then met.
    pub fn arrive(
        &mut self,
        draft: Draft<'_>,
        item: Option<&str>,
        session: Option<SessionId>,
    ) -> Result<Sent, StoreRefusal> {
        let slot = self.head.filling;
        let mut generation = self.generation(slot);
        self.check_holds(session)?;
        let arrival = Arrival { slot, number: generation.arrivals, id: item, role: Role::Item };
        let (id, _) = self.write(draft, Some(arrival));
        let place = Position { slot, order: Role::Item.order(), id };
        self.txn.put(self.keys.ready(place), encoded(Tally::default()), ContentType::Binary, session);
        self.head.held += 1;
        generation.arrivals += 1;
        generation.live += 1;
        if let Some(item) = item {
            self.put(self.keys.present(slot, item), encoded(id));
            if self.txn.get(&self.keys.declared(item)).is_some() {
                generation.missing = generation.missing.saturating_sub(1);
            }
        }
        if generation.since.is_none() {
            generation.since = Some(self.txn.now());
            self.start_deadline(slot, &mut generation);
        }
        let number = generation.number;
        self.keep_generation(slot, &generation);
        self.evaluate();
        Ok(Sent { id, duplicate: false, generation: Some(number), session })
    }

    pub fn start_deadline(&mut self, slot: u64, generation: &mut Generation) {
        self.stop_deadline(slot, generation);
        let deadline = self.config.barrier.as_ref().and_then(|barrier| barrier.deadline);
        if let (Some(deadline), Some(since)) = (deadline, generation.since) {
            let at = since.after(deadline.after);
            time::set_deadline(self.txn, &self.keys, slot, at);
            generation.deadline = Some(at);
        }
    }

    fn stop_deadline(&mut self, slot: u64, generation: &mut Generation) {
        if let Some(at) = generation.deadline.take() {
            time::clear_deadline(self.txn, &self.keys, slot, at);
        }
    }

    /// Releases a generation atomically. The cost does not depend on the number of items.
    pub fn release(&mut self, slot: u64, mut generation: Generation, cause: &str) {
        let barrier = self.barrier();
        self.stop_deadline(slot, &mut generation);
        generation.stage = Stage::Released;
        generation.released = Some(Released {
            revision: self.txn.revision(),
            at: self.txn.now(),
            size: generation.live,
            cause: cause.into(),
        });
        self.keep_generation(slot, &generation);
        self.put(self.keys.released(slot), Value::from(&[][..]));
        self.head.filling += 1;
        if Self::in_turn(&barrier) {
            self.join_line(slot);
            if self.head.front == slot {
                self.begin();
            }
            return;
        }
        self.head.front = self.head.filling;
        if barrier.delivery == HandOut::Broadcast
            && let Some(before) = slot.checked_sub(1)
            && let Some(old) = self.known_generation(before).filter(|old| old.stage == Stage::Released)
        {
            self.sweep_out(before, old, Sweep::Dropped);
        }
    }

    pub fn released_just_now(&self, slot: u64) -> bool {
        let released = self.known_generation(slot).and_then(|generation| generation.released);
        released.is_some_and(|released| released.revision == self.txn.revision())
    }

    /// Updates a generation after one of its messages was deleted.
    pub fn ended(&mut self, arrival: &Arrival<'_>, end: End) {
        let slot = arrival.slot;
        match arrival.role {
            Role::Item => {}
            Role::Batch => {
                let sweep = if end == End::Acked { Sweep::Acked } else { Sweep::Dropped };
                return self.batch_ended(arrival.number, sweep);
            }
            Role::Finalizer => return self.done(arrival.number),
        }
        if let Some(id) = arrival.id {
            self.delete(&self.keys.present(slot, id));
        }
        let Some(mut generation) = self.known_generation(slot) else { return };
        generation.live = generation.live.saturating_sub(1);
        match generation.stage {
            Stage::Filling => {
                if arrival.id.is_some_and(|id| self.txn.get(&self.keys.declared(id)).is_some()) {
                    generation.missing += 1;
                }
                if generation.live == 0 {
                    self.stop_deadline(slot, &mut generation);
                    (generation.since, generation.arrivals) = (None, 0);
                    self.fill_holes(slot);
                } else {
                    self.dig(slot, arrival.number);
                }
                self.keep_generation(slot, &generation);
            }
            Stage::Released => {
                match end {
                    End::Acked => generation.acked += 1,
                    End::Dead => generation.dead += 1,
                    End::Dropped => generation.dropped += 1,
                }
                let all = generation.live == 0 && !self.batch_is_out(slot);
                if all && (slot == self.head.front || !Self::in_turn(&self.barrier())) {
                    self.complete(slot, generation);
                } else if all && !self.is_former() && self.txn.get(&self.keys.finalizer()).is_none() {
                    // Nothing is left to deliver. Delete the generation now, so that it need not be skipped later.
                    self.leave_line(&generation);
                    self.end_generation(slot);
                    self.fill_holes(slot);
                } else {
                    self.keep_generation(slot, &generation);
                }
            }
            Stage::Sweeping(_) => self.keep_generation(slot, &generation),
        }
    }

    fn batch_is_out(&self, slot: u64) -> bool {
        self.barrier().delivery == HandOut::Batch && slot == self.head.front
    }

    /// Handles the end of the batch message that represents a whole generation.
    pub fn batch_ended(&mut self, slot: u64, sweep: Sweep) {
        let Some(mut generation) = self.known_generation(slot) else { return };
        let live = generation.live;
        match sweep {
            Sweep::Acked => generation.acked += live,
            Sweep::Dead(_) => generation.dead += live,
            Sweep::Dropped => generation.dropped += live,
        }
        if live == 0 {
            return self.complete(slot, generation);
        }
        self.sweep_out(slot, generation.clone(), sweep);
        if !self.finalize(slot, generation) {
            self.done(slot);
        }
    }

    /// Ends the filling generation without releasing it.
    pub fn break_up(&mut self, slot: u64, mut generation: Generation, reason: &str, how: OnBreak) {
        self.stop_deadline(slot, &mut generation);
        let sweep = match how {
            OnBreak::CarryOver => {
                generation.number += 1;
                generation.signals.clear();
                generation.broken = Some(reason.into());
                generation.since = (generation.live > 0).then(|| self.txn.now());
                self.start_deadline(slot, &mut generation);
                return self.keep_generation(slot, &generation);
            }
            OnBreak::DeadLetter => {
                Sweep::Dead(if reason.is_empty() { "broken".into() } else { reason.into() })
            }
            OnBreak::Drop => Sweep::Dropped,
        };
        self.keep_generation(slot, &generation);
        self.head.filling += 1;
        self.sweep_out(slot, generation, sweep);
        if self.head.front == slot {
            self.head.front += 1;
        }
    }

    /// Schedules the removal of all items in a slot.
    fn sweep_out(&mut self, slot: u64, mut generation: Generation, sweep: Sweep) {
        self.leave_line(&generation);
        self.fill_holes(slot);
        if generation.live == 0 {
            return self.end_generation(slot);
        }
        generation.stage = Stage::Sweeping(sweep);
        self.keep_generation(slot, &generation);
        time::set_sweep(self.txn, &self.keys, slot, self.txn.now().after(Millis(1)));
    }

    /// Removes the next batch of items of a generation that is being swept.
    pub fn sweep(&mut self, slot: u64) {
        let Some(generation) = self.known_generation(slot) else { return };
        let Stage::Sweeping(sweep) = &generation.stage else { return };
        let items = self.keys.order(slot, Role::Item.order());
        let found = self.txn.view().under(items).take(SLICE);
        let ids: Vec<MessageId> =
            found.filter_map(|(key, _)| Position::last_of(key)).map(|place| place.id).collect();
        let mut swept = 0;
        for id in &ids {
            if self.is_enough() {
                break;
            }
            swept += 1;
            match sweep {
                Sweep::Dead(reason) => self.let_die(*id, reason),
                Sweep::Acked => {
                    self.remove(*id, End::Dropped);
                }
                Sweep::Dropped => self.drop_counted(*id),
            }
        }
        if swept == SLICE || swept < ids.len() {
            time::set_sweep(self.txn, &self.keys, slot, self.txn.now().after(Millis(1)));
        } else if self.known_generation(slot).is_some_and(|generation| !generation.finalizing) {
            self.end_generation(slot);
        }
    }

    /// Deletes the records of a generation that has no messages left.
    pub fn end_generation(&mut self, slot: u64) {
        self.delete(&self.keys.generation(slot));
        self.delete(&self.keys.released(slot));
    }

    fn let_die(&mut self, id: MessageId, reason: &str) {
        let Some(record) = self.record(id) else { return };
        let body: Body<'_> = decoded(&record.value);
        self.unplace(id, &body, true);
        self.bury(id, &record, &Tally::default(), reason);
    }

    /// Releases or breaks the filling generation if its deadline has passed.
    pub fn end_deadline(&mut self, slot: u64) {
        let Some(mut generation) = self.known_generation(slot) else { return };
        let due = generation.deadline.is_some_and(|at| at <= self.txn.now());
        if !due || generation.stage != Stage::Filling || slot != self.head.filling {
            return;
        }
        generation.deadline = None;
        let barrier = self.barrier();
        if barrier.deadline.is_some_and(|deadline| deadline.breaks) {
            self.break_up(slot, generation, "deadline", barrier.on_break);
        } else {
            self.release(slot, generation, "deadline");
        }
    }

    /// Handles the end of a producer's session, after the store has deleted the item's ready key.
    pub fn orphan(&mut self, place: Position, record: &Record) {
        let Some(kept) = self.record(place.id) else { return };
        let generation = self.known_generation(place.slot);
        let own = self.barrier().delivery == HandOut::Own;
        let released = generation.is_some_and(|generation| generation.stage == Stage::Released);
        if released && !own {
            return self.put(self.keys.ready(place), record.value.clone());
        }
        *self.counted(place) -= 1;
        let body: Body<'_> = decoded(&kept.value);
        self.forget(place.id, &body, End::Dropped);
    }

    /// Returns whether this is a producer's valid receipt for its own item: the item is released and may proceed.
    pub fn is_own(&self, receipt: Receipt) -> bool {
        let Some(record) = self.record(receipt.id).filter(|_| self.barrier().delivery == HandOut::Own) else {
            return false;
        };
        let body: Body<'_> = decoded(&record.value);
        let Some(arrival) = body.item.filter(|arrival| arrival.role == Role::Item) else { return false };
        let generation = self.known_generation(arrival.slot);
        let released = generation.and_then(|generation| generation.released);
        let current = released.is_some_and(|released| {
            released.revision == receipt.delivery && receipt.delivery < self.txn.revision()
        });
        current
            && super::progress::is_turn(
                self.txn.view(),
                &self.keys,
                &self.config,
                &self.head,
                arrival.slot,
                receipt.id,
            )
    }
}
