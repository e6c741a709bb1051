//! Building a store again from the rows of a checkpoint or snapshot.

mod verify;

use std::sync::Arc;

pub use self::verify::Verifier;
use crate::access::Policy;
use crate::checkpoint::{KeptRow, Table, split_reply_key};
use crate::chunk;
use crate::claim::{self, Claims};
use crate::command::Principal;
use crate::hash;
use crate::head::Head;
use crate::history::History;
use crate::idempotency::former::Kept;
use crate::idempotency::{self, Replies};
use crate::ids::{Key, Revision};
use crate::level::Level;
use crate::mvcc::Keys;
use crate::program::Program;
use crate::record::{Change, Record};
use crate::session::Session;
use crate::store::{State, Store};
use crate::tombstones::{self, Tombstones};

/// Why rows do not make a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadError {
    /// A row that does not decode.
    Row { table: Table, reason: String },
    /// The rows are of a level of the log that this build does not know.
    Newer(Level),
    /// No head row.
    Headless,
    /// The state hash of the rows is not the one of the head: the checkpoint is damaged.
    Hash { expected: u128, actual: u128 },
}

impl std::fmt::Display for LoadError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Row { table, reason } => write!(f, "unreadable row table={table:?} reason={reason}"),
            Self::Newer(Level(level)) => {
                write!(
                    f,
                    "written by a newer version: the log is at level {level}, this version knows {}",
                    Level::NEWEST.0
                )
            }
            Self::Headless => write!(f, "checkpoint without a head row"),
            Self::Hash { expected, actual } => {
                write!(f, "state hash mismatch expected={expected:032x} actual={actual:032x}")
            }
        }
    }
}

impl std::error::Error for LoadError {}

/// Builds a store from rows in table order, each table in key order (so that a million keys load in a second).
pub struct Loader {
    program: Box<dyn Program>,
    head: Option<(Level, Head, Vec<u8>)>,
    keys: Vec<(Key, Arc<Record>)>,
    chunks: Vec<Vec<Change>>,
    tombstones: Tombstones,
    former_replies: Vec<(Principal, Arc<str>, Kept)>,
    replies: Replies,
    claims: Claims,
}

impl Loader {
    #[must_use]
    pub fn new(program: Box<dyn Program>) -> Self {
        let (former_replies, replies, claims) = (Vec::new(), Replies::default(), Claims::default());
        let (keys, chunks, tombstones) = (Vec::new(), Vec::new(), Tombstones::default());
        Self { program, head: None, keys, chunks, tombstones, former_replies, replies, claims }
    }

    /// Take one row.
    ///
    /// # Errors
    /// [`LoadError::Row`].
    pub fn row(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        let row = |reason: String| LoadError::Row { table, reason };
        if table == Table::Head {
            let bytes = hash::unseal(value).ok_or_else(|| row("checksum mismatch".into()))?;
            let Some((&level, bytes)) = bytes.split_first() else { return Err(row("empty".into())) };
            if Level(level) > Level::NEWEST {
                return Err(LoadError::Newer(Level(level)));
            }
            let head = minicbor::decode(bytes).map_err(|error| row(error.to_string()))?;
            self.head = Some((Level(level), head, value.to_vec()));
            return Ok(());
        }
        self.take(table, key, value).map_err(row)
    }

    fn take(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), String> {
        let unreadable = |error: minicbor::decode::Error| error.to_string();
        match table {
            Table::Head => {}
            Table::Keys => {
                let key = Key::from_bytes(key).ok_or("a key without a family")?;
                self.keys.push((key, Arc::new(minicbor::decode(value).map_err(unreadable)?)));
            }
            Table::Changes if tombstones::is_row(key) => {
                self.tombstones.load(key, value).ok_or("an unreadable tombstone")?;
            }
            Table::Changes => {
                let shared = |key: &Key, at: Revision| {
                    let position = self.keys.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
                    let record = &self.keys[position].1;
                    (record.mod_revision == at).then(|| record.clone())
                };
                self.chunks.push(chunk::decode(value, &shared).map_err(unreadable)?);
            }
            Table::Replies if claim::is_ours(key) => self.claims.load(key, value).ok_or("unreadable")?,
            Table::Replies if idempotency::is_ours(key) => {
                self.replies.load(key, value).ok_or("unreadable, or not the next")?;
            }
            Table::Replies => {
                let (principal, key) = split_reply_key(key).ok_or("a key without a principal")?;
                let KeptRow { time, number, fingerprint, reply } =
                    minicbor::decode(value).map_err(unreadable)?;
                self.former_replies.push((
                    principal,
                    key,
                    Kept { time, number, fingerprint, reply: Arc::new(reply) },
                ));
            }
        }
        Ok(())
    }

    /// The store, verified against the hash in its head.
    ///
    /// # Errors
    /// [`LoadError::Headless`], [`LoadError::Hash`]; [`LoadError::Row`] if rows do not fit each other.
    pub fn finish(self) -> Result<Store, LoadError> {
        let Some((level, head, head_row)) = self.head else { return Err(LoadError::Headless) };
        let mut state = State {
            revision: head.revision,
            now: head.now,
            epoch: head.epoch,
            lost: head.lost.unwrap_or_default(),
            incarnation: head.incarnation,
            lineage: head.lineage.unwrap_or_default(),
            settings: head.settings,
            level,
            token: head.token.unwrap_or_default(),
            floor: head.floor.unwrap_or_default(),
            keys: Keys::build(self.keys),
            history: History::after(head.compacted),
            tombstones: self.tombstones,
            replies: self.replies,
            claims: self.claims,
            ..State::default()
        };
        state.tombstones.since = head.tombstones_since.unwrap_or(head.compacted);
        let expected = u128::from_be_bytes(*head.hash);
        let actual = state.hash();
        if actual != expected {
            return Err(LoadError::Hash { expected, actual });
        }
        let misfit = |table, reason: &str| LoadError::Row { table, reason: reason.into() };
        for (key, record) in state.keys.iter() {
            if key.family() == crate::Family::SESSION && Session::decode(&record.value).is_err() {
                return Err(misfit(Table::Keys, "a session that does not decode"));
            }
            state.sessions.replaced(key, None, Some(record));
            state.waits.replaced(key, None, Some(record));
        }
        state.policy = Policy::of(&state.keys);
        for chunk in self.chunks {
            let (Some(first), Some(last)) = (chunk.first(), chunk.last()) else { continue };
            state.unsaved.chunks.push_back((first.revision, last.revision));
            for change in chunk {
                // The front of a chunk may be compacted already.
                if change.revision <= head.compacted {
                    continue;
                }
                if change.revision != state.history.newest().next() {
                    return Err(misfit(Table::Changes, "a gap in the history"));
                }
                state.history.push(Arc::new(change));
            }
        }
        if state.history.newest() != head.revision {
            return Err(misfit(Table::Changes, "the history ends before the revision"));
        }
        let mut former = self.former_replies;
        former.sort_unstable_by_key(|(_, _, kept)| kept.number);
        for (principal, key, kept) in former {
            state.replies.former.insert(principal, key, kept);
        }
        state.replies.former.next = head.next_reply;
        state.replies.age = head.replies_age.unwrap_or(head.now);
        state.replies.forgotten = head.replies_forgotten.unwrap_or_default();
        state.unsaved.head = head_row;
        Ok(Store { state, program: self.program })
    }
}
