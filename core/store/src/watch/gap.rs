//! Proves that a range of plain keys did not change during compacted revisions, so that a watch can resume across them.
//!
//! etcd's Go client resumes a watch after the last event that it received, which on a quiet range is far in the past.
//! If it has received none, it resumes *at* the revision at which the watch was created. That revision may have changed
//! the range, so the check allows for this and rebuilds its events.
//!
//! A range can be large, so the check runs in steps, and the store may change between them.
//!
//! [`GapCheck::step`] uses only memory, and treats archived revisions like compacted ones. That is enough for a range
//! that is still quiet. If the range has changed in the archive, the caller finds the first such change and checks the
//! revision before it with [`GapCheck::up_to`].

use std::sync::Arc;

use crate::ids::{Key, ResourceType, Revision};
use crate::mvcc::record::{Cause, Event, Record};
use crate::store::Store;
use crate::view::View;
use crate::watch::Selection;

/// Events or keys that one step reads.
const STEP: usize = 2_048;
/// This many bytes of a value count as one more key, because a scan of an archived revision loads the values.
const VALUE_BYTES: usize = 2_048;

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

/// What one step found in the keys. See [`GapCheck::scan`].
pub struct ScannedKeys {
    at: Revision,
    is_changed: bool,
    is_empty: bool,
    events: Vec<Event>,
    next_key: Option<Key>,
}

/// The result of [`GapCheck::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum GapCheckResult {
    /// Call `step` again.
    Unfinished,
    /// The range may have changed after `from`, in a revision that the check has no events of.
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
            Selection::Range { start, end } if start < end => (start.clone(), end.clone()),
            _ => return None,
        };
        let check = Self { start, end, from, quiet_until: from, next_key: None, events: Vec::new() };
        (check.start.resource_type() == ResourceType::KV).then_some(check)
    }

    /// Returns whether the check can succeed at all: deletions since `from` are recorded, and no client has compacted.
    #[must_use]
    pub fn is_possible(&self, store: &Store) -> bool {
        self.from > store.state.tombstones.since && self.from >= store.state.etcd_compact_revision
    }

    /// Takes one step of a check up to the first change of the range that is in memory.
    pub fn step(&mut self, store: &Store) -> GapCheckResult {
        if !self.is_possible(store) {
            return GapCheckResult::Changed;
        }
        if self.next_key.is_none() {
            self.read_history(store);
            return GapCheckResult::Unfinished;
        }
        // If the tail has moved past the scan, the remaining keys are checked further than the result claims.
        let Ok(view) = store.view_at(self.quiet_until.max(store.tail_start())) else {
            return GapCheckResult::Changed;
        };
        let scanned = self.scan(view);
        self.accept(store, scanned)
    }

    /// Restarts the check, for the revisions up to `until`. The caller has found no event for the range between the
    /// compact revision and `until`. It continues with [`Self::scan`] of that revision and [`Self::accept`], in turns.
    #[must_use]
    pub fn up_to(self, until: Revision) -> Self {
        Self { quiet_until: until, next_key: Some(self.start.clone()), events: Vec::new(), ..self }
    }

    /// Reads the next keys. It has no side effects, so it can run again when a view of the archive lacked rows.
    #[must_use]
    pub fn scan(&self, view: View<'_>) -> ScannedKeys {
        let at = view.revision();
        let events = Vec::new();
        let mut scanned = ScannedKeys { at, is_changed: false, is_empty: true, events, next_key: None };

        let mut work = 0;
        for (key, record) in view.span(self.next_key.as_ref().unwrap_or(&self.start), Some(&self.end)) {
            if work >= STEP {
                scanned.next_key = Some(key.clone());
                break;
            }

            work += 1 + record.value.len() / VALUE_BYTES;
            scanned.is_empty = false;
            if record.mod_revision > self.from {
                scanned.is_changed = true;
                break;
            } else if record.mod_revision == self.from {
                scanned.events.push(event(key, Some(record.clone())));
            }
        }

        scanned
    }

    /// Advances the check past the keys of one [`Self::scan`].
    pub fn accept(&mut self, store: &Store, scanned: ScannedKeys) -> GapCheckResult {
        if scanned.is_changed || !self.is_possible(store) {
            return GapCheckResult::Changed;
        }
        self.events.extend(scanned.events);
        self.next_key = scanned.next_key;
        if self.next_key.is_some() {
            GapCheckResult::Unfinished
        } else {
            self.finish(store, scanned.at, scanned.is_empty)
        }
    }

    fn read_history(&mut self, store: &Store) {
        self.quiet_until = self.quiet_until.max(store.tail_start());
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

    /// Checks the deletions up to `scanned_at`, the newest revision at which keys were scanned. A key that was deleted
    /// later was seen by the scan.
    fn finish(&mut self, store: &Store, scanned_at: Revision, is_empty: bool) -> GapCheckResult {
        let is_single_key = self.end == self.start.extended(&[&[0]]);
        // A single key that exists has shown its last change itself, even if it is under a prefix tombstone.
        if !is_single_key || is_empty {
            for (key, tombstone) in store.state.tombstones.overlapping(&self.start, &self.end) {
                let deleted = tombstone.last_deletion(scanned_at);
                if deleted == self.from && !tombstone.is_prefix {
                    self.events.push(event(key, None));
                } else if deleted >= self.from {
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
