//! Fills a window. A load starts under the state lock, by copying from the state at the start of the tail. Its caller
//! then supplies the archived changes between the window's revision and that one, which the load undoes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use super::rows::{End, ROW_OVERHEAD, Span};
use super::{Lacking, RETAINED_BYTES, Window};
use crate::ids::{Key, Revision, SessionId, Timestamp};
use crate::mvcc;
use crate::mvcc::record::{Change, Record};
use crate::session;
use crate::store::{HistoryError, Order, Store};
use crate::testing::injected_bug::InjectedBug;
use crate::view::View;

/// The number of rows in a window's first load of a range. It doubles after that load, and after each full one.
const FIRST_ROWS: usize = 32;
/// A load stops copying rows once their values have this many bytes.
const COPY_BYTES: usize = 16 << 20;
/// One pass over the archive finds the attached keys of up to this many sessions. It takes no further session once
/// it has copied `ATTACHED_KEYS` keys.
const ATTACHED_SESSIONS: usize = 128;
const ATTACHED_KEYS: usize = 2_048;

/// What a window needs from the archive.
pub enum Load {
    /// See [`Window::add_rows`].
    Rows(RowLoad),
    /// See [`Window::add_attached`].
    Attached(AttachedLoad),
    /// The log time of this archived revision. See [`Window::set_time`].
    Time(Revision),
}

/// Needs the keys of a range that changed after the window's revision, each with its record at that revision.
pub struct RowLoad {
    /// The last revision whose changes must be undone.
    pub upto: Revision,
    /// The end of the range to start from.
    pub order: Order,
    /// The maximum number of keys.
    pub limit: usize,
    span: Span,
    /// The rows of the span at `upto`.
    rows: Vec<(Key, Arc<Record>)>,
}

impl RowLoad {
    #[must_use]
    pub fn bounds(&self) -> (Bound<Key>, Bound<Key>) {
        self.span.bounds()
    }
}

/// Needs the changes after the window's revision that touched a key of some sessions.
pub struct AttachedLoad {
    /// The last revision whose changes must be undone.
    pub upto: Revision,
    at: Revision,
    keys: BTreeMap<SessionId, BTreeSet<Key>>,
}

impl AttachedLoad {
    pub fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.keys.keys().copied()
    }

    /// Adds the keys that a change was the first to modify after the window's revision.
    pub fn undo(&mut self, change: &Change) {
        for event in &change.events {
            let then = event.previous.as_ref().filter(|record| record.mod_revision <= self.at);
            if let Some(keys) = then.and_then(|record| self.keys.get_mut(&record.session()?)) {
                keys.insert(event.key.clone());
            }
        }
    }
}

impl Window {
    pub(super) fn begin_load(&self, store: &Store, lacking: Lacking) -> Result<Load, HistoryError> {
        let base = store.view_at(store.tail_start())?;
        let ahead = (FIRST_ROWS << self.doublings.min(16)).max(self.expected_rows).min(self.max_load_rows);
        // Rows that are read ahead may never be used, so a large window loads only what was asked for.
        let is_large = self.bytes() > RETAINED_BYTES;

        Ok(match lacking {
            Lacking::Key(key) if self.doublings == 0 || is_large => {
                copy_rows(base, Span { end: End::after(&key), start: key }, Order::Ascending, 1)
            }
            Lacking::Key(key) => {
                copy_rows(base, Span::of(mvcc::range_bounds(&key, None)), Order::Ascending, ahead)
            }
            Lacking::Rows { span, order, is_continued } => {
                let limit = if is_large && !is_continued { ahead.min(FIRST_ROWS) } else { ahead };
                copy_rows(base, span, order, limit)
            }
            Lacking::Attached(id) => Load::Attached(self.copy_attached(base, id)),
            // The change of the compact revision is gone, so the next one stands in for it.
            Lacking::Time => Load::Time(self.at.max(store.compact_revision().next())),
        })
    }

    /// Copies the attached keys that have not changed since the window's revision. A listing asks for one session after
    /// another, so this includes the sessions that follow `first` in the window.
    fn copy_attached(&self, base: View<'_>, first: SessionId) -> AttachedLoad {
        let following = self.rows.loaded_keys(&session::key(first)).map_while(session::id_of);
        let following = following.take(ATTACHED_SESSIONS).filter(|id| *id != first);
        let is_unchanged = |key: &&Key| base.get(key).is_some_and(|record| record.mod_revision <= self.at);
        let mut keys = BTreeMap::new();
        let mut copied = 0;
        for id in [first].into_iter().chain(following).filter(|id| !self.attached.contains_key(id)) {
            let attached = base.attached(id).inspect(|_| copied += 1);
            keys.insert(id, attached.filter(is_unchanged).cloned().collect());
            if copied >= ATTACHED_KEYS {
                break;
            }
        }
        AttachedLoad { upto: base.revision(), at: self.at, keys }
    }

    /// Completes a load of rows. `changed` has the keys that changed, in the load's order, each with its record at the
    /// window's revision. With `more`, it covers the range only as far as its last key.
    ///
    /// # Panics
    /// If `more` is set and `changed` is empty.
    pub fn add_rows(&mut self, load: RowLoad, mut changed: Vec<(Key, Option<Arc<Record>>)>, more: bool) {
        let RowLoad { order, limit, mut span, rows, .. } = load;
        // Short ranges must not make a later load read far ahead.
        if self.doublings == 0 || more || rows.len() == limit {
            self.doublings = self.doublings.saturating_add(1);
        }

        if more {
            span.stop_at(&changed.last().expect("an incomplete result has a key").0, order);
        }
        if InjectedBug::PastReadSkipsArchive.is_on() {
            changed.clear();
        }

        let is_changed: BTreeSet<&Key> = changed.iter().map(|(key, _)| key).collect();
        for (key, record) in rows {
            if span.contains(&key) && !is_changed.contains(&key) {
                self.rows.insert(key, record, 0);
                self.expected_rows = self.expected_rows.saturating_sub(1);
            }
        }

        for (key, record) in changed {
            if let Some(record) = record {
                let bytes = record.value.len();
                self.rows.insert(key, record, bytes);
                self.expected_rows = self.expected_rows.saturating_sub(1);
            }
        }

        self.rows.cover(span);
    }

    /// Completes a load of attached keys, after [`AttachedLoad::undo`] has seen all changes.
    pub fn add_attached(&mut self, load: AttachedLoad) {
        for (id, keys) in load.keys {
            let bytes: usize = keys.iter().map(|key| key.as_bytes().len() + ROW_OVERHEAD).sum();
            self.attached_bytes += bytes + ROW_OVERHEAD;
            self.attached.insert(id, keys);
        }
    }

    /// Completes a load of the log time.
    pub fn set_time(&mut self, time: Timestamp) {
        self.time = Some(time);
    }
}

/// Copies up to `limit` rows from one end of a span, and shortens the span to them.
fn copy_rows(base: View<'_>, mut span: Span, order: Order, limit: usize) -> Load {
    let mut all = base.range(span.bounds());
    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some((key, record)) = if order == Order::Ascending { all.next() } else { all.next_back() } {
        rows.push((key.clone(), record.clone()));
        bytes += record.value.len();
        if rows.len() == limit || bytes >= COPY_BYTES {
            span.stop_at(key, order);
            break;
        }
    }
    Load::Rows(RowLoad { upto: base.revision(), order, limit, span, rows })
}
