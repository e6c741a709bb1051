//! Copies one object's keys out of the state in batches, so that a slow read of them does not block other work.

use std::sync::Arc;

use crate::ids::{Key, Revision};
use crate::mvcc::KeyMap;
use crate::mvcc::record::Record;
use crate::store::State;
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

    /// Copies up to `max` more keys from a view at the excerpt's revision. Returns `true` when the excerpt is complete.
    /// If the view aborts the call, the keys copied so far are kept.
    pub fn copy_batch(&mut self, view: View<'_>, max: usize) -> bool {
        debug_assert_eq!(view.revision(), self.revision);
        let start = self.rows.last().map_or_else(|| self.prefix.clone(), |(last, _)| last.extended(&[&[0]]));
        let end = Key::after_prefix(self.prefix.as_bytes());
        let before = self.rows.len();
        for (key, record) in view.span(&start, end.as_ref()).take(max) {
            self.rows.push((key.clone(), record.clone()));
        }
        self.rows.len() < before + max
    }

    /// Calls `read` with a view that contains only the copied keys.
    pub fn read<T>(self, read: impl FnOnce(View<'_>) -> T) -> T {
        let keys = KeyMap::unaccounted(self.rows);
        read(View::of(&State { revision: self.revision, keys, ..State::default() }))
    }
}
