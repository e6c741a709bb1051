//! A reference model of a barrier queue, as a list of generations.

use std::collections::{BTreeMap, VecDeque};

use coracle_recipes::queue::MessageId;
use coracle_recipes::queue::barrier::DeliveryMode;

/// An item with this ID blocks the release.
pub const VETO: u8 = 9;

#[derive(Debug, Clone)]
pub struct Item {
    pub id: MessageId,
    pub name: Option<u8>,
    pub session: Option<u64>,
    /// Whether a send has named the item's generation, so that it is never carried over.
    pub is_bound: bool,
    /// Assigned by the release.
    pub ordinal: u64,
    pub flying: bool,
}

#[derive(Debug, Clone)]
pub struct Released {
    pub number: u64,
    pub size: u64,
    pub revision: u64,
    pub items: Vec<Item>,
    /// The numbers of acknowledged, dead-lettered and dropped items.
    pub counts: [u64; 3],
}

pub struct Model {
    pub delivery: DeliveryMode,
    pub strict: bool,
    /// Whether a finalizer follows each generation.
    pub finalizer: bool,
    pub size: u64,
    pub number: u64,
    pub sessions: Vec<u64>,
    pub filling: Vec<Item>,
    pub released: VecDeque<Released>,
    pub dead: u64,
    /// The pending finalizers, each with its generation and counts.
    pub finalizers: VecDeque<(u64, [u64; 3])>,
    pub finalizer_flying: bool,
    /// The message of each item ID in each generation that was released.
    pub released_names: BTreeMap<(u64, u8), MessageId>,
}

impl Model {
    pub fn evaluate(&mut self, revision: u64) {
        let vetoed = self.filling.iter().any(|item| item.name == Some(VETO));
        if self.filling.len() as u64 >= self.size && !vetoed {
            self.release(revision);
        }
    }

    pub fn release(&mut self, revision: u64) {
        let mut items = std::mem::take(&mut self.filling);
        if items.is_empty() {
            return;
        }
        for (ordinal, item) in (0..).zip(&mut items) {
            item.ordinal = ordinal;
            self.released_names.extend(item.name.map(|name| ((self.number, name), item.id)));
        }
        let size = items.len() as u64;
        self.released.push_back(Released { number: self.number, size, revision, items, counts: [0; 3] });
        self.number += 1;
    }

    pub fn in_turn(&self) -> bool {
        self.delivery == DeliveryMode::Work || self.strict
    }

    /// Ends the generations that have no items left, either in order or independently.
    pub fn finish(&mut self) {
        if !self.finalizer {
            self.released.retain(|done| !done.items.is_empty());
        } else if self.in_turn() {
            while self.finalizers.is_empty()
                && self.released.front().is_some_and(|front| front.items.is_empty())
            {
                let done = self.released.pop_front().unwrap();
                self.finalizers.push_back((done.number, done.counts));
            }
        } else {
            for done in self.released.iter().filter(|done| done.items.is_empty()) {
                self.finalizers.push_back((done.number, done.counts));
            }
            self.released.retain(|done| !done.items.is_empty());
        }
    }

    /// Returns the next message for a receiver, if it is an item.
    pub fn next(&self) -> Option<&Item> {
        if self.delivery != DeliveryMode::Work || !self.finalizers.is_empty() {
            return None;
        }
        let front = self.released.front()?;
        if self.strict && front.items.iter().any(|item| item.flying) {
            return None;
        }
        front.items.iter().find(|item| !item.flying)
    }

    /// Removes all items. In-flight items are included only if `in_flight` is true.
    pub fn purge(&mut self, in_flight: bool) {
        self.filling.clear();
        for released in &mut self.released {
            let before = released.items.len();
            released.items.retain(|item| item.flying && !in_flight);
            released.counts[2] += (before - released.items.len()) as u64;
        }
        let worked_on = usize::from(self.finalizer_flying && !in_flight);
        self.finalizers.truncate(worked_on);
        self.finalizer_flying = worked_on > 0;
    }

    pub fn settle(&mut self, id: MessageId, how: usize) -> bool {
        for released in &mut self.released {
            if let Some(at) = released.items.iter().position(|item| item.id == id) {
                released.items.remove(at);
                released.counts[how] += 1;
                return true;
            }
        }
        false
    }
}
