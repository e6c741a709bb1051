//! Tracks what the checkpoint lacks of the keys and the tail, and which of its chunks are obsolete.
//!
//! Only the newest record of each key is kept, so memory grows with the number of changed keys and not with the number
//! of writes. A key that is created and deleted between two checkpoints, like those of most messages, leaves nothing.

mod new_keys;

use std::collections::VecDeque;
use std::sync::Arc;

use self::new_keys::NewKeys;
use crate::checkpoint::chunk::ChunkSplitter;
use crate::ids::{Key, ResourceType, Revision};
use crate::mvcc::history::History;
use crate::mvcc::packed::PackedMap;
use crate::mvcc::record::{Change, Event, Record};

#[derive(Default)]
pub(crate) struct UnsavedHistory {
    /// The keys that have changed since the last delta, apart from the creations that `new_keys` has.
    keys: PackedMap<Key, UnsavedKey>,
    new_keys: NewKeys,
    splitter: ChunkSplitter,
    /// The first and last revision of each chunk that has been written.
    pub chunks: VecDeque<(Revision, Revision)>,
    /// The head row that was last written.
    pub head: Vec<u8>,
}

pub(crate) struct UnsavedKey {
    /// The newest record, or `None` if the key was deleted.
    pub record: Option<Arc<Record>>,
    /// Whether the key existed at the last delta, so that deleting it must remove a row.
    has_row: bool,
}

/// The part of a delta that comes from the history.
pub(crate) struct HistoryDelta {
    pub keys: PackedMap<Key, UnsavedKey>,
    /// The new changes of the tail, in chunks that are not empty.
    pub chunks: Vec<Vec<Arc<Change>>>,
    /// The first revisions of the chunks that have nothing of the tail any more.
    pub obsolete_chunks: Vec<Revision>,
}

impl HistoryDelta {
    pub fn is_empty(&self) -> bool {
        let Self { keys, chunks, obsolete_chunks } = self;
        keys.is_empty() && chunks.is_empty() && obsolete_chunks.is_empty()
    }
}

impl UnsavedHistory {
    pub fn record(&mut self, change: &Change) {
        self.splitter.push(change);

        // Plain keys tend to stay, so the list would only delay their way into the map.
        let is_listed = |event: &Event| {
            event.previous.is_none()
                && event.key.resource_type() != ResourceType::KV
                && event.record.as_ref().is_some_and(|record| record.mod_revision == change.revision)
        };
        for event in change.events.iter().filter(|event| !is_listed(event)) {
            self.apply(event);
        }

        self.new_keys.extend(change.revision, change.events.iter().filter(|event| is_listed(event)));
        while let Some((key, record)) = self.new_keys.pop_excess() {
            self.write(key, record, false);
        }
    }

    fn apply(&mut self, Event { key, record, previous, .. }: &Event) {
        let was_new = previous.as_ref().is_some_and(|previous| self.new_keys.remove(key, previous));
        match record {
            Some(record) => self.write(key.clone(), record.clone(), previous.is_some() && !was_new),
            // The map is as it was before the key was created.
            None if was_new => {}
            None => {
                if self.keys.remove(key).is_none_or(|known| known.has_row) {
                    self.keys.insert(key.clone(), UnsavedKey { record: None, has_row: true });
                }
            }
        }
    }

    /// `has_row` applies if the map does not have the key yet.
    fn write(&mut self, key: Key, record: Arc<Record>, has_row: bool) {
        self.keys.write(key, |known| UnsavedKey {
            record: Some(record),
            has_row: known.map_or(has_row, |known| known.has_row),
        });
    }

    /// Returns what has changed since the last call.
    pub fn take(&mut self, history: &History) -> HistoryDelta {
        for (key, record) in std::mem::take(&mut self.new_keys).into_entries() {
            self.write(key, record, false);
        }

        let obsolete = self.chunks.partition_point(|(_, last)| *last <= history.start());
        let obsolete_chunks = self.chunks.drain(..obsolete).map(|(first, _)| first).collect();
        let chunks = std::mem::take(&mut self.splitter).split(history);
        self.chunks.extend(chunks.iter().map(|chunk| (chunk[0].revision, chunk[chunk.len() - 1].revision)));
        HistoryDelta { keys: std::mem::take(&mut self.keys), chunks, obsolete_chunks }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::ids::Timestamp;
    use crate::mvcc::record::{Cause, ContentType};

    type Records = BTreeMap<Key, Arc<Record>>;

    /// Some keys are too short for a suffix, and many share theirs.
    fn key(number: u16) -> Key {
        let resource_type = if number.is_multiple_of(5) { ResourceType::KV } else { ResourceType(b'q') };
        let padding = usize::from(number % 3) * 4;
        Key::new(resource_type, &[&number.to_be_bytes()[..], &vec![0; padding]].concat())
    }

    fn event(state: &mut Records, key: Key, revision: Revision, deletes: bool) -> Event {
        let previous = state.remove(&key);
        let record = (previous.is_none() || !deletes).then(|| {
            Arc::new(Record {
                value: Vec::new().into(),
                content_type: ContentType::Binary,
                create_revision: previous.as_ref().map_or(revision, |it| it.create_revision),
                mod_revision: revision,
                version: 1,
                lifetime: None.into(),
            })
        });
        state.extend(record.clone().map(|record| (key.clone(), record)));
        Event { key, record, previous, cause: Cause::Command }
    }

    proptest! {
        #[test]
        fn deltas_add_up_to_the_state_and_delete_only_existing_rows(
            deltas in vec(vec(vec((0..90_u16, prop::bool::weighted(0.7)), 1..30), 1..20), 1..6),
        ) {
            let mut unsaved = UnsavedHistory::default();
            let mut history = History::after(Revision(0));
            let mut state = Records::new();
            let mut rows = Records::new();

            for changes in deltas {
                for writes in changes {
                    let revision = history.newest().next();
                    let mut written = BTreeSet::new();
                    let distinct = writes.into_iter().filter(|(number, _)| written.insert(*number));
                    let events = distinct.map(|(number, deletes)| event(&mut state, key(number), revision, deletes));
                    let change = Arc::new(Change::new(revision, Timestamp(0), events.collect(), None));
                    unsaved.record(&change);
                    history.push(change);
                }

                for (key, UnsavedKey { record, .. }) in unsaved.take(&history).keys.into_entries() {
                    match record {
                        Some(record) => drop(rows.insert(key, record)),
                        None => prop_assert!(rows.remove(&key).is_some(), "{key:?} has no row"),
                    }
                }
                prop_assert_eq!(&rows, &state);
            }
        }
    }
}
