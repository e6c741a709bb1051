//! Merges the sorted indexes of the history's blocks into one sequence of keys.

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};

use super::EventRef;
use crate::ids::Key;

/// One end of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RangeEnd {
    Front,
    Back,
}

/// The keys of a range that changed after some revision, each with its first event after that revision. They can be
/// taken in order from either end. Taking a key costs the logarithm of the number of blocks for each of its events.
pub(crate) struct ChangedKeys<'a> {
    /// The matching part of each block's index. The part with the next key is on top.
    runs: BinaryHeap<Run<'a>>,
    /// The keys found by scanning changes without an index.
    unindexed: BTreeMap<&'a Key, EventRef>,
}

/// Sorted events, of which there is at least one. A run is greater than another if its next key comes first.
struct Run<'a> {
    touches: &'a [(Key, EventRef)],
    end: RangeEnd,
}

impl<'a> ChangedKeys<'a> {
    pub fn new(
        blocks: impl Iterator<Item = &'a [(Key, EventRef)]>,
        unindexed: BTreeMap<&'a Key, EventRef>,
    ) -> Self {
        let blocks = blocks.filter(|touches| !touches.is_empty());
        Self { runs: blocks.map(|touches| Run { touches, end: RangeEnd::Front }).collect(), unindexed }
    }

    pub fn peek(&mut self, end: RangeEnd) -> Option<&'a Key> {
        if self.runs.peek().is_some_and(|run| run.end != end) {
            self.runs = self.runs.drain().map(|run| Run { end, ..run }).collect();
        }
        let indexed = self.runs.peek().map(|run| &run.next().0).into_iter();
        match end {
            RangeEnd::Front => indexed.chain(self.unindexed.keys().next().copied()).min(),
            RangeEnd::Back => indexed.chain(self.unindexed.keys().next_back().copied()).max(),
        }
    }

    pub fn pop(&mut self, end: RangeEnd) -> Option<(&'a Key, EventRef)> {
        let key = self.peek(end)?;
        let mut first = self.unindexed.remove(key);
        while let Some(mut run) = self.runs.peek_mut().filter(|run| run.next().0 == *key) {
            let touch = run.next().1;
            first = Some(first.map_or(touch, |first| first.min(touch)));
            match (run.touches, end) {
                ([] | [_], _) => drop(PeekMut::pop(run)),
                ([_, rest @ ..], RangeEnd::Front) | ([rest @ .., _], RangeEnd::Back) => run.touches = rest,
            }
        }
        Some((key, first?))
    }
}

impl<'a> Run<'a> {
    fn next(&self) -> &'a (Key, EventRef) {
        match self.end {
            RangeEnd::Front => &self.touches[0],
            RangeEnd::Back => &self.touches[self.touches.len() - 1],
        }
    }
}

impl Ord for Run<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.next().0.cmp(&other.next().0);
        match self.end {
            RangeEnd::Front => order.reverse(),
            RangeEnd::Back => order,
        }
    }
}

impl PartialOrd for Run<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Run<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Run<'_> {}
