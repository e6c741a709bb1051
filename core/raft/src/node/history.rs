//! Reads the history, whether it is in the store's tail or in the archive.
//!
//! Each method first reads the boundaries under the state lock. The archive has everything up to a tail start that
//! was seen there, so it is read after the lock is released. A compaction can overtake such a read, which then fails
//! as if it had started later.

use std::sync::Arc;

use coracle_store::{Change, HistoryError, HistorySlice, Key, Order, Revision, Selection, Store, Timestamp};

use super::Node;
use crate::storage::archive::{Archive, ChangeRun, KeySpan, PriorRecords};

/// The number of events after which a read of the tail releases the state lock.
const TAIL_EVENTS: usize = 1024;

/// The part of the history that is in the archive: the revisions after `compacted`, up to and including `tail_start`.
#[derive(Clone, Copy)]
struct Archived {
    compacted: Revision,
    tail_start: Revision,
}

impl Archived {
    fn of(store: &Store) -> Self {
        Self { compacted: store.compact_revision(), tail_start: store.tail_start() }
    }
}

impl Node {
    /// Returns the changes that have a selected event, from the start of `(after, upto]`. It stops after the change
    /// that reaches `max_bytes`, or earlier, so call it again from `scanned_to`. That is above `after` unless `after`
    /// has reached `upto` or the current revision.
    ///
    /// Of a change above [`coracle_store::limits::CHANGE_BYTES`], only the selected events are returned.
    ///
    /// # Errors
    /// If `after` is compacted, or the next changes are [missing](HistoryError::Missing). If even the selected events
    /// of the next change are too large, [`HistoryError::Compacted`] with its revision.
    pub async fn changes_after(
        &self,
        after: Revision,
        upto: Revision,
        selections: &[Selection],
        max_bytes: usize,
    ) -> Result<ChangeRun, HistoryError> {
        let in_tail = self.read(|store| match store.changes_after(after) {
            Ok(changes) => Ok(select(changes, after, upto, selections, max_bytes)),
            Err(error) => Err((error, store.tail_start())),
        });

        match in_tail {
            Err((HistoryError::Archived, tail_start)) => {
                let run =
                    self.archive().changes_after(after, upto.min(tail_start), selections, max_bytes).await;
                run.map_err(|error| self.unless_compacted(after, error))
            }
            other => other.map_err(|(error, _)| error),
        }
    }

    /// Like [`Self::changes_after`], but newest first from revision `newest` down. A slice may be empty although older
    /// changes follow.
    ///
    /// # Errors
    /// As [`Self::changes_after`], except that reaching the compact revision ends the history and is not an error.
    pub async fn changes_up_to(
        &self,
        newest: Revision,
        selections: &[Selection],
        max_bytes: usize,
    ) -> Result<HistorySlice, HistoryError> {
        loop {
            let (archived, in_tail) = self.read(|store| {
                let is_in_tail = newest.min(store.revision()) > store.tail_start();
                (Archived::of(store), is_in_tail.then(|| store.changes_up_to(newest, selections)))
            });
            let Archived { compacted, tail_start } = archived;
            if let Some(mut slice) = in_tail {
                slice.older = slice.older.or((tail_start > compacted).then_some(tail_start));
                return Ok(slice);
            }

            match self.archive().changes_up_to(compacted, newest.min(tail_start), selections, max_bytes).await
            {
                Err(HistoryError::Missing) if self.has_compacted_since(archived) => {}
                slice => return slice,
            }
        }
    }

    /// Returns the newest retained event of a key up to revision `upto`, as its change and its position there.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read a revision that may have a newer event.
    pub async fn last_event(
        &self,
        key: &Key,
        upto: Revision,
    ) -> Result<Option<(Arc<Change>, usize)>, HistoryError> {
        loop {
            let (archived, in_tail) = self.read(|store| {
                let newest = store.key_history(key).find(|(revision, ..)| *revision <= upto);
                (Archived::of(store), newest.and_then(|(revision, ..)| store.change(revision).cloned()))
            });
            if let Some(change) = in_tail {
                let position = change.events.iter().position(|event| event.key == *key);
                return Ok(position.map(|position| (change, position)));
            }

            match self.archive().last_event(key, archived.compacted, upto.min(archived.tail_start)).await {
                Err(HistoryError::Missing) if self.has_compacted_since(archived) => {}
                found => return found,
            }
        }
    }

    /// Returns the newest revision whose log time is at most `time`, or the compact revision if every retained change
    /// is later.
    ///
    /// # Errors
    /// [`HistoryError::Missing`] if this node cannot read the changes around that time.
    pub async fn revision_at(&self, time: Timestamp) -> Result<Revision, HistoryError> {
        loop {
            let (archived, in_tail) = self.read(|store| (Archived::of(store), revision_in_tail(store, time)));
            if in_tail > archived.tail_start {
                return Ok(in_tail);
            }
            match self.archive().revision_at(archived.compacted, archived.tail_start, time).await {
                Err(HistoryError::Missing) if self.has_compacted_since(archived) => {}
                found => return found,
            }
        }
    }

    /// Returns the log time of an archived revision.
    pub(super) async fn time_of(&self, revision: Revision) -> Result<Timestamp, HistoryError> {
        let before = Revision(revision.0.saturating_sub(1));
        self.archive().time_of(revision).await.map_err(|error| self.unless_compacted(before, error))
    }

    /// Returns the log time of the oldest retained change that this node has.
    #[must_use]
    pub fn oldest_time(&self) -> Option<Timestamp> {
        self.read(|store| self.archive().oldest_time().or(store.history().oldest))
    }

    /// Returns the record at revision `at` of each of the first `limit` keys of `span` that changed in `(at, upto]`.
    /// It reads only the archive, so `upto` must not be above a tail start that the caller has seen.
    ///
    /// # Errors
    /// If `at` is compacted, or changes on which the result depends are [missing](HistoryError::Missing).
    pub async fn records_before(
        &self,
        span: &KeySpan,
        at: Revision,
        upto: Revision,
        order: Order,
        limit: usize,
    ) -> Result<PriorRecords, HistoryError> {
        if let Some(error) = self.compaction_error(at) {
            return Err(error);
        }
        let records = self.archive().records_before(span, at, upto, order, limit).await;
        records.map_err(|error| self.unless_compacted(at, error))
    }

    /// Returns the history on this node's disk, for inspection. The methods above also cover the tail.
    #[must_use]
    pub fn archive(&self) -> &Archive {
        &self.0.shared.archive
    }

    pub(super) fn compaction_error(&self, at: Revision) -> Option<HistoryError> {
        self.read(|store| store.changes_after(at).err().filter(|_| at < store.compact_revision()))
    }

    pub(super) fn unless_compacted(&self, at: Revision, error: HistoryError) -> HistoryError {
        self.compaction_error(at).unwrap_or(error)
    }

    /// Returns whether a compaction may explain why a read of `archived` found changes missing. A hole explains it too,
    /// and would make a retry fail again for as long as compactions continue.
    fn has_compacted_since(&self, archived: Archived) -> bool {
        self.read(Store::compact_revision) > archived.compacted && self.archive().holes().is_empty()
    }
}

/// Selects from consecutive changes that start after `after`.
fn select<'a>(
    changes: impl Iterator<Item = &'a Arc<Change>>,
    after: Revision,
    upto: Revision,
    selections: &[Selection],
    max_bytes: usize,
) -> ChangeRun {
    let mut run = ChangeRun { changes: Vec::new(), scanned_to: after };
    let mut events = 0;
    let mut bytes = 0;

    for change in changes.take_while(|change| change.revision <= upto) {
        run.scanned_to = change.revision;
        events += change.events.len();
        if change.events.iter().any(|event| selections.iter().any(|selection| selection.matches(event))) {
            bytes += change.bytes();
            run.changes.push(change.clone());
        }

        if events >= TAIL_EVENTS || bytes >= max_bytes.max(1) {
            break;
        }
    }

    run
}

/// Returns the newest revision in the tail whose time is at most `time`, or the tail start.
fn revision_in_tail(store: &Store, time: Timestamp) -> Revision {
    let mut low = store.tail_start().0;
    let mut high = store.revision().0;
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if store.change(Revision(middle)).is_some_and(|change| change.time <= time) {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    Revision(low)
}
