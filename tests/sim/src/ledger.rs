//! The ledger records every log entry as it was first applied by any node. It is never compacted.
//!
//! Every later application of an entry, on another node or after a restart, must have an identical result (C2).

mod past;
mod retention;

use std::sync::Arc;

use coracle_raft::types::{self, EntryPayload, Membership};
use coracle_store::{
    Action, Change, Command, FeatureLevel, Operation, Reply, Revision, SessionId, Store, Timestamp, session,
};

use crate::trace::{self, Time};
use crate::validity;
use crate::verdict::{Verdict, Violation, ensure};
use crate::world::START_TIME;

/// How far log time may be ahead of the true time (T1).
const AHEAD: Time = Time::from_millis(100);

/// The store's invariants are checked once in this many entries, because the check reads every key.
const INVARIANTS_EVERY: usize = 32;

/// The reference history of a run.
#[derive(Default)]
pub struct Ledger {
    /// By log index.
    pub entries: Vec<Entry>,
    /// The latest membership.
    pub membership: Membership,
    /// The true time that has passed without being simulated, while all machines were off.
    pub skipped: Time,
    /// See [`Self::allow_early_compaction`].
    may_compact_early: bool,
    is_abandoned: bool,
}

/// An entry of the log, and what it did.
#[derive(Debug)]
pub struct Entry {
    /// When the entry was first applied. No client can have observed it earlier.
    pub at: Time,
    pub term: u64,
    /// `None` for the entries of Raft itself.
    pub command: Option<Command>,
    pub reply: Reply,
    pub change: Option<Arc<Change>>,
    /// The log time after the entry. The next five fields also describe the state after the entry.
    pub time: Timestamp,
    pub calendar_time: Timestamp,
    pub level: FeatureLevel,
    pub revision: Revision,
    pub compacted: Revision,
    /// Each node has the changes after this revision in memory.
    tail_start: Revision,
    /// The live leases, which appear in neither the changes nor the state hash.
    pub leases: Vec<SessionId>,
    hash: u128,
    payload: EntryPayload,
}

impl Entry {
    /// The recipe operation in the entry, either on its own or as a step of a claim.
    pub fn operation(&self) -> Option<coracle_recipes::Operation> {
        let operation = match &self.command.as_ref()?.action {
            Action::One(operation) => operation,
            Action::Claim(claiming) => claiming.operation.as_ref()?,
            _ => return None,
        };
        let Operation::Program(bytes) = operation else { return None };
        coracle_recipes::Operation::decode(bytes).ok()
    }
}

impl Ledger {
    /// Records that a node applied an entry, or compares the result with the first application.
    pub fn record_applied(
        &mut self,
        node: &str,
        entry: &types::Entry,
        reply: &Reply,
        store: &Store,
    ) -> Verdict {
        if self.is_abandoned {
            return Ok(());
        }

        let index = usize::try_from(entry.log_id.index).expect("runs are short");
        let term = entry.log_id.leader_id.term;
        if let Some(first) = self.entries.get(index) {
            let Entry { at, command, .. } = first;
            ensure!(
                (term, &entry.payload) == (first.term, &first.payload),
                "C1",
                "",
                "entry {index} of term {} was applied at {at:?} and is lost: {node} applies another one of term {term}",
                first.term
            );
            ensure!(
                *reply == first.reply,
                "C2",
                "",
                "{node} replied to entry {index} with {reply:?}, but the reply at {at:?} was {:?}: {command:?}",
                first.reply
            );
            ensure!(
                (store.hash(), store.revision(), store.now()) == (first.hash, first.revision, first.time)
                    && leases(store) == first.leases,
                "C2",
                "",
                "entry {index} produced a different state on {node} than it did at {at:?}: {command:?}"
            );

            let ours = (store.compact_revision(), store.tail_start());
            let theirs = (first.compacted, first.tail_start);
            ensure!(
                ours == theirs,
                "C2",
                "",
                "after entry {index}, the compact revision and tail start are {ours:?} on {node}, but were {theirs:?} at {at:?}"
            );
            return Ok(());
        }

        ensure!(
            index == self.entries.len(),
            "C2",
            "",
            "{node} applies entry {index}, but no node has applied the previous entry"
        );
        let ahead = Time::from_millis(store.now().0.saturating_sub(START_TIME.0))
            .saturating_sub(trace::now() + self.skipped);
        ensure!(ahead < AHEAD, "T1", "", "log time is {ahead:?} ahead of the true time at entry {index}");

        let mut command = None;
        match &entry.payload {
            EntryPayload::Normal(payload) => command = Command::decode(&payload.command).ok(),
            EntryPayload::Membership(membership) => self.membership = membership.clone(),
            EntryPayload::Blank => {}
        }
        validity::observe(store, command.as_ref().map(|it| &it.action));
        self.entries.push(Entry {
            at: trace::now(),
            term,
            command,
            reply: reply.clone(),
            change: new_change(store, self.revision()),
            time: store.now(),
            calendar_time: store.view().calendar_time(),
            level: store.level(),
            revision: store.revision(),
            compacted: store.compact_revision(),
            tail_start: store.tail_start(),
            leases: leases(store),
            hash: store.hash(),
            payload: entry.payload.clone(),
        });

        if index.is_multiple_of(INVARIANTS_EVERY) {
            check_invariants(node, store)?;
        }
        self.check_compaction(store)
    }

    /// Stops recording and comparing entries, because the log is about to fork.
    pub fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    pub fn revision(&self) -> Revision {
        self.entries.last().map_or(Revision(0), |entry| entry.revision)
    }

    /// The entry that made a revision.
    pub fn entry_of_revision(&self, revision: Revision) -> Option<&Entry> {
        self.entries.get(self.entries.partition_point(|entry| entry.revision < revision))
    }

    /// Each revision in order, with the entry that made it.
    pub fn changes(&self) -> impl Iterator<Item = (&Entry, &Change)> {
        self.entries.iter().filter_map(|entry| Some((entry, entry.change.as_deref()?)))
    }
}

/// Checks that a node's counts, indexes and timers agree with its keys.
pub fn check_invariants(node: &str, store: &Store) -> Verdict {
    store.check_invariants().map_err(|broken| {
        Violation::new("C2", "", format!("on {node} at revision {}, {broken}", store.revision()))
    })
}

/// The change that follows `after`, which the entry may already have evicted from memory.
fn new_change(store: &Store, after: Revision) -> Option<Arc<Change>> {
    let evicted = || store.evicted().iter().rfind(|change| change.revision == after.next());
    store.change(after.next()).or_else(evicted).cloned()
}

fn leases(store: &Store) -> Vec<SessionId> {
    let is_lease = |id: &SessionId| store.get(&session::key(*id)).is_some_and(|row| row.mod_revision.0 == 0);
    store.sessions().map(|session| session.id).filter(is_lease).collect()
}
