//! Merges the sorted indexes of the history's blocks into one sequence of keys.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::EventRef;
use crate::ids::{Key, Revision};
use crate::testing::work_counter::examine_event;

/// One end of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RangeEnd {
    Front,
    Back,
}

/// The keys of a range that changed after some revision, and some that changed shortly before it. They can be taken in
/// order from either end. Taking a key costs the logarithm of the number of blocks for each of its events.
pub(crate) struct ChangedKeys<'a> {
    /// The matching part of each block's index. The part with the next key is on top.
    runs: BinaryHeap<Run<'a>>,
    after: Revision,
}

/// Sorted events, of which there is at least one. A run is greater than another if its next key comes first.
struct Run<'a> {
    touches: &'a [(Key, EventRef)],
    end: RangeEnd,
}

impl<'a> ChangedKeys<'a> {
    /// None of the `runs` may be empty.
    pub fn new(runs: impl Iterator<Item = &'a [(Key, EventRef)]>, after: Revision) -> Self {
        Self { runs: runs.map(|touches| Run { touches, end: RangeEnd::Front }).collect(), after }
    }

    pub fn peek(&mut self, end: RangeEnd) -> Option<&'a Key> {
        if self.runs.peek().is_some_and(|run| run.end != end) {
            self.runs = self.runs.drain().map(|run| Run { end, ..run }).collect();
        }
        self.runs.peek().map(|run| &run.next().0)
    }

    /// Takes the next key, with its first event after the revision if it has one.
    pub fn pop(&mut self, end: RangeEnd) -> Option<(&'a Key, Option<EventRef>)> {
        let key = self.peek(end)?;
        let mut first: Option<EventRef> = None;
        while let Some(mut run) = self.runs.peek_mut().filter(|run| run.next().0 == *key) {
            examine_event();
            let touch = run.next().1;
            if touch.revision > self.after {
                first = Some(first.map_or(touch, |first| first.min(touch)));
            }
            match (run.touches, end) {
                ([] | [_], _) => drop(PeekMut::pop(run)),
                ([_, rest @ ..], RangeEnd::Front) | ([rest @ .., _], RangeEnd::Back) => run.touches = rest,
            }
        }
        Some((key, first))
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
