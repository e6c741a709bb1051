//! Converts the state to the rows of a checkpoint, either incrementally or in full.
//!
//! The store does no IO. The Raft crate takes a [`Delta`] under the state lock, which is cheap because it only copies
//! shared pointers. It encodes the rows outside the lock and writes them in one durable transaction with the applied
//! log ID. A snapshot consists of all rows. [`crate::Loader`] rebuilds a store from them.

mod chunk;
mod head;
pub(crate) mod load;

use std::collections::{BTreeMap, VecDeque, btree_map};
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::command::Principal;
use crate::command::reply::Reply;
use crate::idempotency::legacy::{LegacyReply, LegacyReplyChange};
use crate::idempotency::{ReplyRow, ReplyRowValue};
use crate::ids::{Key, Revision, Timestamp};
use crate::mvcc::history::History;
use crate::mvcc::record::{Change, Record};
use crate::mvcc::tombstones::{self, Tombstone};
use crate::store::State;

/// Tables of a checkpoint. The number is part of the disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Table {
    /// One row, empty key: counters, settings, hash.
    Head = 0,
    /// Key → record.
    Keys = 1,
    /// First revision of a chunk (8 bytes, big endian) → encoded changes. Each chunk is written once. The tombstones
    /// follow the chunks.
    Changes = 2,
    /// Stored replies: first the legacy rows (principal and idempotency key → reply), then blocks of many replies per
    /// row. The requesters of claims follow the replies.
    Replies = 3,
}

impl Table {
    pub const ALL: [Table; 4] = [Table::Head, Table::Keys, Table::Changes, Table::Replies];
}

/// One row to write (`Some`) or remove (`None`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub table: Table,
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// A borrowed row to write (`Some`) or remove (`None`).
pub type RowRef<'a> = (Table, &'a [u8], Option<&'a [u8]>);

/// Rows that can be iterated more than once, because the first attempt to write them may find the disk full.
///
/// Both methods can run for a long time, so they call `yield_now` often to let the caller give up the CPU.
pub trait RowSource {
    /// Returns a cursor at the first row.
    fn rows(&self, yield_now: &mut dyn FnMut()) -> Box<dyn RowCursor + '_>;

    /// Frees the data behind the rows.
    fn discard(self: Box<Self>, yield_now: &mut dyn FnMut());
}

/// Yields rows in table and key order, one per key. A checkpoint can be a hundred megabytes, so each row is encoded on
/// demand and is valid only until the next call.
pub trait RowCursor {
    fn next(&mut self) -> Option<RowRef<'_>>;
}

impl<T: AsRef<[Row]>> RowSource for T {
    fn rows(&self, _yield_now: &mut dyn FnMut()) -> Box<dyn RowCursor + '_> {
        Box::new(self.as_ref().iter())
    }

    fn discard(self: Box<Self>, _yield_now: &mut dyn FnMut()) {}
}

impl RowCursor for std::slice::Iter<'_, Row> {
    fn next(&mut self) -> Option<RowRef<'_>> {
        Iterator::next(self).map(|row| (row.table, &row.key[..], row.value.as_deref()))
    }
}

/// The changes since the previous delta was taken. It shares memory with the store.
pub struct Delta {
    /// Earlier deltas that could not be written, oldest first.
    earlier: Vec<Delta>,
    head: Vec<u8>,
    changes: Vec<Arc<Change>>,
    /// Lease rows, which are not part of any change.
    leases: Vec<(Key, Option<Arc<Record>>)>,
    tombstones: Vec<(Key, Option<Tombstone>)>,
    legacy_replies: Vec<LegacyReplyChange>,
    replies: Vec<ReplyRow>,
    /// The first revisions of the chunks that compaction has made obsolete.
    obsolete_chunks: Vec<Revision>,
    /// The number of `changes` in each new chunk.
    chunks: Vec<usize>,
    /// The compact revision when the delta was taken. Changes up to it are not written to chunks.
    compacted: Revision,
    dirty: bool,
}

impl Delta {
    /// Returns whether there is nothing to write, not even a new log time.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.dirty
    }

    /// Merges this delta with one that was taken before it and could not be written.
    #[must_use]
    pub fn after(mut self, mut earlier: Self) -> Self {
        let mut all = std::mem::take(&mut earlier.earlier);
        self.dirty |= earlier.dirty;
        // Only the last head row is written, so an earlier delta without other rows can be dropped.
        all.extend(earlier.has_rows().then_some(earlier));
        all.append(&mut self.earlier);
        self.earlier = all;
        self
    }

    /// Returns whether this delta has rows other than the head, not counting earlier deltas.
    fn has_rows(&self) -> bool {
        // List all fields, so that adding one causes a compile error here.
        let Self {
            changes,
            leases,
            tombstones,
            legacy_replies,
            replies,
            obsolete_chunks: forgotten_chunks,
            earlier: _,
            head: _,
            chunks: _,
            compacted: _,
            dirty: _,
        } = self;
        let history = changes.len() + forgotten_chunks.len() + tombstones.len();
        history + leases.len() + legacy_replies.len() + replies.len() > 0
    }

    /// The parts in the order in which they were taken.
    fn parts(&self) -> impl Iterator<Item = &Self> {
        self.earlier.iter().chain([self])
    }
}

impl RowSource for Delta {
    /// Encoding happens in the cursor, outside the state's lock.
    fn rows(&self, yield_now: &mut dyn FnMut()) -> Box<dyn RowCursor + '_> {
        Box::new(DeltaRows::new(self, yield_now))
    }

    /// This frees the changes that have been compacted out of the history in the meantime.
    fn discard(self: Box<Self>, yield_now: &mut dyn FnMut()) {
        let Self { earlier, changes, legacy_replies, replies, .. } = *self;
        for part in earlier {
            Box::new(part).discard(yield_now);
        }
        for change in changes {
            drop(change);
            yield_now();
        }
        for reply in legacy_replies {
            drop(reply);
            yield_now();
        }
        for row in replies {
            drop(row);
            yield_now();
        }
    }
}

/// A cursor over the rows of a delta, with buffers for the current row.
struct DeltaRows<'a> {
    head: Option<&'a [u8]>,
    keys: btree_map::IntoIter<&'a Key, Option<&'a Arc<Record>>>,
    chunks: btree_map::IntoIter<Revision, Option<&'a [Arc<Change>]>>,
    tombstones: btree_map::IntoIter<&'a Key, Option<Tombstone>>,
    legacy_replies: btree_map::IntoIter<Vec<u8>, Option<&'a LegacyReply>>,
    replies: btree_map::IntoIter<&'a [u8], Option<&'a ReplyRowValue>>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> DeltaRows<'a> {
    fn new(delta: &'a Delta, yield_now: &mut dyn FnMut()) -> Self {
        let mut keys = BTreeMap::new();
        for part in delta.parts() {
            let changed =
                part.changes.iter().flat_map(|change| &change.events).map(|it| (&it.key, &it.record));
            for (key, record) in changed.chain(part.leases.iter().map(|(key, record)| (key, record))) {
                keys.insert(key, record.as_ref());
                yield_now();
            }
        }
        let mut chunks = BTreeMap::new();
        for part in delta.parts() {
            chunks.extend(part.obsolete_chunks.iter().map(|first| (*first, None)));
            // Keep the chunk boundaries from when each part was taken, because the store tracks its chunks by them.
            for chunk in split_chunks(&part.changes, &part.chunks, part.compacted) {
                chunks.insert(chunk[0].revision, Some(chunk));
            }
        }
        let mut tombstones = BTreeMap::new();
        for (key, tombstone) in delta.parts().flat_map(|part| &part.tombstones) {
            tombstones.insert(key, *tombstone);
            yield_now();
        }
        let mut legacy_replies = BTreeMap::new();
        for change in delta.parts().flat_map(|part| &part.legacy_replies) {
            legacy_replies.insert(legacy_reply_key(&change.principal, &change.key), change.reply.as_ref());
            yield_now();
        }
        let replies = delta.parts().flat_map(|part| &part.replies);
        let replies: BTreeMap<_, _> = replies.map(|(key, saved)| (&key[..], saved.as_ref())).collect();
        Self {
            head: delta.dirty.then_some(&delta.head),
            keys: keys.into_iter(),
            chunks: chunks.into_iter(),
            tombstones: tombstones.into_iter(),
            legacy_replies: legacy_replies.into_iter(),
            replies: replies.into_iter(),
            key: Vec::new(),
            value: Vec::new(),
        }
    }
}

impl RowCursor for DeltaRows<'_> {
    fn next(&mut self) -> Option<RowRef<'_>> {
        let Self { key: key_buffer, value: buffer, .. } = self;
        buffer.clear();
        if let Some(head) = self.head.take() {
            return Some((Table::Head, &[], Some(head)));
        }
        if let Some((key, record)) = self.keys.next() {
            let value = record.map(|record| encode(&**record, buffer));
            return Some((Table::Keys, key.as_bytes(), value));
        }
        if let Some((first, changes)) = self.chunks.next() {
            *key_buffer = first.0.to_be_bytes().to_vec();
            let value = changes.map(|changes| {
                chunk::encode(changes, buffer);
                &buffer[..]
            });
            return Some((Table::Changes, key_buffer, value));
        }
        if let Some((key, tombstone)) = self.tombstones.next() {
            *key_buffer = tombstones::row_key(key);
            return Some((Table::Changes, key_buffer, tombstone.map(|it| encode(it, buffer))));
        }
        if let Some((key, kept)) = self.legacy_replies.next() {
            *key_buffer = key;
            let value = kept.map(|kept| encode(LegacyReplyRow::from(kept), buffer));
            return Some((Table::Replies, key_buffer, value));
        }
        let (key, saved) = self.replies.next()?;
        let value = saved.map(|saved| {
            saved.encode(buffer);
            &buffer[..]
        });
        Some((Table::Replies, key, value))
    }
}

/// Splits `changes` into chunks of the given lengths, leaving out compacted changes.
fn split_chunks<'a>(
    changes: &'a [Arc<Change>],
    chunks: &'a [usize],
    compacted: Revision,
) -> impl Iterator<Item = &'a [Arc<Change>]> {
    let forgotten = changes.partition_point(|change| change.revision <= compacted);
    let mut end = 0;
    chunks.iter().filter_map(move |count| {
        let start = forgotten.max(end);
        end += count;
        (start < end).then(|| &changes[start..end])
    })
}

/// Tracks the changes that the checkpoint lacks, and the chunks and head row that it has.
#[derive(Default)]
pub(crate) struct UnsavedHistory {
    changes: Vec<Arc<Change>>,
    splitter: chunk::ChunkSplitter,
    /// First and last revision of the chunks written.
    pub chunks: VecDeque<(Revision, Revision)>,
    obsolete_chunks: Vec<Revision>,
    /// The head last written.
    pub head: Vec<u8>,
}

impl UnsavedHistory {
    pub fn push(&mut self, change: Arc<Change>) {
        self.splitter.push(&change);
        self.changes.push(change);
    }
}

impl State {
    /// Compacts the history up to `target`, but not beyond the current revision. One call removes at most one batch.
    pub(crate) fn compact(&mut self, target: Revision) {
        let Self { history, tombstones, level, .. } = self;
        history.compact(target.min(self.revision), |change| {
            if level.tombstones() {
                tombstones.record(change);
            } else {
                tombstones.since = change.revision;
            }
        });
        let compacted = self.history.compacted();
        while let Some((first, last)) = self.unsaved.chunks.front().copied()
            && last <= compacted
        {
            self.unsaved.chunks.pop_front();
            self.unsaved.obsolete_chunks.push(first);
        }
    }

    /// Compacts the whole history.
    pub(crate) fn clear_history(&mut self) {
        while self.history.compacted() < self.revision {
            self.compact(self.revision);
        }
    }

    /// Continues at a later revision, with an empty history. Nothing is known about the revisions in between.
    pub(crate) fn jump_to(&mut self, revision: Revision) {
        (self.revision, self.history, self.tombstones.since) = (revision, History::after(revision), revision);
    }

    pub(crate) fn take_delta(&mut self) -> Delta {
        let head = self.head_row();
        let legacy_replies = std::mem::take(&mut self.replies.legacy.unsaved);
        let mut replies = self.replies.take_rows();
        replies.extend(self.claims.take_rows());
        let leases = self.leases.take_rows(&self.keys);
        let dirty = head != self.unsaved.head;
        self.unsaved.head.clone_from(&head);
        let changes = std::mem::take(&mut self.unsaved.changes);
        let compacted = self.history.compacted();
        let chunks = self.unsaved.splitter.take();
        for chunk in split_chunks(&changes, &chunks, compacted) {
            self.unsaved.chunks.push_back((chunk[0].revision, chunk[chunk.len() - 1].revision));
        }
        let forgotten_chunks = std::mem::take(&mut self.unsaved.obsolete_chunks);
        let earlier = Vec::new();
        let delta = Delta {
            earlier,
            head,
            changes,
            leases,
            tombstones: self.tombstones.take_unsaved(),
            legacy_replies,
            replies,
            obsolete_chunks: forgotten_chunks,
            chunks,
            compacted,
            dirty,
        };
        Delta { dirty: dirty || delta.has_rows(), ..delta }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let row = |table, key, value| Row { table, key, value: Some(value) };
        let mut rows = vec![row(Table::Head, Vec::new(), self.head_row())];
        rows.extend(
            self.keys
                .iter()
                .map(|(key, record)| row(Table::Keys, key.as_bytes().to_vec(), encoded(&**record))),
        );
        let changes: Vec<Arc<Change>> =
            self.history.changes_after(self.history.compacted()).cloned().collect();
        let mut splitter = chunk::ChunkSplitter::default();
        for change in &changes {
            splitter.push(change);
        }
        for chunk in split_chunks(&changes, &splitter.take(), Revision(0)) {
            let mut value = Vec::new();
            chunk::encode(chunk, &mut value);
            rows.push(row(Table::Changes, chunk[0].revision.0.to_be_bytes().to_vec(), value));
        }
        let tombstones = self.tombstones.iter();
        rows.extend(tombstones.map(|(key, it)| row(Table::Changes, tombstones::row_key(key), encoded(it))));
        let mut replies: Vec<Row> = self
            .replies
            .legacy
            .iter()
            .map(|(principal, key, kept)| {
                row(Table::Replies, legacy_reply_key(principal, key), encoded(LegacyReplyRow::from(kept)))
            })
            .collect();
        replies.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        rows.extend(replies);
        rows.extend(self.replies.rows().chain(self.claims.rows()).map(|(key, saved)| {
            let mut value = Vec::new();
            saved.encode(&mut value);
            row(Table::Replies, key, value)
        }));
        rows
    }
}

/// The value of a row that holds one reply stored below feature level 2.
#[derive(Encode, Decode)]
pub(crate) struct LegacyReplyRow {
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    pub number: u64,
    #[n(2)]
    pub fingerprint: u64,
    #[n(3)]
    pub reply: Reply,
}

/// Encodes the key of a legacy reply row: length of the principal (2 bytes, big endian), principal, idempotency key.
fn legacy_reply_key(principal: &Principal, key: &str) -> Vec<u8> {
    let name = principal.0.as_bytes();
    let length = u16::try_from(name.len()).expect("a principal's name is short");
    [&length.to_be_bytes(), name, key.as_bytes()].concat()
}

/// Decodes the key of a legacy reply row into its principal and idempotency key.
pub(crate) fn split_legacy_reply_key(key: &[u8]) -> Option<(Principal, Arc<str>)> {
    let (length, rest) = key.split_first_chunk::<2>()?;
    let (name, key) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    let name = std::str::from_utf8(name).ok()?;
    Some((Principal(name.into()), std::str::from_utf8(key).ok()?.into()))
}

impl From<&LegacyReply> for LegacyReplyRow {
    fn from(kept: &LegacyReply) -> Self {
        let LegacyReply { time, number, fingerprint, ref reply } = *kept;
        Self { time, number, fingerprint, reply: Reply::clone(reply) }
    }
}

/// Encodes a value into `buffer`, which must be empty.
fn encode(value: impl Encode<()>, buffer: &mut Vec<u8>) -> &[u8] {
    minicbor::encode(value, &mut *buffer).expect("writing to memory cannot fail");
    buffer
}

fn encoded(value: impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(value).expect("writing to memory cannot fail")
}
