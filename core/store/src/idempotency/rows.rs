//! Saves stored replies in a checkpoint, as one row per block and one row per long reply.

use std::sync::Arc;

use super::block::{BLOCK_RECORDS, ReplyBlock};
use super::{ReplyCache, stored_reply};
use crate::program::HasMessages;

/// The prefix of these rows' keys. The keys of legacy rows start with the length of a principal, and so sort first.
/// The next byte is 0 for a block and 1 for a long reply. Claim rows share the prefix and continue with 2.
const PREFIX: [u8; 2] = [0xff; 2];

/// Identifies a row by its block or record number.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReplyRowId {
    Block(u64),
    Long(u64),
}

/// The value of a row; shares memory with the store.
pub(crate) enum ReplyRowValue {
    Block(Arc<ReplyBlock>),
    Long(Arc<[u8]>),
}

/// A row to write (`Some`) or remove (`None`).
pub(crate) type ReplyRow = (Vec<u8>, Option<ReplyRowValue>);

/// What the checkpoint lacks: the blocks and long replies from these numbers on, and the removal of evicted rows.
#[derive(Default)]
pub(super) struct UnsavedReplies {
    pub blocks: u64,
    pub long: u64,
    pub evicted: Vec<ReplyRowId>,
}

impl ReplyRowId {
    fn key(self) -> Vec<u8> {
        let (kind, number) = match self {
            Self::Block(number) => (0, number),
            Self::Long(number) => (1, number),
        };
        [&PREFIX[..], &[kind], &number.to_be_bytes()].concat()
    }

    fn from_key(key: &[u8]) -> Option<Self> {
        let (kind, number) = key.strip_prefix(&PREFIX)?.split_first()?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        match kind {
            0 => Some(Self::Block(number)),
            1 => Some(Self::Long(number)),
            _ => None,
        }
    }
}

impl ReplyRowValue {
    /// Encodes the value into `buffer`, which must be empty.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Block(block) => block.encode(buffer),
            Self::Long(reply) => buffer.extend_from_slice(reply),
        }
    }
}

/// Returns whether a row key in the replies table is that of a block or a long reply.
pub(crate) fn is_reply_row(key: &[u8]) -> bool {
    ReplyRowId::from_key(key).is_some()
}

/// Rewrites a row so that its replies have no messages and no values of keys. Returns `None` if the row needs no change.
pub(crate) fn row_without_values(key: &[u8], row: &[u8], has_messages: HasMessages) -> Option<Vec<u8>> {
    let without_values = |reply: &[u8]| stored_reply::without_values(reply, has_messages);
    if let ReplyRowId::Long(_) = ReplyRowId::from_key(key)? {
        return without_values(row);
    }
    let old = ReplyBlock::decode(row)?;
    let mut new = ReplyBlock::default();
    let mut out = Vec::new();
    new.age = old.age;
    new.newest_key_time = old.newest_key_time;
    for (number, key_hash) in (0..).zip(old.key_hashes()) {
        let (fingerprint, reply) = old.get(number);
        new.push(key_hash, fingerprint, without_values(reply).as_deref().unwrap_or(reply));
    }
    new.encode(&mut out);
    Some(out)
}

impl ReplyCache {
    /// Returns the rows to write or remove since the last call, in key order.
    pub fn take_rows(&mut self) -> Vec<ReplyRow> {
        let unsaved = std::mem::take(&mut self.unsaved);
        let mut rows: Vec<ReplyRow> = unsaved.evicted.into_iter().map(|part| (part.key(), None)).collect();
        rows.extend(self.rows_from(unsaved.blocks, unsaved.long).map(|(key, saved)| (key, Some(saved))));
        rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.unsaved.blocks = self.first + self.blocks.len() as u64;
        self.unsaved.long = self.next_record();
        rows
    }

    /// Returns all rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, ReplyRowValue)> {
        self.rows_from(0, 0)
    }

    fn rows_from(&self, block: u64, long: u64) -> impl Iterator<Item = (Vec<u8>, ReplyRowValue)> {
        let skip = usize::try_from(block.saturating_sub(self.first)).unwrap_or(usize::MAX);
        let blocks = (self.first.max(block)..).zip(self.blocks.iter().skip(skip));
        let blocks =
            blocks.map(|(number, block)| (ReplyRowId::Block(number), ReplyRowValue::Block(block.clone())));
        let long = self.long.range(long..);
        let long =
            long.map(|(number, reply)| (ReplyRowId::Long(*number), ReplyRowValue::Long(reply.clone())));
        blocks.chain(long).map(|(part, saved)| (part.key(), saved))
    }

    /// Returns the number of the next record.
    fn next_record(&self) -> u64 {
        let open = self.blocks.back().map_or(BLOCK_RECORDS, |block| block.len());
        (self.first + self.blocks.len() as u64) * BLOCK_RECORDS + open - BLOCK_RECORDS
    }

    /// Loads a row of a checkpoint. Rows must come in key order. Returns `None` if the row is damaged or out of
    /// sequence.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match ReplyRowId::from_key(key)? {
            ReplyRowId::Block(number) => {
                if self.blocks.is_empty() {
                    self.first = number;
                }
                if number != self.first + self.blocks.len() as u64 {
                    return None;
                }

                let block = ReplyBlock::decode(value)?;
                for (number, name) in (number * BLOCK_RECORDS..).zip(block.key_hashes()) {
                    self.index.insert(name, number);
                }
                self.bytes += block.bytes();
                self.blocks.push_back(Arc::new(block));
                self.unsaved.blocks = number + 1;
            }
            ReplyRowId::Long(number) => {
                self.long_bytes += value.len() + super::LONG_OVERHEAD;
                self.long.insert(number, value.into());
            }
        }

        self.unsaved.long = self.next_record();
        Some(())
    }

    /// Drop the loaded rows, except for the last block, against which the next one is checked.
    pub fn release_loaded(&mut self) {
        let last = self.blocks.pop_back();
        let first = self.first + self.blocks.len() as u64;
        *self = Self { first, blocks: last.into_iter().collect(), ..Self::default() };
    }
}
