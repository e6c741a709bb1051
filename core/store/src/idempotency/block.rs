//! Packs consecutive idempotency records into blocks. Records are kept for an hour, so they must be small.

use std::mem::size_of;

use crate::command::FORMAT;
use crate::ids::Timestamp;
use crate::mvcc::hash;

/// The number of records per block.
pub(super) const BLOCK_RECORDS: u64 = 64;
/// Bytes counted per block, and per record in addition to its reply (the record itself and its index entry).
const OVERHEAD: usize = 160;
const RECORD_OVERHEAD: usize = size_of::<ReplyHeader>() + 11;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplyBlock {
    /// The time of the newest record.
    pub age: Timestamp,
    /// The newest timestamp embedded in one of the keys.
    pub newest_key_time: Timestamp,
    records: Vec<ReplyHeader>,
    /// The replies of all records, concatenated.
    replies: Vec<u8>,
}

/// The fixed-size part of one record.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReplyHeader {
    key_hash: u128,
    fingerprint: u64,
    /// The offset at which its reply ends.
    end: u32,
}

impl ReplyBlock {
    pub fn len(&self) -> u64 {
        self.records.len() as u64
    }

    pub fn is_full(&self) -> bool {
        self.len() >= BLOCK_RECORDS
    }

    pub fn bytes(&self) -> usize {
        OVERHEAD + self.records.len() * RECORD_OVERHEAD + self.replies.len()
    }

    pub fn key_hashes(&self) -> impl Iterator<Item = u128> {
        self.records.iter().map(|spent| spent.key_hash)
    }

    pub fn key_hash(&self, number: u64) -> Option<u128> {
        self.records.get(position(number)).map(|spent| spent.key_hash)
    }

    /// Returns the fingerprint and reply of a record, which must exist.
    pub fn get(&self, number: u64) -> (u64, &[u8]) {
        let position = position(number);
        let begin = position.checked_sub(1).map_or(0, |before| self.records[before].end);
        let ReplyHeader { fingerprint, end, .. } = self.records[position];
        (fingerprint, &self.replies[begin as usize..end as usize])
    }

    /// Adds a record to a block that is not full, and returns the number of bytes by which the block grew.
    pub fn push(&mut self, key_hash: u128, fingerprint: u64, reply: &[u8]) -> usize {
        let before = if self.records.is_empty() { 0 } else { self.bytes() };
        self.replies.extend_from_slice(reply);
        let end = u32::try_from(self.replies.len()).expect("replies in a block are short");
        self.records.push(ReplyHeader { key_hash, fingerprint, end });
        if self.is_full() {
            self.records.shrink_to_fit();
            self.replies.shrink_to_fit();
        }
        self.bytes() - before
    }

    /// Append the disk form to `buffer`, which must be empty.
    pub fn encode(&self, buffer: &mut Vec<u8>) {
        buffer.push(FORMAT);
        for number in [self.age.0, self.newest_key_time.0, self.len()] {
            buffer.extend_from_slice(&number.to_le_bytes());
        }
        for ReplyHeader { key_hash, fingerprint, end } in &self.records {
            buffer.extend_from_slice(&key_hash.to_le_bytes());
            buffer.extend_from_slice(&fingerprint.to_le_bytes());
            buffer.extend_from_slice(&end.to_le_bytes());
        }
        buffer.extend_from_slice(&self.replies);
        hash::append_checksum(buffer);
    }

    /// Decodes what [`ReplyBlock::encode`] wrote. Returns `None` if it is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = hash::strip_checksum(bytes)?.strip_prefix(&[FORMAT])?;
        let mut block = Self { age: Timestamp(number(&mut rest)?), ..Self::default() };
        block.newest_key_time = Timestamp(number(&mut rest)?);
        for _ in 0..number(&mut rest)? {
            let key_hash = u128::from_le_bytes(*take(&mut rest)?);
            let fingerprint = number(&mut rest)?;
            block.records.push(ReplyHeader {
                key_hash,
                fingerprint,
                end: u32::from_le_bytes(*take(&mut rest)?),
            });
        }
        block.replies = rest.to_vec();
        let mut ends = block.records.iter().map(|spent| spent.end as usize);
        (ends.clone().is_sorted() && ends.next_back() == Some(rest.len())).then_some(block)
    }
}

fn position(number: u64) -> usize {
    usize::try_from(number % BLOCK_RECORDS).expect("a block is small")
}

fn take<'a, const N: usize>(rest: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (taken, behind) = rest.split_first_chunk()?;
    *rest = behind;
    Some(taken)
}

fn number(rest: &mut &[u8]) -> Option<u64> {
    take(rest).map(|bytes| u64::from_le_bytes(*bytes))
}
