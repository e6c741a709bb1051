//! Begins a new epoch after a restore. Stored data is kept, while sessions, holds and deliveries end.
//!
//! The restore command only prepares the state, so that initial members that each run it get the same rows. The epoch
//! begins with the first command in the log of the new cluster, so no revision depends on when or how often the command
//! was run.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::apply::{Entry, change};
use crate::claim;
use crate::command::{OnExpire, Operation, Principal};
use crate::epoch::Epoch;
use crate::ids::{Family, Key, Millis, SessionId};
use crate::level::Level;
use crate::lineage::{Lineage, Pending, Predecessor};
use crate::program::Program;
use crate::record::{Cause, ContentType, Record};
use crate::reply::Reply;
use crate::session::{self, Session};
use crate::store::{State, Store};
use crate::txn::{Draft, Txn};

/// A summary of the sessions that a restore ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ended {
    pub sessions: usize,
    /// Plain keys that were deleted with them.
    pub keys: usize,
    /// For each resource type, the longest TTL of an ended session that had something of that type. A client may
    /// believe for this long that it still has it.
    pub longest_ttl: BTreeMap<Family, Millis>,
}

impl Ended {
    fn count<'a>(&mut self, session: &Session, attached: impl IntoIterator<Item = &'a Key>) {
        self.sessions += 1;
        for family in attached.into_iter().map(Key::family) {
            self.keys += usize::from(family == Family::KV && session.on_expire != OnExpire::Release);
            let longest = self.longest_ttl.entry(family).or_default();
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
        mut operations: Vec<Operation>,
    ) {
        let state = &mut self.state;
        operations.extend(state.lineage.pending.take().unwrap_or_default().operations);
        state.lineage = Lineage { predecessors, pending: Some(Pending { earliest, operations }) };
        state.level = Level::NEWEST;
        // The first leader of the new cluster commits another one.
        state.incarnation = None;
    }

    /// Do what [`crate::Action::BeginEpoch`] does, and return what has ended and the result of each operation.
    pub fn begin_epoch(&mut self, epoch: Epoch) -> (Ended, Vec<Reply>) {
        begin_pending(&mut self.state, &*self.program, epoch)
    }
}

/// Continues a restored state in a new epoch, with an empty history. Sessions are closed, and recipes reclaim what they
/// handed out. Plain keys with their own TTL stay for that TTL.
pub(crate) fn begin_pending(state: &mut State, program: &dyn Program, epoch: Epoch) -> (Ended, Vec<Reply>) {
    let Some(Pending { operations, .. }) = state.lineage.pending.take() else {
        return (Ended::default(), Vec::new());
    };
    let epoch = epoch.min(Epoch::LAST).max(state.next_epoch());
    state.lost.push((state.revision, epoch));
    state.epoch = epoch;
    state.jump_to(epoch.start());

    let is_of_keys = |session: &Arc<Session>| {
        session.private && state.sessions.attached(session.id).iter().all(|key| key.family() == Family::KV)
    };
    let (of_keys, others): (Vec<_>, Vec<_>) = state.sessions.iter().cloned().partition(is_of_keys);
    let mut ended = Ended::default();
    for session in &others {
        ended.count(session, state.sessions.attached(session.id));
    }
    let who = Principal("cluster".into());
    let mut entry = Entry { txn: Txn::begin(state, &who), program, who: &who, removable: None };
    entry.end(&others, Cause::SessionClosed);
    for session in &of_keys {
        pass_on(&mut entry.txn, session);
    }
    program.restored(&mut entry.txn);
    entry.txn.commit();
    claim::end_stakes(state, program, None);
    state.compact(state.revision);
    let apply = |operation| {
        let result = change(state, program, &who, None, |entry| entry.operate(operation));
        Reply { revision: state.revision, replayed: false, result }
    };
    (ended, operations.into_iter().map(apply).collect())
}

impl State {
    fn next_epoch(&self) -> Epoch {
        Epoch::above(self.revision.max(self.token))
    }
}

/// Moves the keys of a private session to a new session whose ID no client knows. The old session ends automatically
/// when it loses its last key.
fn pass_on(txn: &mut Txn<'_>, from: &Session) {
    let view = txn.view();
    let drawn = |round| xxhash_rust::xxh3::xxh3_64_with_seed(&from.id.0.to_be_bytes(), round);
    let is_free = |id: &SessionId| view.session(*id).is_none();
    let id = (0..u64::MAX).map(|round| view.epoch().session(drawn(round))).find(is_free);
    let id = id.expect("there are more ids than sessions");
    let attached = view.attached(from.id).filter_map(|key| Some((key.clone(), view.get(key)?.clone())));
    let attached: Vec<(Key, Arc<Record>)> = attached.collect();
    let heir = Session { id, suspect: None, ..from.clone() };
    txn.put(session::key(id), heir.encode(), ContentType::Binary, None);
    for (key, record) in attached {
        let Record { value, content_type, .. } = Record::clone(&record);
        txn.write(key, Draft { value, content_type, session: Some(id) }, Cause::Command);
    }
}
