//! Tracks what the checkpoint lacks of the keys and the tail, and which of its chunks are obsolete.
//!
//! Changes that are still in the tail are found there. Of those that have left it, only each key's newest record is
//! kept, so memory grows with the number of changed keys and not with the number of writes.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::checkpoint::chunk::ChunkSplitter;
use crate::ids::{Key, Revision};
use crate::mvcc::history::History;
use crate::mvcc::packed::PackedMap;
use crate::mvcc::record::{Change, Record};

#[derive(Default)]
pub(crate) struct UnsavedHistory {
    /// The revision of the last delta.
    pub saved: Revision,
    /// The effect of the changes after `saved` that are no longer in the tail.
    keys: PackedMap<Key, Option<Arc<Record>>>,
    splitter: ChunkSplitter,
    /// The first and last revision of each chunk that has been written.
    pub chunks: VecDeque<(Revision, Revision)>,
    /// The head row that was last written.
    pub head: Vec<u8>,
}

/// The part of a delta that comes from the history.
pub(crate) struct HistoryDelta {
    /// The effect of the changes that precede those in `chunks`.
    pub keys: PackedMap<Key, Option<Arc<Record>>>,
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
    pub fn on_entered_tail(&mut self, change: &Change) {
        self.splitter.push(change);
    }

    pub fn on_left_tail(&mut self, change: &Change) {
        if change.revision > self.saved {
            for event in &change.events {
                self.keys.insert(event.key.clone(), event.record.clone());
            }
        }
    }

    /// Returns what has changed since the last call.
    pub fn take(&mut self, history: &History) -> HistoryDelta {
        let obsolete = self.chunks.partition_point(|(_, last)| *last <= history.start());
        let obsolete_chunks = self.chunks.drain(..obsolete).map(|(first, _)| first).collect();
        let chunks = std::mem::take(&mut self.splitter).split(history);
        self.chunks.extend(chunks.iter().map(|chunk| (chunk[0].revision, chunk[chunk.len() - 1].revision)));
        self.saved = history.newest();
        HistoryDelta { keys: std::mem::take(&mut self.keys), chunks, obsolete_chunks }
    }
}
