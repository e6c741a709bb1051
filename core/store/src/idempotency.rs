//! Stores replies by idempotency key, so that a retry returns the first reply and changes nothing.
//!
//! A record holds only what a retry needs, about 60 bytes, so that an hour of thousands of writes per second fits into
//! a quarter of the quota. Records are kept in blocks in log order. The oldest block is evicted when it is an hour old
//! or space runs out. A long reply is kept in full while there is space, and after that only in a short form.
//!
//! One entry ages the records by at most a second, so a clock jump does not evict them. A version 7 UUID embeds its
//! creation time. If such a key is unknown and no newer than an evicted one, the command is rejected, because the
//! store cannot tell whether it was applied. All of this depends only on the log, so all nodes store the same replies.
//!
//! Every success is stored, and so are the rejections that no retry can turn into a success ([`is_final`]). Any other
//! rejection changed nothing and depended on the state at the time, such as a failed condition, a full quota or a held
//! lock. Its retry is evaluated again, and can then take effect once.

mod block;
mod index;
pub(crate) mod legacy;
mod rows;
mod stored_reply;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use crate::command::reply::{Rejection, Reply};
use crate::command::{Action, IdempotencyKey, Principal};
use crate::feature_level::FeatureLevel;
use crate::ids::{Millis, Timestamp};
use crate::limits::{
    IDEMPOTENCY_LONG_BYTES, IDEMPOTENCY_MS, IDEMPOTENCY_STEP_MS, idempotency_bytes, idempotency_long_bytes,
};

use block::{BLOCK_RECORDS, ReplyBlock};
use index::ReplyIndex;
use rows::ReplyRowId;
pub(crate) use rows::{ReplyRow, ReplyRowValue, is_reply_row, row_without_values};

/// A timestamp in a key is ignored if it is more than this far ahead of log time.
const MAX_CLOCK_SKEW: Millis = Millis(60_000);
/// An encoded reply above this many bytes counts as long.
const LONG_REPLY_BYTES: usize = 128;
/// The same for the reply of a batch. It is less than a full block, so one eviction makes room for it.
const LONG_BATCH_REPLY_BYTES: usize = 2560;
/// Bytes counted per long reply in addition to its length.
const LONG_OVERHEAD: usize = 96;

/// A reply to store.
#[derive(Clone, Copy)]
pub(crate) struct NewReply<'a> {
    pub reply: &'a Reply,
    /// See [`crate::Txn::mark_as_batch`].
    pub is_batch: bool,
}

#[derive(Default)]
pub(crate) struct ReplyCache {
    /// Replies stored below feature level 2.
    pub legacy: legacy::LegacyReplies,
    /// The clock by which records age.
    pub age: Timestamp,
    /// The newest timestamp embedded in an evicted key.
    pub evicted_until: Timestamp,
    /// The number of the first block. Records are numbered consecutively across blocks.
    first: u64,
    blocks: VecDeque<Arc<ReplyBlock>>,
    index: ReplyIndex,
    bytes: usize,
    /// Long replies by record number.
    long: BTreeMap<u64, Arc<[u8]>>,
    long_bytes: usize,
    unsaved: rows::UnsavedReplies,
    /// A reusable buffer for encoding replies.
    scratch: Vec<u8>,
}

impl ReplyCache {
    /// Advances the clock and evicts one batch of records that are too old or over the size limit. A batch is larger
    /// than what one entry adds.
    pub fn advance_time(&mut self, level: FeatureLevel, before: Timestamp, now: Timestamp, quota_bytes: u64) {
        if !level.reply_blocks() {
            self.age = now;
            return self.legacy.purge(now);
        }
        self.age = self.age.after(now.since(before).min(Millis(IDEMPOTENCY_STEP_MS)));
        let seen = self.legacy.unsaved.len();
        self.legacy.purge(self.age);
        for gone in &self.legacy.unsaved[seen..] {
            self.evicted_until = self.evicted_until.max(embedded_time(&gone.key, now));
        }
        let Some(oldest) = self.blocks.front() else { return };
        let is_old = oldest.age.after(Millis(IDEMPOTENCY_MS)) <= self.age;
        // Keep the last block, because the next block's number follows from it.
        if self.blocks.len() > 1 && (is_old || self.bytes as u64 > idempotency_bytes(quota_bytes)) {
            self.evict_block();
        }
    }

    /// Returns the response to a key if its command must not run: the stored reply, or a rejection because the key was
    /// reused or may have been evicted.
    pub fn lookup(
        &self,
        principal: &Principal,
        request: &IdempotencyKey,
        action: &Action,
    ) -> Option<Result<Reply, Rejection>> {
        if let Some(kept) = self.legacy.find(principal, &request.key) {
            let same = kept.fingerprint == request.fingerprint;
            return Some(if same {
                Ok(Reply::clone(&kept.reply))
            } else {
                Err(Rejection::IdempotencyKeyReused)
            });
        }

        let name = key_hash(principal, &request.key);
        let Some((number, block)) = self.find(name) else {
            let carried = embedded_time(&request.key, Timestamp(u64::MAX));
            let is_lost = carried > Timestamp(0) && carried <= self.evicted_until;
            return is_lost.then_some(Err(Rejection::IdempotencyKeyExpired {
                created: carried,
                newest_evicted: self.evicted_until,
            }));
        };

        let (fingerprint, short) = block.get(number);
        let known = self.long.get(&number).map_or(short, |whole| whole);
        let reply = if fingerprint == request.fingerprint { stored_reply::read(known, action) } else { None };
        Some(reply.ok_or(Rejection::IdempotencyKeyReused))
    }

    /// Stores a reply, unless it is a rejection that a retry could turn into a success.
    pub fn insert(
        &mut self,
        level: FeatureLevel,
        now: Timestamp,
        principal: &Principal,
        request: &IdempotencyKey,
        NewReply { reply, is_batch }: NewReply<'_>,
        quota_bytes: u64,
    ) {
        if reply.result.as_ref().is_err_and(|rejection| !is_final(rejection)) {
            return;
        }
        if !level.reply_blocks() {
            return self.legacy.remember(now, principal, request, reply);
        }

        if self.blocks.back().is_none_or(|block| block.is_full()) {
            self.blocks.push_back(Arc::default());
        }
        let last = self.first + self.blocks.len() as u64 - 1;
        let Some(block) = self.blocks.back_mut().map(Arc::make_mut) else { return };
        let number = last * BLOCK_RECORDS + block.len();

        self.scratch.clear();
        stored_reply::write(reply, &mut self.scratch);
        let short_bytes = if is_batch { LONG_BATCH_REPLY_BYTES } else { LONG_REPLY_BYTES };
        if self.scratch.len() > short_bytes {
            self.long_bytes += self.scratch.len() + LONG_OVERHEAD;
            self.long.insert(number, self.scratch.as_slice().into());
            self.scratch = Vec::new();
            stored_reply::write_short(reply, &mut self.scratch);
        }

        let name = key_hash(principal, &request.key);
        self.bytes += block.push(name, request.fingerprint, &self.scratch);
        block.age = self.age;
        block.newest_key_time = block.newest_key_time.max(embedded_time(&request.key, now));
        self.index.insert(name, number);
        self.unsaved.blocks = self.unsaved.blocks.min(last);

        let space = if level.scales_long_replies() {
            idempotency_long_bytes(quota_bytes)
        } else {
            IDEMPOTENCY_LONG_BYTES
        };
        // Always keep the newest reply, however long it is.
        while self.long_bytes as u64 > space && self.long.len() > 1 {
            self.evict_long();
        }
    }

    fn find(&self, name: u128) -> Option<(u64, &ReplyBlock)> {
        let begin = self.first * BLOCK_RECORDS;
        let mut found =
            self.index.candidates(name, begin).filter_map(|number| Some((number, self.block(number)?)));
        found.find(|(number, block)| block.key_hash(*number) == Some(name))
    }

    fn block(&self, number: u64) -> Option<&ReplyBlock> {
        let position = (number / BLOCK_RECORDS).checked_sub(self.first)?;
        self.blocks.get(usize::try_from(position).ok()?).map(|block| &**block)
    }

    fn evict_block(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };
        for (number, name) in (self.first * BLOCK_RECORDS..).zip(block.key_hashes()) {
            self.index.remove(name, number);
        }
        self.bytes -= block.bytes();
        self.evicted_until = self.evicted_until.max(block.newest_key_time);
        self.unsaved.evicted.push(ReplyRowId::Block(self.first));
        self.first += 1;
        self.unsaved.blocks = self.unsaved.blocks.max(self.first);
        while self.long.first_key_value().is_some_and(|(number, _)| *number < self.first * BLOCK_RECORDS) {
            self.evict_long();
        }
    }

    fn evict_long(&mut self) {
        if let Some((number, reply)) = self.long.pop_first() {
            self.long_bytes -= reply.len() + LONG_OVERHEAD;
            self.unsaved.evicted.push(ReplyRowId::Long(number));
        }
    }
}

/// Hashes a principal and an idempotency key into the value by which their record is found.
fn key_hash(principal: &Principal, key: &str) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(&(principal.0.len() as u64).to_le_bytes());
    hasher.update(principal.0.as_bytes());
    hasher.update(key.as_bytes());
    hasher.digest128()
}

/// Returns the timestamp in a version 7 UUID. Returns 0 for any other key, and for a timestamp far ahead of `now`.
fn embedded_time(key: &str, now: Timestamp) -> Timestamp {
    let bytes = key.as_bytes();
    let is_uuid = bytes.len() == 36
        && bytes.iter().enumerate().all(|(position, byte)| match position {
            8 | 13 | 18 | 23 => *byte == b'-',
            14 => *byte == b'7',
            _ => byte.is_ascii_hexdigit(),
        });
    let digits = bytes.iter().take(13).filter(|byte| **byte != b'-');
    let time =
        digits.fold(0, |time, digit| time << 4 | u64::from(char::from(*digit).to_digit(16).unwrap_or(0)));
    if is_uuid && time <= now.after(MAX_CLOCK_SKEW).0 { Timestamp(time) } else { Timestamp(0) }
}

/// Returns whether no retry of the rejected command can ever succeed.
fn is_final(rejection: &Rejection) -> bool {
    match rejection {
        Rejection::SessionExpired(_)
        | Rejection::SessionExists(_)
        | Rejection::DuplicateKey(_)
        | Rejection::TooManyOperations(_)
        | Rejection::OutOfBounds { .. } => true,
        Rejection::Malformed
        | Rejection::RevisionMismatch(..)
        | Rejection::QuotaExceeded { .. }
        | Rejection::IdempotencyKeyReused
        | Rejection::IdempotencyKeyExpired { .. }
        | Rejection::ReplyForgotten(_)
        | Rejection::TooManyKeys(_)
        | Rejection::ClaimEnded
        | Rejection::EpochChanged(_)
        | Rejection::GuardFailed(_)
        | Rejection::TooManyHolds(..)
        | Rejection::KeyNotFound(_)
        | Rejection::Compacted(_)
        | Rejection::FutureRevision(_)
        | Rejection::ResponseTooLarge(_)
        | Rejection::Denied(_)
        | Rejection::Versions(_)
        | Rejection::DeadlineOutOfRange(_)
        | Rejection::Program(_) => false,
    }
}
