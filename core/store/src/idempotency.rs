//! Remembered replies: a retry with its idempotency key answers the first reply and changes nothing.
//!
//! Of each change stays what a retry needs and no more, some sixty bytes, so that an hour of thousands a second fits into
//! a quarter of the quota. It stands in blocks in the order of the log, and the oldest goes once it is an hour old, or
//! for want of room. A long reply is kept whole while there is room for it, and then only that it was given.
//!
//! An entry ages what is remembered by a second at most, so no leap of a clock forgets anything. A key that carries its
//! time (a UUID of version 7) and is no younger than one that was forgotten is refused: nobody knows any more whether its
//! change was made. All this follows from the entries alone, so all nodes remember the same.
//!
//! What is remembered: every success, and the refusals that no retry can turn into a success ([`is_final`]).
//! Any other refusal changed nothing and depended on the moment (a condition, a full quota, a held lock): its retry
//! is judged afresh, and has its one effect then.

mod block;
pub(crate) mod former;
mod gist;
mod places;
mod rows;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use crate::command::{Action, Idempotency, Principal};
use crate::ids::{Millis, Timestamp};
use crate::level::Level;
use crate::limits::{IDEMPOTENCY_LONG_BYTES, IDEMPOTENCY_MS, IDEMPOTENCY_STEP_MS, idempotency_bytes};
use crate::reply::{Refusal, Reply};

use block::{BLOCK, Block};
use places::Places;
use rows::Part;
pub(crate) use rows::{Saved, SavedRow, is_ours};

/// A key that carries a time so far ahead of the log's carries none.
const AHEAD: Millis = Millis(60_000);
/// An encoded reply above this is long.
const LONG: usize = 128;
/// Bytes accounted for a long reply beside its own.
const LONG_OVERHEAD: usize = 96;

#[derive(Default)]
pub(crate) struct Replies {
    /// What was remembered by the rules of before.
    pub former: former::Replies,
    /// Time as it passes here.
    pub age: Timestamp,
    /// The newest time that a forgotten key carried.
    pub forgotten: Timestamp,
    /// Number of the first block. Records are numbered through all blocks.
    first: u64,
    blocks: VecDeque<Arc<Block>>,
    places: Places,
    bytes: usize,
    /// Long replies by the numbers of their records.
    long: BTreeMap<u64, Arc<[u8]>>,
    long_bytes: usize,
    unsaved: rows::Unsaved,
    /// Where a reply is encoded, only there to be reused.
    scratch: Vec<u8>,
}

impl Replies {
    /// Log time went on: forget a slice of what is too old or has no room. It is more than one entry adds.
    pub fn pass(&mut self, level: Level, before: Timestamp, now: Timestamp, quota_bytes: u64) {
        if level < Level::TWO {
            self.age = now;
            return self.former.purge(now);
        }
        self.age = self.age.after(now.since(before).min(Millis(IDEMPOTENCY_STEP_MS)));
        let seen = self.former.unsaved.len();
        self.former.purge(self.age);
        for gone in &self.former.unsaved[seen..] {
            self.forgotten = self.forgotten.max(carried(&gone.key, now));
        }
        let Some(oldest) = self.blocks.front() else { return };
        let is_old = oldest.age.after(Millis(IDEMPOTENCY_MS)) <= self.age;
        // The last one stays: the next goes on from its number.
        if self.blocks.len() > 1 && (is_old || self.bytes as u64 > idempotency_bytes(quota_bytes)) {
            self.forget_block();
        }
    }

    /// What is answered to a key without doing anything: because it is known, or because nobody can know any more.
    pub fn answer(
        &self,
        principal: &Principal,
        asked: &Idempotency,
        action: &Action,
    ) -> Option<Result<Reply, Refusal>> {
        if let Some(kept) = self.former.find(principal, &asked.key) {
            let same = kept.fingerprint == asked.fingerprint;
            return Some(if same {
                Ok(Reply::clone(&kept.reply))
            } else {
                Err(Refusal::IdempotencyKeyReused)
            });
        }
        let name = name(principal, &asked.key);
        let Some((number, block)) = self.find(name) else {
            let carried = carried(&asked.key, Timestamp(u64::MAX));
            let is_lost = carried > Timestamp(0) && carried <= self.forgotten;
            return is_lost.then_some(Err(Refusal::IdempotencyKeyExpired(carried, self.forgotten)));
        };
        let (fingerprint, short) = block.get(number);
        let known = self.long.get(&number).map_or(short, |whole| whole);
        let reply = if fingerprint == asked.fingerprint { gist::read(known, action) } else { None };
        Some(reply.ok_or(Refusal::IdempotencyKeyReused))
    }

    /// Remember a reply, if it is of the kind that is remembered.
    pub fn remember(
        &mut self,
        level: Level,
        now: Timestamp,
        principal: &Principal,
        asked: &Idempotency,
        reply: &Reply,
    ) {
        if reply.result.as_ref().is_err_and(|refusal| !is_final(refusal)) {
            return;
        }
        if level < Level::TWO {
            return self.former.remember(now, principal, asked, reply);
        }
        if self.blocks.back().is_none_or(|block| block.is_full()) {
            self.blocks.push_back(Arc::default());
        }
        let last = self.first + self.blocks.len() as u64 - 1;
        let Some(block) = self.blocks.back_mut().map(Arc::make_mut) else { return };
        let number = last * BLOCK + block.len();
        self.scratch.clear();
        gist::write(reply, &mut self.scratch);
        if self.scratch.len() > LONG {
            self.long_bytes += self.scratch.len() + LONG_OVERHEAD;
            self.long.insert(number, self.scratch.as_slice().into());
            self.scratch = Vec::new();
            gist::write_short(reply, &mut self.scratch);
        }
        let name = name(principal, &asked.key);
        self.bytes += block.push(name, asked.fingerprint, &self.scratch);
        block.age = self.age;
        block.carried = block.carried.max(carried(&asked.key, now));
        self.places.insert(name, number);
        self.unsaved.blocks = self.unsaved.blocks.min(last);
        // The newest always stays, however long it is.
        while self.long_bytes > IDEMPOTENCY_LONG_BYTES && self.long.len() > 1 {
            self.forget_long();
        }
    }

    fn find(&self, name: u128) -> Option<(u64, &Block)> {
        let begin = self.first * BLOCK;
        let mut found = self.places.of(name, begin).filter_map(|number| Some((number, self.block(number)?)));
        found.find(|(number, block)| block.name(*number) == Some(name))
    }

    fn block(&self, number: u64) -> Option<&Block> {
        let position = (number / BLOCK).checked_sub(self.first)?;
        self.blocks.get(usize::try_from(position).ok()?).map(|block| &**block)
    }

    fn forget_block(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };
        for (number, name) in (self.first * BLOCK..).zip(block.names()) {
            self.places.remove(name, number);
        }
        self.bytes -= block.bytes();
        self.forgotten = self.forgotten.max(block.carried);
        self.unsaved.gone.push(Part::Block(self.first));
        self.first += 1;
        self.unsaved.blocks = self.unsaved.blocks.max(self.first);
        while self.long.first_key_value().is_some_and(|(number, _)| *number < self.first * BLOCK) {
            self.forget_long();
        }
    }

    fn forget_long(&mut self) {
        if let Some((number, reply)) = self.long.pop_first() {
            self.long_bytes -= reply.len() + LONG_OVERHEAD;
            self.unsaved.gone.push(Part::Long(number));
        }
    }
}

/// What a key is found by: a hash of it and of whose it is.
fn name(principal: &Principal, key: &str) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(&(principal.0.len() as u64).to_le_bytes());
    hasher.update(principal.0.as_bytes());
    hasher.update(key.as_bytes());
    hasher.digest128()
}

/// The time in a key that is a UUID of version 7, if it is not far beyond `now`; 0 in all others.
fn carried(key: &str, now: Timestamp) -> Timestamp {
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
    if is_uuid && time <= now.after(AHEAD).0 { Timestamp(time) } else { Timestamp(0) }
}

/// No retry of the same command can ever succeed.
fn is_final(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::SessionExpired(_)
        | Refusal::SessionExists(_)
        | Refusal::DuplicateKey(_)
        | Refusal::TooManyOperations(_)
        | Refusal::OutOfBounds(..) => true,
        Refusal::Malformed
        | Refusal::RevisionMismatch(..)
        | Refusal::QuotaExceeded(..)
        | Refusal::IdempotencyKeyReused
        | Refusal::IdempotencyKeyExpired(..)
        | Refusal::ReplyForgotten(_)
        | Refusal::TooManyKeys(_)
        | Refusal::ClaimEnded
        | Refusal::EpochChanged(_)
        | Refusal::GuardFailed(_)
        | Refusal::TooManyHolds(..)
        | Refusal::NoKey(_)
        | Refusal::Compacted(_)
        | Refusal::FutureRevision(_)
        | Refusal::LongAnswer(_)
        | Refusal::Denied(_)
        | Refusal::Program(_) => false,
    }
}
