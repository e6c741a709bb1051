//! The state, and what can be read of it.

use std::sync::Arc;

use crate::access::{Basis, Policy, Waits};
use crate::checkpoint::{Delta, Row, Unsaved};
use crate::claim::Claims;
use crate::command::{Action, Idempotency, Principal, Settings};
use crate::epoch::Epoch;
use crate::etcd::Leases;
use crate::hash;
use crate::history::History;
use crate::idempotency::Replies;
use crate::ids::{Family, Incarnation, Key, Revision, SessionId, Timestamp};
use crate::level::Level;
use crate::lineage::Lineage;
use crate::mvcc::{Keys, Written};
use crate::program::Program;
use crate::record::{Change, Event, Record};
use crate::session::{Session, Sessions};
use crate::tombstones::Tombstones;
use crate::trace::Trace;
use crate::txn::View;

/// Room for so many events is kept from entry to entry.
const SCRATCH_EVENTS: usize = 1_024;

/// All replicated state, in memory.
#[derive(Default)]
pub struct State {
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    pub(crate) epoch: Epoch,
    /// Of each restore, the revision that it was made from and the epoch that it began: nothing between is in this state.
    pub(crate) lost: Vec<(Revision, Epoch)>,
    /// See [`Store::incarnation`] and [`Store::incarnation_revision`].
    pub(crate) incarnation: Option<(Incarnation, Revision)>,
    pub(crate) lineage: Lineage,
    pub(crate) settings: Settings,
    pub(crate) level: Level,
    /// The greatest fencing token ever given at level 2 and above.
    pub(crate) token: Revision,
    /// See [`Store::floor`].
    pub(crate) floor: Revision,
    pub(crate) keys: Keys,
    pub(crate) sessions: Sessions,
    pub(crate) policy: Policy,
    pub(crate) waits: Waits,
    pub(crate) history: History,
    pub(crate) tombstones: Tombstones,
    pub(crate) replies: Replies,
    pub(crate) claims: Claims,
    pub(crate) unsaved: Unsaved,
    pub(crate) leases: Leases,
    /// Bytes of the last write that the quota has refused. Only there for [`Store::is_full`], and in no row.
    pub(crate) wanted: u64,
    /// Where the events of an entry are gathered, only there to be reused.
    pub(crate) scratch: Vec<Event>,
    /// Of the entry that is being applied, only there for its change.
    pub(crate) trace: Option<Trace>,
    /// The token or password of the entry that is being applied, for [`crate::Txn::record_waiter`].
    pub(crate) basis: Option<Basis>,
}

impl State {
    /// Set or remove one key with everything that is counted or indexed over keys; answers what it was.
    pub(crate) fn replace(&mut self, key: &Key, record: Option<&Arc<Record>>) -> Option<Arc<Record>> {
        let previous = self.keys.replace(key, record);
        self.sessions.replaced(key, previous.as_deref(), record.map(|record| &**record));
        self.waits.replaced(key, previous.as_deref(), record.map(|record| &**record));
        self.policy.replaced(key, previous.as_deref(), record.map(|record| &**record), &self.keys);
        previous
    }

    /// Write what is made of the present record of a key, with everything that is counted or indexed over keys.
    pub(crate) fn write(&mut self, key: Key, make: impl FnOnce(Option<&Record>) -> Record) -> Written {
        let written = self.keys.write(key, make);
        self.sessions.replaced(&written.key, written.previous.as_deref(), Some(&written.record));
        self.waits.replaced(&written.key, written.previous.as_deref(), Some(&written.record));
        self.policy.replaced(&written.key, written.previous.as_deref(), Some(&written.record), &self.keys);
        written
    }

    /// Make the next revision of what has been done to the keys.
    pub(crate) fn advance(&mut self, events: Box<[Event]>) {
        self.revision = self.revision.next();
        let trace = self.trace.map(Box::new);
        let change = Arc::new(Change { revision: self.revision, time: self.now, events, trace });
        self.unsaved.push(change.clone());
        self.history.push(change);
    }

    /// Reuse what the events of an entry were gathered in, unless one entry has made it large.
    pub(crate) fn keep_scratch(&mut self, events: Vec<Event>) {
        if events.capacity() <= SCRATCH_EVENTS {
            self.scratch = events;
        }
    }

    pub(crate) fn hash(&self) -> u128 {
        hash::state(self.keys.sum, self.revision, self.epoch.0)
    }
}

/// The state machine with its recipes.
pub struct Store {
    pub(crate) state: State,
    pub(crate) program: Box<dyn Program>,
}

/// A range of keys to read. Keys carry their family; a range never leaves one family.
#[derive(Debug, Clone)]
pub struct Range {
    /// First key, inclusive.
    pub start: Key,
    /// End, exclusive; `None` is the end of the family of `start`.
    pub end: Option<Key>,
    pub order: Order,
    /// At most so many items.
    pub limit: usize,
    /// Read the past: a revision in `compact_revision` ..= revision. `None` is now.
    pub at: Option<Revision>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

/// Answer of a range read.
#[derive(Debug, Clone)]
pub struct Page {
    pub items: Vec<(Key, Arc<Record>)>,
    /// More items follow beyond the limit.
    pub more: bool,
    /// The revision the page shows.
    pub revision: Revision,
}

/// The asked-for history is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryError {
    /// The oldest revision that can still be read is this one.
    Compacted(Revision),
    /// The revision is of before this epoch.
    Before(Epoch),
    /// The revision has not happened here yet; this is the newest.
    Future(Revision),
}

impl Store {
    /// The empty store, at revision 0, with default settings. What a log is applied to from its beginning is of
    /// [`Level::FIRST`].
    #[must_use]
    pub fn new(program: Box<dyn Program>, level: Level) -> Self {
        Self { state: State { level, ..State::default() }, program }
    }

    /// Whether an encoded operation of the program only gives something back: see [`Program::drains`].
    #[must_use]
    pub fn program_drains(&self, operation: &[u8]) -> bool {
        self.program.drains(operation)
    }

    /// When log time has something to do, by an [`crate::Action::Advance`]: a session stalls, the token of a waiter
    /// expires, or the program wants it ([`Program::due`]).
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        let stall = self.state.sessions.next_stall().map(|(at, _)| at);
        stall.into_iter().chain(self.state.next_waiter_expiry()).chain(self.program.due(self.view())).min()
    }

    #[must_use]
    pub fn view(&self) -> View<'_> {
        View::of(&self.state)
    }
    /// The state as it was at a revision.
    ///
    /// # Errors
    /// If that revision is compacted or in the future.
    pub fn view_at(&self, at: Revision) -> Result<View<'_>, HistoryError> {
        View::at(&self.state, at)
    }
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.state.revision
    }
    /// Revisions below this one cannot be read; watches resume after a revision ≥ this one.
    #[must_use]
    pub fn compact_revision(&self) -> Revision {
        self.state.history.compacted()
    }
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.state.now
    }
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.state.epoch
    }
    /// Identifies this bootstrap, restore or recovery of the cluster. `None` below level 7, and until the first leader has
    /// committed one. It is not part of [`Self::hash`], because setting it does not change the revision.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.state.incarnation.map(|(id, _)| id)
    }
    /// The revision at which the incarnation was set. An earlier state of this cluster without an incarnation, such as a
    /// backup from before an upgrade, has at most this revision.
    #[must_use]
    pub fn incarnation_revision(&self) -> Option<Revision> {
        self.state.incarnation.map(|(_, revision)| revision)
    }
    /// If a revision is one that a restore has lost: the last one before it that it has kept.
    #[must_use]
    pub fn kept_before(&self, revision: Revision) -> Option<Revision> {
        let has_lost = |(kept, epoch): &&(Revision, Epoch)| *kept < revision && epoch.follows(revision);
        self.state.lost.iter().find(has_lost).map(|(kept, _)| *kept)
    }
    /// Running hash of the replicated state; equal on all nodes at equal revision.
    #[must_use]
    pub fn hash(&self) -> u128 {
        self.state.hash()
    }
    /// By which rules the next entry is applied. Above [`Level::NEWEST`] this build must not apply any.
    #[must_use]
    pub fn level(&self) -> Level {
        self.state.level
    }
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.state.policy
    }
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.state.settings
    }
    /// Bytes counted against the quota.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.state.keys.live_bytes
    }
    /// The same for each family that has any.
    pub fn live_bytes_by_family(&self) -> impl Iterator<Item = (Family, u64)> {
        self.state.keys.families()
    }
    /// Whether the quota has no room at all, or still none for the last write that it has refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.live_bytes().saturating_add(self.state.wanted.max(1)) > self.state.settings.quota_bytes
    }
    /// Sizes for metrics and compaction duty: number of changes, their bytes, time of the oldest.
    #[must_use]
    pub fn history(&self) -> HistorySize {
        self.state.history.size()
    }
    /// Number of keys in the KV family.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.state.keys.kv_count
    }

    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.state.keys.get(key)
    }
    /// The key as it was at `at`.
    ///
    /// # Errors
    /// If that revision is compacted or in the future.
    pub fn get_at(&self, key: &Key, at: Revision) -> Result<Option<Arc<Record>>, HistoryError> {
        Ok(self.view_at(at)?.get(key).cloned())
    }
    /// A page of a range.
    ///
    /// # Errors
    /// If `at` is compacted or in the future.
    pub fn range(&self, range: &Range) -> Result<Page, HistoryError> {
        self.state.page(range)
    }
    /// Number of keys in a range, ignoring its limit.
    ///
    /// # Errors
    /// If `at` is compacted or in the future.
    pub fn count(&self, range: &Range) -> Result<usize, HistoryError> {
        self.state.count(range)
    }
    /// Events of one key that history still has, newest first, with their revision and time. Costs a search in each
    /// block of history that it passes: take no more than is needed.
    pub fn key_history(&self, key: &Key) -> impl Iterator<Item = (Revision, Timestamp, &Event)> + use<'_> {
        self.state.history.events_of(key).map(|(change, event)| (change.revision, change.time, event))
    }
    /// The changes after a revision, oldest first, for a watch to resume.
    ///
    /// # Errors
    /// If some of them are gone. `after` in the future is fine: nothing yet.
    pub fn changes_after(&self, after: Revision) -> Result<impl Iterator<Item = &Arc<Change>>, HistoryError> {
        if after < self.compact_revision() {
            return Err(self.state.gone(after));
        }
        Ok(self.state.history.changes_after(after))
    }
    /// Living sessions in id order; their number is known.
    #[must_use]
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = &Arc<Session>> {
        self.state.sessions.iter()
    }
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.state.sessions.get(id)
    }
    /// How keys left a living session after a revision, as far as history tells, in the order of the keys: the newest
    /// event of each that does not hang on the session now.
    pub fn left(&self, id: SessionId, after: Revision) -> impl Iterator<Item = (Revision, &Event)> {
        let gone = move |key: &Key| self.get(key).is_none_or(|record| record.session != Some(id));
        let left = self.state.history.left(id, &[], after);
        left.map(|(change, event)| (change.revision, event)).filter(move |(_, event)| gone(&event.key))
    }
    /// Whether a command with this key would do nothing, because the key has been used.
    #[must_use]
    pub fn remembers(&self, principal: &Principal, key: &Idempotency) -> bool {
        self.state.replies.answer(principal, key, &Action::Noop).is_some()
    }
    /// What changed since the last call, for the checkpoint. The first call on a new store gives everything.
    pub fn take_delta(&mut self) -> Delta {
        self.state.take_delta()
    }
    /// The whole store as rows, in table and key order. Two stores with the same state give the same rows, whatever
    /// their checkpoints were.
    #[must_use]
    pub fn rows(&self) -> Vec<Row> {
        self.state.rows()
    }
}

/// How much history there is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistorySize {
    pub changes: usize,
    /// Bytes of keys and values, with a fixed overhead an event.
    pub bytes: usize,
    pub oldest: Option<Timestamp>,
}
