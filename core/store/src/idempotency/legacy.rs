//! Stores replies as feature level 1 did: in full, in one list per principal.
//!
//! A record is kept for [`IDEMPOTENCY_MS`] of log time. Each principal has at most [`MAX_RECORDS`] records and
//! [`MAX_BYTES`] of replies, and the oldest is evicted first. Records that exist when the level rises are served from
//! here until they are an hour old.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::command::reply::{Outcome, Reply};
use crate::command::{IdempotencyKey, Principal};
use crate::ids::{Millis, Timestamp};
use crate::limits::IDEMPOTENCY_MS;
use crate::mvcc::record::Record;

const MAX_RECORDS: usize = 100_000;
const MAX_BYTES: usize = 64 * 1024 * 1024;
/// The number of expired records that one entry evicts. It is more than an entry adds, so they never accumulate.
const PURGE_BATCH: usize = 16;
/// Bytes counted per record in addition to the values in its reply.
const RECORD_OVERHEAD: usize = 256;

#[derive(Default)]
pub(crate) struct LegacyReplies {
    by_principal: BTreeMap<Principal, PrincipalReplies>,
    /// Each principal by the time of its oldest record.
    oldest: BTreeSet<(Timestamp, Principal)>,
    /// The sequence number of the next record. It preserves the order of records with the same time across a restart.
    pub next: u64,
    /// Changes that the checkpoint does not have yet.
    pub unsaved: Vec<LegacyReplyChange>,
}

#[derive(Default)]
struct PrincipalReplies {
    replies: BTreeMap<Arc<str>, LegacyReply>,
    /// The keys of the records, oldest first.
    order: VecDeque<Arc<str>>,
    bytes: usize,
}

/// One stored reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LegacyReply {
    pub time: Timestamp,
    pub number: u64,
    pub fingerprint: u64,
    pub reply: Arc<Reply>,
}

/// A record that was added (`Some`) or evicted (`None`).
pub(crate) struct LegacyReplyChange {
    pub principal: Principal,
    pub key: Arc<str>,
    pub reply: Option<LegacyReply>,
}

impl LegacyReplies {
    pub fn find(&self, principal: &Principal, key: &str) -> Option<&LegacyReply> {
        self.by_principal.get(principal)?.replies.get(key)
    }

    /// Stores a reply, and evicts the principal's oldest ones if it is over a limit.
    pub fn remember(
        &mut self,
        now: Timestamp,
        principal: &Principal,
        request: &IdempotencyKey,
        reply: &Reply,
    ) {
        let kept = LegacyReply {
            time: now,
            number: self.next,
            fingerprint: request.fingerprint,
            reply: Arc::new(reply.clone()),
        };
        self.next += 1;

        let key: Arc<str> = request.key.as_ref().into();
        self.unsaved.push(LegacyReplyChange {
            principal: principal.clone(),
            key: key.clone(),
            reply: Some(kept.clone()),
        });
        self.insert(principal.clone(), key, kept);

        while self.by_principal.get(principal).is_some_and(PrincipalReplies::is_over_limit) {
            self.drop_oldest(principal);
        }
    }

    /// Adds a record, which must be newer than all other records of its principal.
    pub fn insert(&mut self, principal: Principal, key: Arc<str>, kept: LegacyReply) {
        if !self.by_principal.contains_key(&principal) {
            self.oldest.insert((kept.time, principal.clone()));
        }
        let ledger = self.by_principal.entry(principal).or_default();
        ledger.bytes += reply_bytes(&kept.reply);
        ledger.order.push_back(key.clone());
        ledger.replies.insert(key, kept);
    }

    /// Evicts one batch of expired records.
    pub fn purge(&mut self, now: Timestamp) {
        for _ in 0..PURGE_BATCH {
            let due = self.oldest.first().filter(|(time, _)| time.after(Millis(IDEMPOTENCY_MS)) <= now);
            let Some((_, principal)) = due else { break };
            let principal = principal.clone();
            self.drop_oldest(&principal);
        }
    }

    /// All records, by principal and key.
    pub fn iter(&self) -> impl Iterator<Item = (&Principal, &Arc<str>, &LegacyReply)> {
        self.by_principal.iter().flat_map(|(principal, ledger)| {
            ledger.replies.iter().map(move |(key, kept)| (principal, key, kept))
        })
    }

    fn drop_oldest(&mut self, principal: &Principal) {
        let Some(ledger) = self.by_principal.get_mut(principal) else { return };
        let Some(key) = ledger.order.pop_front() else { return };
        if let Some(kept) = ledger.replies.remove(&key) {
            ledger.bytes -= reply_bytes(&kept.reply);
            self.oldest.remove(&(kept.time, principal.clone()));
        }
        match ledger.order.front().and_then(|next| ledger.replies.get(next)) {
            Some(next) => {
                self.oldest.insert((next.time, principal.clone()));
            }
            None => {
                self.by_principal.remove(principal);
            }
        }
        self.unsaved.push(LegacyReplyChange { principal: principal.clone(), key, reply: None });
    }
}

impl PrincipalReplies {
    /// Returns whether the list is over a limit. The newest record is always kept, however large it is.
    fn is_over_limit(&self) -> bool {
        self.order.len() > MAX_RECORDS || (self.bytes > MAX_BYTES && self.order.len() > 1)
    }
}

/// Estimates the memory that a stored reply retains, in bytes.
fn reply_bytes(reply: &Reply) -> usize {
    RECORD_OVERHEAD + reply.result.as_ref().map_or(0, outcome_bytes)
}

fn outcome_bytes(outcome: &Outcome) -> usize {
    let record = |record: &Option<Record>| record.as_ref().map_or(0, |record| record.value.len());
    match outcome {
        Outcome::Put(put) => record(&put.previous),
        Outcome::Deleted(deleted) => record(&deleted.previous),
        Outcome::Got(_, got) => record(got),
        Outcome::Transaction(transaction) => transaction.results.iter().map(|o| 128 + outcome_bytes(o)).sum(),
        Outcome::Closed(keys) => keys.iter().map(|key| key.as_bytes().len() + 32).sum(),
        Outcome::Program(bytes) => bytes.len(),
        Outcome::None
        | Outcome::Session(_)
        | Outcome::Expired(_)
        | Outcome::Compacted(_)
        | Outcome::Versions(_)
        | Outcome::Etcd(_) => 0,
    }
}
