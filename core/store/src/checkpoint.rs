//! Converts the state to the rows of a checkpoint, either incrementally or in full.
//!
//! The store does no IO. The Raft crate takes a [`Delta`] under the state lock, which is cheap because it only copies
//! shared pointers. It encodes the rows outside the lock and writes them in one durable transaction with the applied
//! log ID. A snapshot consists of all rows. [`crate::Loader`] rebuilds a store from them.

pub mod backup;
pub mod chunk;
mod head;
mod key_rows;
pub(crate) mod load;
pub(crate) mod unsaved;

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::cbor;
use crate::checkpoint::key_rows::KeyRows;
use crate::checkpoint::unsaved::HistoryDelta;
use crate::command::Principal;
use crate::command::reply::Reply;
use crate::idempotency::legacy::{LegacyReply, LegacyReplyChange};
use crate::idempotency::{ReplyRow, ReplyRowValue};
use crate::ids::{Key, Revision, Timestamp};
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
    history: HistoryDelta,
    /// Lease rows, which are not part of any change.
    leases: Vec<(Key, Option<Arc<Record>>)>,
    tombstones: Vec<(Key, Option<Tombstone>)>,
    legacy_replies: Vec<LegacyReplyChange>,
    replies: Vec<ReplyRow>,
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
        let Self { history, leases, tombstones, legacy_replies, replies, earlier: _, head: _, dirty: _ } =
            self;
        !history.is_empty() || tombstones.len() + leases.len() + legacy_replies.len() + replies.len() > 0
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

    /// This frees the changes that have left the tail in the meantime.
    fn discard(self: Box<Self>, yield_now: &mut dyn FnMut()) {
        let Self { earlier, history, legacy_replies, replies, .. } = *self;
        for part in earlier {
            Box::new(part).discard(yield_now);
        }

        for row in history.keys.into_entries() {
            drop(row);
            yield_now();
        }
        for change in history.chunks.into_iter().flatten() {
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
    keys: KeyRows<'a>,
    chunks: btree_map::IntoIter<Revision, Option<&'a [Arc<Change>]>>,
    tombstones: btree_map::IntoIter<&'a Key, Option<Tombstone>>,
    legacy_replies: btree_map::IntoIter<Vec<u8>, Option<&'a LegacyReply>>,
    replies: btree_map::IntoIter<&'a [u8], Option<&'a ReplyRowValue>>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> DeltaRows<'a> {
    fn new(delta: &'a Delta, yield_now: &mut dyn FnMut()) -> Self {
        let keys = KeyRows::new(delta, yield_now);
        let mut chunks = BTreeMap::new();
        for part in delta.parts() {
            chunks.extend(part.history.obsolete_chunks.iter().map(|first| (*first, None)));
            chunks.extend(part.history.chunks.iter().map(|chunk| (chunk[0].revision, Some(&chunk[..]))));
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
            keys,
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
                chunk::encode_changes(changes, buffer);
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

impl State {
    pub(crate) fn take_delta(&mut self) -> Delta {
        let head = self.head_row();
        let legacy_replies = std::mem::take(&mut self.replies.legacy.unsaved);
        let mut replies = self.replies.take_rows();
        replies.extend(self.claims.take_rows());
        let leases = self.leases.take_rows(&self.keys);
        let dirty = head != self.unsaved.head;
        self.unsaved.head.clone_from(&head);
        let earlier = Vec::new();
        let history = self.unsaved.take(&self.history);
        let tombstones = self.tombstones.take_unsaved();
        let delta = Delta { earlier, head, history, leases, tombstones, legacy_replies, replies, dirty };
        Delta { dirty: dirty || delta.has_rows(), ..delta }
    }

    pub(crate) fn rows(&self) -> Vec<Row> {
        let row = |table, key, value| Row { table, key, value: Some(value) };
        let mut rows = vec![row(Table::Head, Vec::new(), self.head_row())];
        rows.extend(
            self.keys
                .iter()
                .map(|(key, record)| row(Table::Keys, key.as_bytes().to_vec(), cbor::to_vec(&**record))),
        );

        let mut splitter = chunk::ChunkSplitter::default();
        self.history.changes_after(self.history.start()).for_each(|change| splitter.push(change));
        for chunk in splitter.split(&self.history) {
            let mut value = Vec::new();
            chunk::encode_changes(&chunk, &mut value);
            rows.push(row(Table::Changes, chunk[0].revision.0.to_be_bytes().to_vec(), value));
        }

        let tombstones = self.tombstones.iter();
        rows.extend(
            tombstones.map(|(key, it)| row(Table::Changes, tombstones::row_key(key), cbor::to_vec(it))),
        );

        let mut replies: Vec<Row> = self
            .replies
            .legacy
            .iter()
            .map(|(principal, key, kept)| {
                row(
                    Table::Replies,
                    legacy_reply_key(principal, key),
                    cbor::to_vec(LegacyReplyRow::from(kept)),
                )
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
    cbor::append(value, buffer);
    buffer
}
