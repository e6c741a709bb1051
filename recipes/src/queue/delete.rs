//! Deletes a queue. The deletion takes effect immediately, regardless of the queue's size.
//!
//! If one entry cannot remove all keys, the queue starts a new *incarnation*, whose messages have a different key
//! prefix. Later entries remove the keys of the old incarnation.

use coracle_store::{Cause, Record, Refusal as StoreRefusal, Txn};

use super::barrier::Generation;
use super::desk::Desk;
use super::keys::{CONTENTS, Keys, Part};
use super::state::{Body, Delayed, Flight, Head};
use super::{Outcome, Refusal, check_queue, decoded, look, time};

pub(super) fn delete(txn: &mut Txn<'_>, queue: &str) -> Result<Outcome, StoreRefusal> {
    check_queue(queue)?;
    let mut desk = Desk::open(txn, queue);
    if desk.is_former() {
        return Err(StoreRefusal::Malformed);
    }
    if !desk.head.configured && !desk.head.is_shown() {
        return Err(Refusal::NotFound.into());
    }
    let length = desk.head.length();
    desk.forget_sends();
    desk.forget_dropped();
    desk.begin_life();
    desk.set_barrier(None)?;
    desk.delete(&desk.keys.active());
    desk.config = look::plain(queue);
    desk.keep_config(false);
    desk.finish();
    Ok(Outcome::Moved(length, false))
}

impl Desk<'_, '_> {
    /// Empties the queue, and starts a new incarnation if this entry cannot remove all keys.
    fn begin_life(&mut self) {
        let former = self.keys.life;
        if !self.clear(former) {
            // The number must exceed all earlier ones, including any from this same entry.
            let life = self.txn.revision().0.max(former.unwrap_or(0) + 1);
            self.head.clearing = Some(self.head.clearing.unwrap_or(0) + 1);
            (self.keys.life, self.head.life) = (Some(life), Some(life));
            time::set_clearing(self.txn, &self.keys, former);
        }
        if let Some(at) = self.head.retention.take() {
            time::clear_retention(self.txn, &self.keys, at);
        }
        let Head { waiting, configured, life, clearing, .. } = self.head;
        self.head = Head { waiting, configured, life, clearing, ..Head::default() };
    }

    /// Removes the next batch of keys of an old incarnation.
    pub fn clear_on(&mut self, life: Option<u64>) {
        if self.clear(life) {
            self.head.clearing = self.head.clearing.map(|lives| lives - 1).filter(|lives| *lives > 0);
        } else {
            time::set_clearing(self.txn, &self.keys, life);
        }
    }

    /// Removes as many of an incarnation's keys as the entry's budget allows. Returns whether none are left.
    fn clear(&mut self, life: Option<u64>) -> bool {
        let keys = self.keys.of_life(life);
        for part in CONTENTS {
            let all = keys.part(part);
            loop {
                let first = self.txn.view().front(all.clone()).next().map(|(key, _)| key.clone());
                let Some(key) = first else { break };
                if self.is_enough() {
                    return false;
                }
                // A consumer with a message in flight gets a `taken` event.
                let cause = if part == CONTENTS[0] { Cause::Broken } else { Cause::Command };
                if let (Some((_, part)), Some(record)) = (Keys::of(&key), self.txn.take(&key, cause)) {
                    self.wait_no_more(part, &record);
                }
            }
        }
        true
    }

    /// Cancels the timers of a deleted key.
    fn wait_no_more(&mut self, part: Part, record: &Record) {
        let (txn, keys) = (&mut *self.txn, &self.keys);
        match part {
            Part::Flight(id) => {
                if let Some(until) = decoded::<Flight>(&record.value).until {
                    time::clear_visibility(txn, keys, id, until);
                }
            }
            Part::Delayed(id) => time::clear_delay(txn, keys, id, decoded::<Delayed>(&record.value).until),
            Part::Generation(slot) => {
                if let Some(at) = decoded::<Generation>(&record.value).deadline {
                    time::clear_deadline(txn, keys, slot, at);
                }
            }
            Part::Body(id) => {
                if let Some(at) = decoded::<Body<'_>>(&record.value).expires {
                    time::clear_expiry(txn, keys, id, at);
                }
            }
            _ => {}
        }
    }
}
