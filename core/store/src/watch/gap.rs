//! Proves that a range of plain keys did not change during compacted revisions, so that a watch can resume across them.
//!
//! etcd's Go client resumes a watch after the last event that it received, which on a quiet range is far in the past.
//! If it has received none, it resumes *at* the revision at which the watch was created. That revision may have changed
//! the range, so the check allows for this and rebuilds its events.
//!
//! A range can be large, so the check runs in steps, and the store may change between them.

use std::sync::Arc;

use crate::ids::{Key, ResourceType, Revision};
use crate::mvcc::record::{Cause, Event, Record};
use crate::store::Store;
use crate::view::View;
use crate::watch::Selection;

/// Events or keys that one step reads.
const STEP: usize = 2_048;

/// A check in progress.
pub struct GapCheck {
    start: Key,
    end: Key,
    from: Revision,
    /// The retained history has no event for the range up to here. The further that is, the longer the result stays
    /// useful.
    quiet_until: Revision,
    /// Where the scan of the keys continues. `None` while the history is still being read.
    next_key: Option<Key>,
    events: Vec<Event>,
}

/// The result of [`GapCheck::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum GapCheckResult {
    /// Call `step` again.
    Unfinished,
    /// The range may have changed in a compacted revision after `from`.
    Changed,
    /// The range did not change after `from`, up to and including `until`.
    Unchanged {
        /// The events of revision `from`, in key order. Their previous values and their cause are no longer known.
        events: Vec<Event>,
        until: Revision,
    },
}

impl GapCheck {
    /// Starts a check of everything after the compacted revision `from`. Returns `None` unless plain keys are selected.
    #[must_use]
    pub fn new(selection: &Selection, from: Revision) -> Option<Self> {
        let (start, end) = match selection {
            Selection::Key(key) => (key.clone(), key.extended(&[&[0]])),
            Selection::Range(start, end) if start < end => (start.clone(), end.clone()),
            _ => return None,
        };
        let check = Self { start, end, from, quiet_until: from, next_key: None, events: Vec::new() };
        (check.start.resource_type() == ResourceType::KV).then_some(check)
    }

    pub fn step(&mut self, store: &Store) -> GapCheckResult {
        let state = &store.state;
        if self.from <= state.tombstones.since || self.from < state.etcd_compact_revision {
            return GapCheckResult::Changed;
        }
        let Some(next_key) = self.next_key.take() else {
            self.read_history(store);
            return GapCheckResult::Unfinished;
        };
        // If compaction has overtaken the scan, the remaining keys are checked further than the result claims.
        let at = self.quiet_until.max(state.history.compacted());
        let Ok(view) = View::at(state, at) else { return GapCheckResult::Changed };
        let mut keys = view.span(&next_key, Some(&self.end));
        for (key, record) in keys.by_ref().take(STEP) {
            if record.mod_revision > self.from {
                return GapCheckResult::Changed;
            } else if record.mod_revision == self.from {
                self.events.push(event(key, Some(record.clone())));
            }
        }
        self.next_key = keys.next().map(|(key, _)| key.clone());
        if self.next_key.is_some() { GapCheckResult::Unfinished } else { self.finish(store, view) }
    }

    fn read_history(&mut self, store: &Store) {
        self.quiet_until = self.quiet_until.max(store.compact_revision());
        let mut seen = 0;
        for change in store.state.history.changes_after(self.quiet_until) {
            if change.events.iter().any(|event| self.start <= event.key && event.key < self.end) {
                break;
            }
            self.quiet_until = change.revision;
            seen += change.events.len().max(1);
            if seen >= STEP {
                return;
            }
        }
        self.next_key = Some(self.start.clone());
    }

    fn finish(&mut self, store: &Store, view: View<'_>) -> GapCheckResult {
        let is_single_key = self.end == self.start.extended(&[&[0]]);
        // A single key that exists has shown its last change itself, even if it is under a prefix tombstone.
        if !(is_single_key && view.get(&self.start).is_some()) {
            for (key, tombstone) in store.state.tombstones.overlapping(&self.start, &self.end) {
                if tombstone.revision == self.from && !tombstone.is_prefix {
                    self.events.push(event(key, None));
                } else if tombstone.revision >= self.from {
                    return GapCheckResult::Changed;
                }
            }
        }
        let mut events = std::mem::take(&mut self.events);
        events.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        GapCheckResult::Unchanged { events, until: self.quiet_until }
    }
}

fn event(key: &Key, record: Option<Arc<Record>>) -> Event {
    Event { key: key.clone(), record, previous: None, cause: Cause::Command }
}
