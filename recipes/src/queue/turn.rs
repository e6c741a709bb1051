//! Drains the released generations of a barrier queue one after another, each followed by its finalizer.

use coracle_store::{ContentType, Value};

use super::barrier::{Finalizer, Generation, HandOut, Stage, counts};
use super::decoded;
use super::desk::{Desk, Draft};
use super::generation::ASIDE;
use super::keys::Keys;
use super::state::{Arrival, Role, Tally};

/// Maximum number of empty generations that one entry skips.
const ENDED: usize = 256;

impl Desk<'_, '_> {
    /// Starts to deliver the next released generation, skipping those that are done or broken.
    pub fn begin(&mut self) {
        let mut ended = 0;
        while self.head.front < self.head.filling {
            let slot = self.head.front;
            let Some(generation) = self.known_generation(slot) else {
                self.head.front = self.next_slot(slot);
                continue;
            };
            if generation.stage == Stage::Released {
                if generation.live > 0 {
                    return self.hand_out(slot, &generation);
                }
                // All of its items were deleted before it reached the front.
                self.keep_generation(slot, &generation);
                if self.finalize(slot, generation) {
                    return;
                }
                self.close(slot);
                ended += 1;
                if ended == ENDED && !self.is_former() {
                    // `front` now points to a deleted generation. The next entry continues after it.
                    return self.go_on();
                }
            }
            self.head.front += 1;
        }
    }

    /// Continues where [`Self::drain_next`] stopped because of the limit for one entry.
    pub fn begin_again(&mut self) {
        let slot = self.head.front;
        if slot < self.head.filling && self.known_generation(slot).is_none() {
            self.begin();
        }
    }

    /// Returns the first slot after `slot` that still has a generation, or else the filling slot.
    fn next_slot(&self, slot: u64) -> u64 {
        let (from, end) = (self.keys.generation(slot), self.keys.generation(self.head.filling));
        let next = self.txn.view().span(&from, Some(&end)).next();
        next.and_then(|(key, _)| Keys::slot_of(key)).unwrap_or(self.head.filling)
    }

    /// Makes a generation available to receivers when it reaches the front.
    fn hand_out(&mut self, slot: u64, generation: &Generation) {
        match self.barrier().delivery {
            HandOut::Work => {
                self.head.held -= generation.live;
                self.head.ready += generation.live;
            }
            HandOut::Batch => self.follow(slot, slot, Role::Batch, generation),
            HandOut::Own | HandOut::Broadcast => {}
        }
    }

    /// Adds a batch or finalizer message to `slot`, for the generation in the slot `of`.
    fn follow(&mut self, slot: u64, of: u64, role: Role, generation: &Generation) {
        let said = self.txn.get(&self.keys.finalizer()).map(|record| decoded::<Finalizer>(&record.value));
        let (headers, json) = counts(generation);
        let (value, content_type) = match (role, said) {
            (Role::Finalizer, Some(Finalizer { value: Some(value), content_type })) => (value, content_type),
            _ => (Value::from(json.as_bytes()), ContentType::Json),
        };
        let draft = Draft {
            value: &value,
            content_type,
            priority: 0,
            group: None,
            expires: None,
            headers: headers.to_vec(),
            death: None,
        };
        let (id, body) = self.write(draft, Some(Arrival { slot, number: of, id: None, role }));
        self.make_ready(id, &body, &Tally::default());
    }

    /// Finalizes or finishes a generation whose items are all settled.
    pub fn complete(&mut self, slot: u64, generation: Generation) {
        self.keep_generation(slot, &generation);
        if !self.finalize(slot, generation) {
            self.done(slot);
        }
    }

    /// Sends the generation's finalizer. Returns false if there is none to send.
    pub fn finalize(&mut self, slot: u64, mut generation: Generation) -> bool {
        if generation.finalizing || self.txn.get(&self.keys.finalizer()).is_none() {
            return false;
        }
        generation.finalizing = true;
        if let Some(mut kept) = self.known_generation(slot) {
            kept.finalizing = true;
            self.keep_generation(slot, &kept);
        }
        let place = if Self::in_turn(&self.barrier()) { slot } else { ASIDE };
        self.follow(place, slot, Role::Finalizer, &generation);
        true
    }

    /// Closes a finished generation, and starts the next one if that is already released.
    pub fn done(&mut self, slot: u64) {
        self.close(slot);
        if slot == self.head.front && self.head.front < self.head.filling {
            self.head.front += 1;
            self.begin();
        }
    }

    /// Deletes a finished generation.
    fn close(&mut self, slot: u64) {
        match self.known_generation(slot) {
            // Keep the record while its items are still being swept.
            Some(mut generation) if generation.live > 0 => {
                generation.finalizing = false;
                self.keep_generation(slot, &generation);
            }
            known => {
                if let Some(generation) = known {
                    self.leave_line(&generation);
                }
                self.end_generation(slot);
            }
        }
        self.fill_holes(slot);
    }

    /// Counts a newly released generation. Counting starts with a generation that has no other ahead of it.
    pub fn join_line(&mut self, slot: u64) {
        let before = if self.head.front == slot { Some(0) } else { self.head.in_line };
        self.head.in_line = before.filter(|_| !self.is_former()).map(|count| count + 1);
    }

    /// Stops counting a released generation that is finished or being swept.
    pub fn leave_line(&mut self, generation: &Generation) {
        if generation.stage == Stage::Released {
            self.head.in_line = self.head.in_line.map(|count| count.saturating_sub(1));
        }
    }
}
