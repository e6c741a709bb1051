//! Copies one object's keys out of the state in batches, so that a slow read of them does not block other work.

use std::sync::Arc;

use crate::ids::{Key, Revision};
use crate::mvcc::KeyMap;
use crate::mvcc::record::Record;
use crate::store::{HistoryError, State, Store};
use crate::view::View;

/// A copy of the keys under one prefix at one revision. It does not include sessions.
pub struct Excerpt {
    prefix: Key,
    revision: Revision,
    rows: Vec<(Key, Arc<Record>)>,
}

impl Excerpt {
    /// Starts an empty excerpt at the revision of `view`.
    #[must_use]
    pub fn new(view: View<'_>, prefix: Key) -> Self {
        Self { prefix, revision: view.revision(), rows: Vec::new() }
    }

    /// Copies up to `max` more keys. Returns `true` when the excerpt is complete.
    ///
    /// # Errors
    /// If the revision has been compacted in the meantime.
    pub fn copy_batch(&mut self, store: &Store, max: usize) -> Result<bool, HistoryError> {
        let view = store.view_at(self.revision)?;
        let start = self.rows.last().map_or_else(|| self.prefix.clone(), |(last, _)| last.extended(&[&[0]]));
        let end = Key::after_prefix(self.prefix.as_bytes());
        let before = self.rows.len();
        let more = view.span(&start, end.as_ref()).take(max);
        self.rows.extend(more.map(|(key, record)| (key.clone(), record.clone())));
        Ok(self.rows.len() < before + max)
    }

    /// Calls `read` with a view that contains only the copied keys.
    pub fn read<T>(self, read: impl FnOnce(View<'_>) -> T) -> T {
        let keys = KeyMap::unaccounted(self.rows);
        read(View::of(&State { revision: self.revision, keys, ..State::default() }))
    }
}
