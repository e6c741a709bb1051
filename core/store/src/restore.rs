//! Begins a new epoch after a restore. Stored data is kept, while sessions, holds and deliveries end.
//!
//! The restore command only prepares the state, so that initial members that each run it get the same rows. The epoch
//! begins with the first command in the log of the new cluster, so no revision depends on when or how often the command
//! was run.

pub mod epoch;
pub mod lineage;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::apply::apply_atomically;
use crate::command::reply::Reply;
use crate::command::{OnExpire, Operation, Principal};
use crate::entry_context::EntryContext;
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, Millis, ResourceType, SessionId};
use crate::mvcc::record::{Cause, ContentType, KeyLifetime, Record};
use crate::program::Program;
use crate::restore::epoch::Epoch;
use crate::restore::lineage::{PendingRestore, Predecessor};
use crate::session::claim;
use crate::session::{self, Session};
use crate::store::{State, Store};
use crate::txn::{RecordDraft, Txn};

/// A summary of the sessions that a restore ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndedSessions {
    pub sessions: usize,
    /// Plain keys that were deleted with them.
    pub keys: usize,
    /// For each resource type, the longest TTL of an ended session that had something of that type. A client may
    /// believe for this long that it still has it.
    pub longest_ttl: BTreeMap<ResourceType, Millis>,
}

impl EndedSessions {
    fn count<'a>(&mut self, session: &Session, attached: impl IntoIterator<Item = &'a Key>) {
        self.sessions += 1;
        for resource_type in attached.into_iter().map(Key::resource_type) {
            self.keys +=
                usize::from(resource_type == ResourceType::KV && session.on_expire != OnExpire::Release);
            let longest = self.longest_ttl.entry(resource_type).or_default();
            *longest = session.ttl.max(*longest);
        }
    }
}

impl Store {
    /// The earliest epoch that can follow this state.
    #[must_use]
    pub fn next_epoch(&self) -> Epoch {
        self.state.next_epoch()
    }

    /// Turns this into the state of a new cluster at the newest feature level. Nothing else changes until
    /// [`crate::Action::BeginEpoch`], which also applies `operations`. If the source had not begun its own epoch, its
    /// pending operations are kept and run after these.
    pub fn prepare_restore(
        &mut self,
        earliest: Epoch,
        predecessors: Vec<Predecessor>,
        operations: Vec<Operation>,
    ) {
        self.prepare_restore_at(FeatureLevel::NEWEST, earliest, predecessors, operations);
    }

    /// Like [`Self::prepare_restore`], for a build whose newest feature level is `level`, such as a simulated older one.
    pub fn prepare_restore_at(
        &mut self,
        level: FeatureLevel,
        earliest: Epoch,
        predecessors: Vec<Predecessor>,
        mut operations: Vec<Operation>,
    ) {
        let state = &mut self.state;
        let (may_be_short, source_level) = match state.lineage.pending.take() {
            Some(pending) => {
                operations.extend(pending.operations);
                (pending.may_be_short, pending.source_level)
            }
            None => (state.level.restores_with_short_numbers().then_some(true), Some(state.level)),
        };
        let source_level = source_level.filter(|_| level.keeps_owed_messages());

        state.lineage.predecessors = predecessors;
        state.lineage.pending = Some(PendingRestore { earliest, operations, may_be_short, source_level });

        state.settings.upgrade_defaults(state.level, level);
        state.level = level;
        state.keys.charge_as_of(level, &*self.program);
        // A backup has no archive.
        state.compact(state.history.start());
        // The first leader of the new cluster commits another one.
        state.incarnation = None;
    }

    /// Do what [`crate::Action::BeginEpoch`] does, and return what has ended and the result of each operation.
    pub fn begin_epoch(&mut self, epoch: Epoch) -> (EndedSessions, Vec<Reply>) {
        begin_pending(&mut self.state, &*self.program, epoch)
    }
}

/// Continues a restored state in a new epoch, with an empty history. Sessions are closed, and recipes reclaim what they
/// handed out. Plain keys with their own TTL stay for that TTL.
pub(crate) fn begin_pending(
    state: &mut State,
    program: &dyn Program,
    epoch: Epoch,
) -> (EndedSessions, Vec<Reply>) {
    let Some(PendingRestore { operations, may_be_short, source_level, .. }) = state.lineage.pending.take()
    else {
        return (EndedSessions::default(), Vec::new());
    };
    let epoch = epoch.min(Epoch::LAST).max(state.next_epoch());
    state.restores.push((state.revision, epoch));
    state.epoch = epoch;
    if may_be_short == Some(true) && state.revision.max(state.token) < epoch.short_start() {
        state.lineage.short_epochs.get_or_insert_default().push(epoch);
    }
    state.jump_to(state.start_of(epoch));

    let is_of_keys = |session: &Arc<Session>| {
        session.private
            && state.sessions.attached(session.id).iter().all(|key| key.resource_type() == ResourceType::KV)
    };
    let (of_keys, others): (Vec<_>, Vec<_>) = state.sessions.iter().cloned().partition(is_of_keys);
    let mut ended = EndedSessions::default();
    for session in &others {
        ended.count(session, state.sessions.attached(session.id));
    }
    let principal = Principal("cluster".into());
    let mut entry = EntryContext {
        txn: Txn::begin(state, &principal),
        program,
        principal: &principal,
        delete_budget: None,
    };
    entry.txn.is_restore = true;
    program.upgrade(&mut entry.txn, source_level.unwrap_or(FeatureLevel::FIRST));
    entry.end_sessions(&others, Cause::SessionClosed);
    for session in &of_keys {
        move_to_new_session(&mut entry.txn, session);
    }
    program.restored(&mut entry.txn);
    entry.txn.record_versions();
    entry.txn.commit();
    claim::end_released_claims(state, program, None);
    state.compact(state.revision);
    let apply = |operation| {
        let result =
            apply_atomically(state, program, &principal, None, |entry| entry.apply_operation(operation));
        Reply { revision: state.revision, replayed: false, result }
    };
    (ended, operations.into_iter().map(apply).collect())
}

impl State {
    fn next_epoch(&self) -> Epoch {
        Epoch::above(self.revision.max(self.token)).max(Epoch(self.epoch.0 + 1))
    }
}

/// Moves the keys of a private session to a new session whose ID no client knows. The old session ends automatically
/// when it loses its last key.
fn move_to_new_session(txn: &mut Txn<'_>, from: &Session) {
    let view = txn.view();
    let derived = |round| xxhash_rust::xxh3::xxh3_64_with_seed(&from.id.0.to_be_bytes(), round);
    let is_free = |id: &SessionId| view.session(*id).is_none();
    let id = (0..u64::MAX).map(|round| view.epoch().session_id(derived(round))).find(is_free);
    let id = id.expect("there are more ids than sessions");
    let attached = view.attached(from.id).filter_map(|key| Some((key.clone(), view.get(key)?.clone())));
    let attached: Vec<(Key, Arc<Record>)> = attached.collect();
    let successor = Session { id, suspect: None, ..from.clone() };
    txn.put(session::key(id), successor.encode(), ContentType::Binary, None);
    for (key, record) in attached {
        let Record { value, content_type, .. } = Record::clone(&record);
        txn.write(
            key,
            RecordDraft { value, content_type, lifetime: KeyLifetime::Session(id) },
            Cause::Command,
        );
    }
}
