//! Rebuilds a store from the rows of a checkpoint or snapshot.

mod verify;

use std::sync::Arc;

pub use self::verify::RowVerifier;
use crate::accounts::Accounts;
use crate::auth::{Policy, WriteRates};
use crate::checkpoint::chunk;
use crate::checkpoint::head::HeadRow;
use crate::checkpoint::{LegacyReplyRow, Table, split_legacy_reply_key};
use crate::command::Principal;
use crate::derived_timers::DerivedTimers;
use crate::feature_level::FeatureLevel;
use crate::idempotency::legacy::LegacyReply;
use crate::idempotency::{self, ReplyCache};
use crate::ids::{Key, Revision};
use crate::mvcc::detachments::Detachments;
use crate::mvcc::hash;
use crate::mvcc::history::History;
use crate::mvcc::record::Change;
use crate::mvcc::tombstones::{self, Tombstones};
use crate::mvcc::{KeyMap, Records};
use crate::program::Program;
use crate::session::Session;
use crate::session::claim::{self, ClaimTable};
use crate::store::{State, Store};

/// The reason why a store cannot be loaded from a set of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadError {
    /// A row does not decode, or is inconsistent with the other rows.
    Row { table: Table, reason: String },
    /// The rows have a feature level that this build does not support.
    Newer(FeatureLevel),
    /// The head row is missing.
    MissingHead,
    /// The hash of the rows differs from the one in the head row, so the checkpoint is damaged.
    Hash { expected: u128, actual: u128 },
}

impl std::fmt::Display for LoadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Row { table, reason } => write!(f, "unreadable row table={table:?} reason={reason}"),
            Self::Newer(FeatureLevel(level)) => {
                write!(
                    f,
                    "written by a newer version: the data is at feature level {level}, and this version supports up to {}",
                    FeatureLevel::NEWEST.0
                )
            }
            Self::MissingHead => write!(f, "the checkpoint has no head row"),
            Self::Hash { expected, actual } => {
                write!(f, "state hash mismatch expected={expected:032x} actual={actual:032x}")
            }
        }
    }
}

impl std::error::Error for LoadError {}

/// Builds a store from rows in table and key order. That order lets it load a million keys in a second.
pub struct Loader {
    program: Box<dyn Program>,
    head: Option<(FeatureLevel, HeadRow, Vec<u8>)>,
    keys: Records,
    chunks: Vec<Vec<Change>>,
    tombstones: Tombstones,
    legacy_replies: Vec<(Principal, Arc<str>, LegacyReply)>,
    replies: ReplyCache,
    claims: ClaimTable,
}

impl Loader {
    #[must_use]
    pub fn new(program: Box<dyn Program>) -> Self {
        let legacy_replies = Vec::new();
        let replies = ReplyCache::default();
        let claims = ClaimTable::default();
        let keys = Records::default();
        let chunks = Vec::new();
        let tombstones = Tombstones::default();
        Self { program, head: None, keys, chunks, tombstones, legacy_replies, replies, claims }
    }

    /// Adds one row.
    ///
    /// # Errors
    /// [`LoadError::Row`] if it does not decode; [`LoadError::Newer`] if the feature level is not supported.
    pub fn row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let row = |reason: String| LoadError::Row { table, reason };
        if table == Table::Head {
            let bytes = hash::strip_checksum(value).ok_or_else(|| row("checksum mismatch".into()))?;
            let Some((&level, bytes)) = bytes.split_first() else { return Err(row("empty row".into())) };
            if !FeatureLevel(level).is_supported() {
                return Err(LoadError::Newer(FeatureLevel(level)));
            }
            let head = minicbor::decode(bytes).map_err(|error| row(error.to_string()))?;
            self.head = Some((FeatureLevel(level), head, value.to_vec()));
            return Ok(());
        }
        self.load_row(table, key, value).map_err(row)
    }

    fn load_row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), String> {
        let unreadable = |error: minicbor::decode::Error| error.to_string();
        match table {
            Table::Head => {}
            Table::Keys => {
                let key = Key::from_bytes(key).ok_or("the key is empty")?;
                self.keys.insert(key, Arc::new(minicbor::decode(value).map_err(unreadable)?));
            }
            Table::Changes if tombstones::is_row(key) => {
                self.tombstones.load(key, value).ok_or("invalid tombstone")?;
            }
            Table::Changes => {
                let shared = |key: &Key, at: Revision| {
                    let (_, record) = self.keys.get(key)?;
                    (record.mod_revision == at).then(|| record.clone())
                };
                self.chunks.push(chunk::decode(value, &shared).map_err(unreadable)?);
            }
            Table::Replies if claim::is_claim_row(key) => {
                self.claims.load(key, value).ok_or("invalid claim")?;
            }
            Table::Replies if idempotency::is_reply_row(key) => {
                self.replies.load(key, value).ok_or("stored replies are invalid or out of sequence")?;
            }
            Table::Replies => {
                let (principal, key) = split_legacy_reply_key(key).ok_or("invalid key of a stored reply")?;
                let LegacyReplyRow { time, number, fingerprint, reply } =
                    minicbor::decode(value).map_err(unreadable)?;
                self.legacy_replies.push((
                    principal,
                    key,
                    LegacyReply { time, number, fingerprint, reply: Arc::new(reply) },
                ));
            }
        }
        Ok(())
    }

    /// Builds the store and verifies it against the hash in the head row.
    ///
    /// # Errors
    /// [`LoadError::MissingHead`], [`LoadError::Hash`], or [`LoadError::Row`] if the rows are inconsistent.
    pub fn finish(self) -> Result<Store, LoadError> {
        let Some((level, head, head_row)) = self.head else { return Err(LoadError::MissingHead) };
        let tail_start = head.tail_start();
        let mut state = State {
            revision: head.revision,
            now: head.now,
            calendar: head.calendar.clone().unwrap_or_default(),
            epoch: head.epoch,
            restores: head.restores.unwrap_or_default(),
            incarnation: head.incarnation,
            lineage: head.lineage.unwrap_or_default(),
            settings: head.settings,
            level,
            token: head.token.unwrap_or_default(),
            etcd_compact_revision: head.etcd_compact_revision.unwrap_or_default(),
            keys: KeyMap::build(self.keys),
            derived_timers: DerivedTimers::new(self.program.derived_timer()),
            accounts: Accounts::new(self.program.account_of()),
            compacted: head.compacted,
            compacted_by_client: head.compacted_by_client,
            reserve_used: head.reserve_used.unwrap_or_default(),
            history: History::after(tail_start),
            detachments: Detachments::after(tail_start),
            tombstones: self.tombstones,
            replies: self.replies,
            claims: self.claims,
            write_rates: WriteRates::load(head.write_debts),
            ..State::default()
        };
        state.keys.charge_as_of(level, &*self.program);
        state.countdown.apply(head.countdown.unwrap_or_default());
        state.tombstones.since = head.tombstones_since.unwrap_or(head.compacted);

        let expected = u128::from_be_bytes(*head.hash);
        let actual = state.hash();
        if actual != expected {
            return Err(LoadError::Hash { expected, actual });
        }

        build_indexes(&mut state)?;
        load_history(&mut state, self.chunks, tail_start)?;

        let mut legacy = self.legacy_replies;
        legacy.sort_unstable_by_key(|(_, _, kept)| kept.number);
        for (principal, key, kept) in legacy {
            state.replies.legacy.insert(principal, key, kept);
        }
        state.replies.legacy.next = head.next_reply;
        state.replies.age = head.replies_age.unwrap_or(head.now);
        state.replies.evicted_until = head.replies_evicted_until.unwrap_or_default();

        state.unsaved.head = head_row;
        Ok(Store { state, program: self.program })
    }
}

/// Builds everything that is derived from the keys.
fn build_indexes(state: &mut State) -> Result<(), LoadError> {
    for (key, record) in state.keys.iter() {
        if key.resource_type() == crate::ResourceType::SESSION && Session::decode(&record.value).is_err() {
            return Err(inconsistent(Table::Keys, "invalid session"));
        }
        state.deadlines.on_key_changed(key, None, Some(record));
        state.derived_timers.on_key_changed(key, None, Some(record));
        state.accounts.on_key_changed(key, None, Some(record));
        state.sessions.on_key_changed(key, None, Some(record));
        state.waiters.on_key_changed(key, None, Some(record));
        state.version_policies.on_key_changed(key, Some(record));
    }

    state.policy = Policy::build(&state.keys);
    Ok(())
}

/// Adds the changes after `tail_start` to the history. They must be consecutive, and end at the state's revision.
fn load_history(state: &mut State, chunks: Vec<Vec<Change>>, tail_start: Revision) -> Result<(), LoadError> {
    for chunk in chunks {
        let Some(first) = chunk.first() else { continue };
        let Some(last) = chunk.last() else { continue };
        state.unsaved.chunks.push_back((first.revision, last.revision));

        for change in chunk {
            // The front of a chunk may have left the tail already.
            if change.revision <= tail_start {
                continue;
            }
            if change.revision != state.history.newest().next() {
                return Err(inconsistent(Table::Changes, "the history has a gap"));
            }
            state.history.push(Arc::new(change));
        }
    }

    if state.history.newest() != state.revision {
        return Err(inconsistent(Table::Changes, "the history ends before the revision"));
    }
    Ok(())
}

fn inconsistent(table: Table, reason: &str) -> LoadError {
    LoadError::Row { table, reason: reason.into() }
}
