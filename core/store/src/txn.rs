//! Defines [`Txn`], through which commands and recipes write.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::auth::Denial;
use crate::command::reply::Rejection;
use crate::command::{Attach, OpenSession, Principal};
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, Revision, SessionId, Timestamp, Value};
use crate::limits::HOLDS;
use crate::mvcc::annotations::Explanation;
use crate::mvcc::record::{Cause, ContentType, Event, KeyLifetime, Record};
use crate::mvcc::{self, KeyWrite};
use crate::quota::Shortage;
use crate::session::{self, Session};
use crate::store::State;
use crate::testing::injected_bug::InjectedBug;
use crate::validation::check_session;
use crate::view::View;

/// The changes of one entry while it is being applied. If the entry is rejected, they are rolled back.
///
/// Writes go directly into the state. Each leaves an event with the previous record, which is used to undo it.
pub struct Txn<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) principal: &'a Principal,
    /// One event per key, in the order of first modification. One without records is a key created and deleted again.
    events: Vec<Event>,
    /// Positions of the `index.len()` events after the first [`FEW_EVENTS`].
    index: BTreeMap<Key, usize>,
    /// Positions of the events of the lowest and the highest key that this entry has deleted.
    deleted_range: Option<(usize, usize)>,
    /// See [`Txn::explain`].
    explanations: BTreeMap<Key, Explanation>,
    /// Sessions that lost their last key, and new private ones. Commit closes those that are private and empty.
    emptied: Vec<SessionId>,
    /// The next value of [`Txn::next_sequence`].
    sequence: u32,
    /// The greatest fencing token before this entry.
    token_before: Revision,
    /// See [`Txn::cost`].
    cost: usize,
    /// Whether the response names the new revision, so that the entry must create it even if its writes cancel out.
    pub(crate) needs_revision: bool,
    /// See [`Txn::is_restore`].
    pub(crate) is_restore: bool,
    pub(crate) shortage: Shortage,
}

/// A point in the changes of one entry.
#[derive(Debug, Clone, Copy)]
pub struct HistoryMark(usize);

/// This many bytes of values add as much to the cost as one key.
const BYTES_PER_COST: usize = 8 * 1024;
/// This many events are searched linearly, without the index.
const FEW_EVENTS: usize = 16;

impl<'a> Txn<'a> {
    pub(crate) fn begin(state: &'a mut State, principal: &'a Principal) -> Self {
        let events = std::mem::take(&mut state.scratch);
        let token_before = state.token;
        Self {
            state,
            principal,
            events,
            index: BTreeMap::new(),
            deleted_range: None,
            explanations: BTreeMap::new(),
            emptied: Vec::new(),
            sequence: 0,
            token_before,
            cost: 0,
            needs_revision: false,
            is_restore: false,
            shortage: Shortage::default(),
        }
    }

    /// The state as changed so far.
    #[must_use]
    pub fn view(&self) -> View<'_> {
        View::of(self.state)
    }
    /// The revision this entry will have if it changes anything.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.state.revision.next()
    }
    /// The feature level at which this entry is applied.
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        if crate::InjectedBug::RuleOfAnotherLevel.is_on() { FeatureLevel::NEWEST } else { self.state.level }
    }
    /// Returns whether this entry completes a restore, which closes sessions although their owners did not ask for that.
    #[must_use]
    pub fn is_restore(&self) -> bool {
        self.is_restore
    }
    /// Issues a fencing token that is greater than all earlier ones, across all recipes. It equals the entry's
    /// revision, unless more tokens than revisions have been issued recently.
    pub fn next_token(&mut self) -> Revision {
        let revision = self.revision();
        if !self.state.level.unique_tokens() || InjectedBug::TokenGivenTwice.is_on() {
            return revision;
        }
        self.state.token = self.state.token.next().max(revision);
        self.state.token
    }
    /// Returns whether this entry issued the fencing token.
    #[must_use]
    pub fn is_new_token(&self, token: Revision) -> bool {
        token > self.token_before && token > self.state.revision
    }
    /// Returns 0, 1, 2 and so on within this entry. Together with the revision, the number is a unique ID.
    pub fn next_sequence(&mut self) -> u32 {
        self.sequence += 1;
        self.sequence - 1
    }
    /// Returns the entry's cost so far: the keys that it changed, weighted by the size of their values. A recipe with
    /// a lot of work uses this to decide when to stop and continue in another entry.
    #[must_use]
    pub fn cost(&self) -> usize {
        self.cost
    }
    /// Log time of this entry.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.state.now
    }
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.state.keys.get(key)
    }
    /// Writes a key of any resource type. `session` must be alive, so resolve it with [`Txn::attach`] first.
    pub fn put(&mut self, key: Key, value: Value, content_type: ContentType, session: Option<SessionId>) {
        self.write(key, RecordDraft { value, content_type, lifetime: session.into() }, Cause::Command);
    }
    /// Deletes a key, and returns whether it existed.
    pub fn delete(&mut self, key: &Key, cause: Cause) -> bool {
        self.take(key, cause).is_some()
    }
    /// Deletes a key, and returns its previous record.
    pub fn take(&mut self, key: &Key, cause: Cause) -> Option<Arc<Record>> {
        let previous = self.state.replace(key, None)?;
        self.note_detached(previous.session(), None);
        self.record(key.clone(), Some(previous.clone()), None, cause);
        self.forget_waiter(key);
        Some(previous)
    }
    /// Records in the history why this entry changes `key`, before or after the write. `cause` is a code of the recipe.
    /// A later call for the same key replaces an earlier one. Nothing is recorded below feature level 7, or if the key
    /// has no event when the entry commits.
    pub fn explain(&mut self, key: &Key, cause: u8, reason: &str) {
        if self.level().annotates_changes() {
            self.explanations.insert(key.clone(), Explanation { cause, reason: reason.into() });
        }
    }
    /// Stores this short form of the operation's outcome for retries, from which
    /// [`crate::Program::complete_outcome`] rebuilds it. It has no effect inside a transaction.
    pub fn store_outcome_as(&mut self, short: Vec<u8>) {
        self.state.short_outcome = Some(short);
    }
    /// Declares that the operation replaces several calls. Its outcome is then kept for retries as long as theirs would be,
    /// if it has at most about 2.5 kB. It has no effect inside a transaction.
    pub fn mark_as_batch(&mut self) {
        self.state.is_batch = true;
    }
    /// Resolves a request's choice of session to a live session or `None`. Opens a private session if requested.
    ///
    /// # Errors
    /// [`Rejection::SessionExpired`], [`Rejection::TooManyHolds`], [`Rejection::SessionExists`], and those of
    /// [`Txn::open_session`].
    pub fn attach(
        &mut self,
        attach: &Attach,
        current: Option<SessionId>,
    ) -> Result<Option<SessionId>, Rejection> {
        match attach {
            Attach::None => Ok(None),
            Attach::Keep => Ok(current),
            Attach::Session(id) => {
                if self.state.sessions.get(*id).is_none() {
                    return Err(Rejection::SessionExpired(*id));
                }
                if current != Some(*id) && self.state.sessions.attached(*id).len() >= HOLDS {
                    return Err(Rejection::TooManyHolds(*id, HOLDS as u64));
                }
                Ok(Some(*id))
            }
            Attach::Private(open) => {
                let id = self.open(open, true)?;
                // Commit closes the session again if nothing was attached to it.
                self.emptied.push(id);
                Ok(Some(id))
            }
        }
    }
    /// Open a session.
    ///
    /// # Errors
    /// [`Rejection::SessionExists`], [`Rejection::OutOfBounds`], [`Rejection::QuotaExceeded`].
    pub fn open_session(&mut self, open: &OpenSession) -> Result<SessionId, Rejection> {
        self.open(open, false)
    }

    /// The events of this entry so far.
    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    /// Rejects a new session if the caller already has as many as its roles allow.
    pub(crate) fn check_session_limit(&self) -> Result<(), Rejection> {
        let max =
            self.state.policy.rights(self.principal, self.now()).and_then(|rights| rights.limits.sessions);
        let reached = max.filter(|max| self.state.sessions.count_owned_by(self.principal) >= *max);
        reached.map_or(Ok(()), |max| Err(Denial::LimitExceeded("sessions".into(), max).into()))
    }

    /// Subjects this entry to the caller's write rates, although its operation [drains](crate::Program::drains). Call it
    /// if such an operation stores much data and can be repeated at will.
    pub fn enforce_write_rates(&mut self) {
        self.state.write_rates.end_exemption();
    }

    /// Charges the entry's events to the write rates of the caller's roles. An entry without events is always accepted.
    pub(crate) fn charge_write_rates(&mut self) -> Result<(), Rejection> {
        if !self.state.write_rates.is_charging() {
            return Ok(());
        }
        match self.history_bytes(HistoryMark(0)) {
            0 => Ok(()),
            bytes => Ok(self.state.charge_write_rates(self.principal, bytes)?),
        }
    }

    /// Marks the point from which [`Txn::history_bytes`] counts.
    #[must_use]
    pub fn history_mark(&self) -> HistoryMark {
        HistoryMark(self.events.len())
    }

    /// Returns how much the keys that were first changed after a mark add to the history.
    #[must_use]
    pub fn history_bytes(&self, since: HistoryMark) -> u64 {
        let events = self.events[since.0..].iter();
        let kept = events.filter(|event| event.record.is_some() || event.previous.is_some());
        kept.map(mvcc::history::event_bytes).sum::<usize>() as u64
    }

    /// Returns a key with its current record. If the key exists, the returned key shares the stored one's bytes.
    pub(crate) fn stored(&self, key: Key) -> (Key, Option<Arc<Record>>) {
        match self.state.keys.stored(&key) {
            Some((stored, record)) => (stored.clone(), Some(record.clone())),
            None => (key, None),
        }
    }

    /// Writes a key, and returns its new version.
    pub(crate) fn write(&mut self, key: Key, draft: RecordDraft, cause: Cause) -> u64 {
        let revision = self.revision();
        let RecordDraft { value, content_type, lifetime } = draft;
        let KeyWrite { key, previous, record } = self.state.write(key, |current| {
            let revision = if current.is_some_and(Record::is_lease) { Revision(0) } else { revision };
            let (create_revision, version) = match current {
                None => (revision, 1),
                // Two writes in one entry count as one version.
                Some(current) if current.mod_revision == revision => {
                    (current.create_revision, current.version)
                }
                Some(current) => (current.create_revision, current.version + 1),
            };
            Record { value, content_type, create_revision, mod_revision: revision, version, lifetime }
        });

        let version = record.version;
        self.note_detached(previous.as_ref().and_then(|previous| previous.session()), lifetime.session());
        self.record(key, previous, Some(record), cause);
        version
    }

    /// Inserts a new key, keeping the revisions in `record` as they are.
    pub(crate) fn insert(&mut self, key: Key, record: Arc<Record>) {
        self.state.replace(&key, Some(&record));
        self.record(key, None, Some(record), Cause::Command);
    }

    fn open(&mut self, open: &OpenSession, private: bool) -> Result<SessionId, Rejection> {
        check_session(open)?;
        if self.state.sessions.get(open.id).is_some() {
            return Err(Rejection::SessionExists(open.id));
        }
        self.check_session_limit()?;
        let key = session::key(open.id);
        let value = Session::opened(open, self.principal.clone(), self.now(), private).encode();
        // Keys that are attached to the session are checked against the quota separately.
        self.check_drain_quota(usize::try_from(mvcc::quota_size(&key, value.len())).unwrap_or(usize::MAX))?;
        self.put(key, value, ContentType::Binary, None);
        Ok(open.id)
    }

    /// Notes that a key moved from one session to another, or to none.
    fn note_detached(&mut self, from: Option<SessionId>, to: Option<SessionId>) {
        if let Some(id) = from
            && from != to
            && self.state.sessions.attached(id).is_empty()
        {
            self.emptied.push(id);
        }
    }

    /// Records a write. Writes to the same key merge into one event, with the first previous and the last new record.
    fn record(&mut self, key: Key, previous: Option<Arc<Record>>, record: Option<Arc<Record>>, cause: Cause) {
        let revision = self.revision();
        let bytes = |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.value.len());
        self.cost += 1 + (bytes(&previous) + bytes(&record)) / BYTES_PER_COST;

        // A key that was there before this entry and not written by it has no event yet.
        let fresh = match &previous {
            Some(previous) => previous.mod_revision != revision,
            None => !self.may_have_deleted(&key),
        };
        let is_deletion = record.is_none();
        let known = if fresh { None } else { self.position(&key) };
        match known {
            Some(position) => {
                self.events[position].record = record;
                self.events[position].cause = cause;
            }
            None => self.events.push(Event { key, record, previous, cause }),
        }

        if is_deletion {
            self.extend_deleted_range(known.unwrap_or(self.events.len() - 1));
        }
    }

    /// Most entries create keys of other kinds than they delete, so they need no index of their events.
    fn may_have_deleted(&self, key: &Key) -> bool {
        self.deleted_range
            .is_some_and(|(low, high)| self.events[low].key <= *key && *key <= self.events[high].key)
    }

    fn extend_deleted_range(&mut self, position: usize) {
        let (low, high) = self.deleted_range.get_or_insert((position, position));
        let key = &self.events[position].key;
        if *key > self.events[*high].key {
            *high = position;
        } else if *key < self.events[*low].key {
            *low = position;
        }
    }

    /// A key that an entry writes again and again, such as a queue's counts, is usually among its first.
    fn position(&mut self, key: &Key) -> Option<usize> {
        if let Some(position) = self.events.iter().take(FEW_EVENTS).position(|event| event.key == *key) {
            return Some(position);
        }

        for (position, event) in self.events.iter().enumerate().skip(FEW_EVENTS + self.index.len()) {
            self.index.insert(event.key.clone(), position);
        }
        self.index.get(key).copied()
    }

    /// Ends the private sessions to which nothing is attached any more.
    pub(crate) fn end_empty_sessions(&mut self) {
        for id in std::mem::take(&mut self.emptied) {
            let ends = self.state.sessions.get(id).is_some_and(|session| session.private);
            if ends && self.state.sessions.attached(id).is_empty() {
                self.delete(&session::key(id), Cause::Command);
            }
        }
    }

    /// Commits the changes as a new revision, if there are any.
    pub(crate) fn commit(mut self) {
        self.end_empty_sessions();
        let author =
            Some(self.principal).filter(|it| self.level().annotates_changes() && it.is_authenticated());
        let Self { state, mut events, needs_revision, explanations, .. } = self;
        events.retain(|event| {
            (event.record.is_some() || event.previous.is_some()) && !state.leases.record_if_lease(event)
        });
        if !events.is_empty() || needs_revision {
            let annotations = state.annotations.annotate(author, by_position(explanations, &events));
            // The history retains the events, so allocate exactly the space that they need.
            state.push_revision(events.drain(..).collect(), annotations);
        }
        state.keep_scratch(events);
    }

    /// Undoes all writes of this entry.
    pub(crate) fn roll_back(self) {
        let Self { state, mut events, token_before, .. } = self;
        state.token = token_before;
        while let Some(event) = events.pop() {
            state.replace(&event.key, event.previous.as_ref());
        }
        state.keep_scratch(events);
    }
}

/// Pairs each explanation with the position of its key's event, and drops those whose key has none.
fn by_position(mut explanations: BTreeMap<Key, Explanation>, events: &[Event]) -> Vec<(u32, Explanation)> {
    if explanations.is_empty() {
        return Vec::new();
    }
    let mut paired = Vec::with_capacity(explanations.len());
    paired.extend((0..).zip(events).filter_map(|(at, event)| Some((at, explanations.remove(&event.key)?))));
    paired
}

/// The contents of a write, before it has revisions and a version.
pub(crate) struct RecordDraft {
    pub value: Value,
    pub content_type: ContentType,
    pub lifetime: KeyLifetime,
}
