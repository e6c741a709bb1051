//! Defines the in-memory state, and the methods of [`Store`] that read it.

use std::sync::Arc;

use crate::accounts::Accounts;
use crate::auth::{CredentialId, Policy, WaiterIndex, WriteRates};
use crate::calendar::Calendar;
use crate::checkpoint::unsaved::UnsavedHistory;
use crate::checkpoint::{Delta, Row};
use crate::command::{Action, IdempotencyKey, Principal, Settings};
use crate::deadline::DeadlineIndex;
use crate::derived_timers::DerivedTimers;
use crate::etcd::LeaseEvents;
use crate::feature_level::FeatureLevel;
use crate::idempotency::ReplyCache;
use crate::ids::{Incarnation, Key, ResourceType, Revision, SessionId, Timestamp};
use crate::mvcc::annotations::{AnnotationPool, Annotations};
use crate::mvcc::detachments::Detachments;
use crate::mvcc::hash;
use crate::mvcc::history::{History, HistorySize};
use crate::mvcc::record::{Change, Event, Record};
use crate::mvcc::tombstones::Tombstones;
use crate::mvcc::{KeyMap, KeyWrite};
use crate::program::Program;
use crate::quota::ReserveUse;
use crate::restore::epoch::Epoch;
use crate::restore::lineage::Lineage;
use crate::session::claim::ClaimTable;
use crate::session::countdown::CountdownList;
use crate::session::{self, Session, SessionIndex};
use crate::trace::Trace;
use crate::versions::VersionPolicies;
use crate::view::View;

/// The largest event buffer, in events, that is kept for reuse by the next entry.
const SCRATCH_EVENTS: usize = 1_024;

/// All replicated state, in memory.
#[derive(Default)]
pub struct State {
    pub(crate) revision: Revision,
    pub(crate) now: Timestamp,
    pub(crate) calendar: Calendar,
    pub(crate) epoch: Epoch,
    /// For each restore, the revision that it restored and the epoch that it began. The revisions in between are lost.
    pub(crate) restores: Vec<(Revision, Epoch)>,
    /// See [`Store::incarnation`] and [`Store::incarnation_revision`].
    pub(crate) incarnation: Option<(Incarnation, Revision)>,
    pub(crate) lineage: Lineage,
    pub(crate) settings: Settings,
    pub(crate) level: FeatureLevel,
    /// The greatest fencing token issued at feature level 2 or above.
    pub(crate) token: Revision,
    /// See [`Store::etcd_compact_revision`].
    pub(crate) etcd_compact_revision: Revision,
    pub(crate) keys: KeyMap,
    pub(crate) deadlines: DeadlineIndex,
    pub(crate) derived_timers: DerivedTimers,
    pub(crate) accounts: Accounts,
    pub(crate) sessions: SessionIndex,
    /// See [`Store::remaining_ttl_after`].
    pub(crate) countdown: CountdownList,
    pub(crate) policy: Policy,
    pub(crate) waiters: WaiterIndex,
    pub(crate) write_rates: WriteRates,
    pub(crate) version_policies: VersionPolicies,
    /// The revision up to which a client has compacted. Stored replies up to it no longer return values.
    pub(crate) compacted_by_client: Option<Revision>,
    /// See [`Store::archive_start`].
    pub(crate) compacted: Revision,
    /// The tail of the history.
    pub(crate) history: History,
    /// See [`Store::take_evicted`].
    pub(crate) evicted: Vec<Arc<Change>>,
    pub(crate) detachments: Detachments,
    pub(crate) tombstones: Tombstones,
    pub(crate) replies: ReplyCache,
    pub(crate) claims: ClaimTable,
    pub(crate) unsaved: UnsavedHistory,
    pub(crate) leases: LeaseEvents,
    pub(crate) reserve_used: ReserveUse,
    /// The size of the last write that the quota rejected. Used only by [`Store::is_full`], and not persisted.
    pub(crate) rejected_bytes: u64,
    /// A reusable buffer for the events of an entry.
    pub(crate) scratch: Vec<Event>,
    pub(crate) annotations: AnnotationPool,
    /// The trace context of the entry that is being applied.
    pub(crate) trace: Option<Trace>,
    /// The token or password of the entry that is being applied, for [`crate::Txn::record_waiter`].
    pub(crate) credential: Option<CredentialId>,
    /// The comment of the entry that is being applied, for the versions that it records.
    pub(crate) comment: Option<Box<str>>,
    /// See [`crate::Txn::store_outcome_as`].
    pub(crate) short_outcome: Option<Vec<u8>>,
    /// See [`crate::Txn::mark_as_batch`].
    pub(crate) is_batch: bool,
}

impl State {
    /// Sets or removes one key, updates all totals and indexes, and returns the previous record.
    pub(crate) fn replace(&mut self, key: &Key, record: Option<&Arc<Record>>) -> Option<Arc<Record>> {
        let previous = self.keys.replace(key, record);
        if let Some(id) = session::id_of(key).filter(|_| record.is_none()) {
            self.countdown.remove(id);
        }
        self.deadlines.on_key_changed(key, previous.as_deref(), record.map(|record| &**record));
        self.derived_timers.on_key_changed(key, previous.as_deref(), record.map(|record| &**record));
        self.accounts.on_key_changed(key, previous.as_deref(), record.map(|record| &**record));
        self.sessions.on_key_changed(key, previous.as_deref(), record.map(|record| &**record));
        self.waiters.on_key_changed(key, previous.as_deref(), record.map(|record| &**record));
        self.version_policies.on_key_changed(key, record.map(|record| &**record));
        self.policy.on_key_changed(key, previous.as_deref(), record.map(|record| &**record), &self.keys);
        previous
    }

    /// Writes the record that `make` derives from the key's current one, and updates all totals and indexes.
    pub(crate) fn write(&mut self, key: Key, make: impl FnOnce(Option<&Record>) -> Record) -> KeyWrite {
        let written = self.keys.write(key, make);
        self.deadlines.on_key_changed(&written.key, written.previous.as_deref(), Some(&written.record));
        self.derived_timers.on_key_changed(&written.key, written.previous.as_deref(), Some(&written.record));
        self.accounts.on_key_changed(&written.key, written.previous.as_deref(), Some(&written.record));
        self.sessions.on_key_changed(&written.key, written.previous.as_deref(), Some(&written.record));
        self.waiters.on_key_changed(&written.key, written.previous.as_deref(), Some(&written.record));
        self.version_policies.on_key_changed(&written.key, Some(&written.record));
        self.policy.on_key_changed(
            &written.key,
            written.previous.as_deref(),
            Some(&written.record),
            &self.keys,
        );
        written
    }

    /// Creates the next revision from `events`, which have already been applied to the keys.
    pub(crate) fn push_revision(&mut self, events: Box<[Event]>, annotations: Option<Arc<Annotations>>) {
        self.revision = self.revision.next();
        let trace = self.trace.map(Box::new);
        let change = Arc::new(Change::new(self.revision, self.now, events, annotations).with_trace(trace));
        self.unsaved.record(&change);
        self.history.push(change);
    }

    /// Keeps the event buffer for reuse, unless a large entry has made it too big.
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

/// A range of keys to read. It never extends beyond the resource type of `start`.
#[derive(Debug, Clone)]
pub struct RangeRead {
    /// First key, inclusive.
    pub start: Key,
    /// The end, exclusive. `None` is the end of the resource type of `start`.
    pub end: Option<Key>,
    pub order: Order,
    /// The maximum number of items to return.
    pub limit: usize,
    /// The revision to read at, from the compact revision to the current one. `None` is the current one.
    pub at: Option<Revision>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

/// The result of a range read.
#[derive(Debug, Clone)]
pub struct RangePage {
    pub items: Vec<(Key, Arc<Record>)>,
    /// More items follow beyond the limit.
    pub more: bool,
    /// The revision at which the page was read.
    pub revision: Revision,
}

/// The reason why a revision cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryError {
    /// The revision is compacted. This is the oldest one that can still be read.
    Compacted(Revision),
    /// The revision is from before the restore that began this epoch.
    BeforeRestore(Epoch),
    /// This node has not reached the revision yet. This is its current one.
    Future(Revision),
    /// The revision is retained, but older than [`Store::tail_start`]. Read it through the node, which has the archive.
    Archived,
    /// The cluster retains the revision, but this node cannot read it now: it has not fetched that part of the archive
    /// yet, or the part is damaged.
    Missing,
}

impl Store {
    /// Creates an empty store at revision 0 with default settings. To apply a log from its beginning, pass
    /// [`FeatureLevel::FIRST`].
    #[must_use]
    pub fn new(program: Box<dyn Program>, level: FeatureLevel) -> Self {
        let derived_timers = DerivedTimers::new(program.derived_timer());
        let accounts = Accounts::new(program.account_of());
        let mut state = State { level, derived_timers, accounts, ..State::default() };
        state.keys.charge_as_of(level, &*program);
        Self { state, program }
    }

    /// Returns the log time at which the next [`crate::Action::Advance`] is needed: a session stalls, a waiter's token
    /// or a key expires, versions are to be removed, or a recipe's timer is due ([`Program::due`]).
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        let stall = self.state.sessions.next_stall().map(|(at, _)| at);
        let own = [
            stall,
            self.state.next_waiter_expiry(),
            self.state.next_version_removal(),
            self.state.next_deadline(),
        ];
        own.into_iter().flatten().chain(self.program.due(self.view())).min()
    }

    /// See [`Program::key_group`].
    #[must_use]
    pub fn key_group(&self) -> crate::KeyGroup {
        self.program.key_group()
    }

    #[must_use]
    pub fn view(&self) -> View<'_> {
        View::of(&self.state)
    }
    /// The state as it was at a revision.
    ///
    /// # Errors
    /// If that revision is older than the tail or in the future.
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
        self.state.oldest_readable()
    }
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.state.now
    }
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.state.epoch
    }
    /// Identifies this bootstrap, restore or recovery of the cluster. `None` below level 7, and until the first leader
    /// has committed one. It is not part of [`Self::hash`], because setting it does not change the revision.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.state.incarnation.map(|(id, _)| id)
    }
    /// The revision at which the incarnation was set. An earlier state of this cluster without an incarnation, such as
    /// a backup from before an upgrade, has at most this revision.
    #[must_use]
    pub fn incarnation_revision(&self) -> Option<Revision> {
        self.state.incarnation.map(|(_, revision)| revision)
    }
    /// If a restore lost `revision`, returns the last revision that this restore kept.
    #[must_use]
    pub fn kept_before(&self, revision: Revision) -> Option<Revision> {
        self.state.restore_that_lost(revision).map(|(kept, _)| kept)
    }
    /// Running hash of the replicated state; equal on all nodes at equal revision.
    #[must_use]
    pub fn hash(&self) -> u128 {
        self.state.hash()
    }
    /// The feature level at which the next entry is applied. Above [`FeatureLevel::NEWEST`], this build must not apply
    /// it.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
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
    /// Bytes counted against the quota, for each resource type that has any.
    pub fn live_bytes_by_type(&self) -> impl Iterator<Item = (ResourceType, u64)> {
        self.state.keys.bytes_by_type()
    }
    /// Returns the size of the history's tail, for metrics and for the leader's compaction task.
    #[must_use]
    pub fn history(&self) -> HistorySize {
        self.state.history.size()
    }
    /// Returns the number of plain keys.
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
    /// If that revision is older than the tail or in the future.
    pub fn get_at(&self, key: &Key, at: Revision) -> Result<Option<Arc<Record>>, HistoryError> {
        Ok(self.view_at(at)?.get(key).cloned())
    }
    /// A page of a range.
    ///
    /// # Errors
    /// If `at` is older than the tail or in the future.
    pub fn range(&self, range: &RangeRead) -> Result<RangePage, HistoryError> {
        self.state.page(range)
    }
    /// Number of keys in a range, ignoring its limit.
    ///
    /// # Errors
    /// If `at` is older than the tail or in the future.
    pub fn count(&self, range: &RangeRead) -> Result<usize, HistoryError> {
        self.state.count(range)
    }
    /// Returns a key's events in the tail, newest first, with their revision and time. Iterating costs one search
    /// per history block, so take only as many as needed.
    pub fn key_history(&self, key: &Key) -> impl Iterator<Item = (Revision, Timestamp, &Event)> + use<'_> {
        self.state.history.events_of(key).map(|(change, event)| (change.revision, change.time, event))
    }
    /// The changes after a revision, oldest first, for a watch to resume.
    ///
    /// # Errors
    /// If some of them are not in the tail. An `after` in the future is valid and yields no changes.
    pub fn changes_after(&self, after: Revision) -> Result<impl Iterator<Item = &Arc<Change>>, HistoryError> {
        if after < self.tail_start() {
            return Err(self.state.compacted_error(after));
        }
        Ok(self.state.history.changes_after(after))
    }
    /// Returns the live sessions in ID order.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = &Arc<Session>> {
        self.state.sessions.iter()
    }
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.state.sessions.get(id)
    }
    /// Returns whether a command with this idempotency key would be skipped because the key was already used.
    #[must_use]
    pub fn has_idempotency_key(&self, principal: &Principal, key: &IdempotencyKey) -> bool {
        self.state.replies.lookup(principal, key, &Action::Noop).is_some()
    }
    /// Returns what changed since the last call, for the checkpoint. The first call on a new store returns everything.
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
