//! Reads the tail from newer to older changes, one block at a time, so that a reader can release the state lock in
//! between. A block's index finds the changes of a few keys without visiting the others.

use std::sync::Arc;

use super::{EventRef, History};
use crate::ids::{Key, Revision};
use crate::mvcc::record::Change;
use crate::store::Store;
use crate::watch::Selection;

/// The selected changes among a run of consecutive revisions.
#[derive(Debug, Default)]
pub struct HistorySlice {
    /// The changes that have a selected event, newest first.
    pub changes: Vec<Arc<Change>>,
    /// The number of events in the run, whether selected or not.
    pub events: usize,
    /// The revision just before the run, or `None` if there is no older change.
    pub older: Option<Revision>,
}

impl Store {
    /// Returns the changes that concern any of `selections`, among about a thousand events up to revision `newest`.
    #[must_use]
    pub fn changes_up_to(&self, newest: Revision, selections: &[Selection]) -> HistorySlice {
        self.state.history.slice(newest, selections)
    }

    /// Returns the change of a revision, if it is in the tail.
    #[must_use]
    pub fn change(&self, revision: Revision) -> Option<&Arc<Change>> {
        self.state.history.change(revision)
    }
}

impl History {
    fn slice(&self, newest: Revision, selections: &[Selection]) -> HistorySlice {
        let newest = newest.min(self.newest());
        if newest <= self.start {
            return HistorySlice::default();
        }

        let number = self.blocks.partition_point(|block| block.last < newest);
        let after = number.checked_sub(1).map_or(self.start, |previous| self.blocks[previous].last);
        let older = (after > self.start).then_some(after);

        let is_indexed = |it: &Selection| matches!(it, Selection::Key(_) | Selection::Prefix(_));
        if number < self.blocks.len() && selections.iter().all(is_indexed) {
            let index = self.block_index(number);
            let found = selections.iter().flat_map(|selection| selected(index, selection));
            let mut revisions: Vec<_> =
                found.map(|(_, event)| event.revision).filter(|revision| *revision <= newest).collect();
            revisions.sort_unstable();
            revisions.dedup();
            // A block's index can still refer to changes that have left the tail.
            let changes = revisions.into_iter().rev().filter_map(|revision| self.change(revision));
            return HistorySlice { changes: changes.cloned().collect(), events: index.len(), older };
        }

        let mut slice = HistorySlice { older, ..HistorySlice::default() };
        for change in self.changes_after(after).take_while(|change| change.revision <= newest) {
            slice.events += change.events.len();
            if change.events.iter().any(|event| selections.iter().any(|it| it.matches(event))) {
                slice.changes.push(change.clone());
            }
        }
        slice.changes.reverse();
        slice
    }
}

/// Returns the part of a block's index that a key or a prefix selects.
fn selected<'a>(index: &'a [(Key, EventRef)], selection: &Selection) -> &'a [(Key, EventRef)] {
    let start = match selection {
        Selection::Key(key) => key.as_bytes(),
        Selection::Prefix(prefix) => prefix,
        Selection::All | Selection::Range { .. } | Selection::Session(_) => return index,
    };
    let rest = &index[index.partition_point(|(key, _)| key.as_bytes() < start)..];
    &rest[..rest.partition_point(|(key, _)| selection.contains(key))]
}
