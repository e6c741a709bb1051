//! The order of a fair queue, in which groups take turns.
//!
//! A group draws the next turn number whenever it gets a ready message. The priority and that number form the slot of
//! the message's ready key, so the first key is the next in turn. Messages without a group stay in slot 0, and those of
//! one priority share one turn.

use std::ops::Range;
use std::sync::Arc;

use coracle_store::{InjectedBug, Key, Record};
use minicbor::{Decode, Encode};

use super::keys::ReadyPosition;
use super::txn::QueueTxn;

/// The turn number takes this many low bits of a slot.
const TURN_BITS: u32 = 56;

/// The turns of a queue. They exist from the first turn until the queue is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Turns {
    /// The last turn number that was drawn.
    #[n(0)]
    last: u64,
    /// The turn of the messages in slot 0, for each `order`.
    #[n(1)]
    ungrouped: [u64; 10],
}

/// Returns the slot of a turn within one priority, given as the `order` of a position.
pub(super) fn slot(order: u8, turn: u64) -> u64 {
    (u64::from(order) + 1) << TURN_BITS | turn
}

impl Turns {
    /// Returns the slots of the turns that have been drawn, within one priority.
    pub(super) fn slots(self, order: u8) -> Range<u64> {
        slot(order, 0)..slot(order, self.last + 1)
    }
}

impl ReadyPosition {
    /// Returns the position by which a message sorts within its group.
    pub(super) fn without_turn(self) -> Self {
        Self { slot: 0, ..self }
    }

    /// Takes over the turn of the message of the same group that this one replaces, if it has one.
    pub(super) fn with_turn_of(self, other: Self) -> Self {
        let turn = other.slot % (1 << TURN_BITS);
        Self { slot: if turn == 0 { 0 } else { slot(self.order, turn) }, ..self }
    }
}

impl QueueTxn<'_, '_> {
    /// Moves a group's ready message behind those of all other groups, if the queue is fair.
    pub fn with_next_turn(&mut self, position: ReadyPosition) -> ReadyPosition {
        if !self.config.flow().fair || InjectedBug::GroupKeepsTurn.is_on() {
            return position;
        }
        let turns = self.head.turns.get_or_insert_default();
        turns.last += 1;
        ReadyPosition { slot: slot(position.order, turns.last), ..position }
    }

    /// Sends the messages without a group to the back, if the message that is being delivered is one of them.
    pub fn end_turn(&mut self, delivered: ReadyPosition) {
        if let Some(turns) = self.head.turns.as_mut().filter(|_| delivered.slot == 0) {
            turns.last += 1;
            turns.ungrouped[usize::from(delivered.order)] = turns.last;
        }
    }

    /// Returns the next ready message of a queue that is not a barrier queue.
    pub fn next_in_turn(&self) -> Option<(&Key, &Arc<Record>)> {
        let ungrouped = self.txn.view().forward_from_prefix(self.keys.slot(0)).next();
        let Some(turns) = self.head.turns else { return ungrouped };
        let rank = |(key, _): &(&Key, _)| match ReadyPosition::from_key(key) {
            Some(ReadyPosition { slot: 0, order, .. }) => slot(order, turns.ungrouped[usize::from(order)]),
            position => position.map_or(u64::MAX, |position| position.slot),
        };
        ungrouped.into_iter().chain(self.first_with_turn(0)).min_by_key(rank)
    }

    /// Returns the first ready message that has a turn of its own, and this `order` or a later one.
    pub fn first_with_turn(&self, order: u8) -> Option<(&Key, &Arc<Record>)> {
        let first = self.txn.view().seek(&self.keys.slot(slot(order, 0))).next();
        first.filter(|(key, _)| key.as_bytes().starts_with(self.keys.all_ready().as_bytes()))
    }
}
