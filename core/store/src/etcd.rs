//! Applies etcd's commands with etcd's semantics: nested transactions over ranges, leases and compaction.
//!
//! Requires feature level 5. etcd clients share keys and revisions with the native API. Unlike in the store's own
//! operations, keys, values and ranges can have any size, and a lease is a session that uses no revision (ADR 0029).

mod lease;
mod query;
mod transact;

use minicbor::{Decode, Encode};

use crate::apply::Entry;
use crate::command::Comparison;
use crate::epoch::Epoch;
use crate::ids::{Family, Key, Millis, Revision, SessionId, Timestamp, Value};
use crate::record::{Cause, Record};
use crate::reply::{Outcome, Refusal};
use crate::store::Store;
use crate::txn::View;
use crate::watch::Selection;

pub(crate) use lease::Leases;
pub use lease::is_lease;
pub use query::{Found, Gathering, Query, Sort};
pub use transact::Room;

/// The revision that etcd reports for an empty store.
pub const FIRST: Revision = Revision(1);
/// The maximum TTL of a lease.
pub const LONGEST_TTL: Millis = Millis(9_000_000_000_000);
/// The limit on the keys and values in the response to a transaction that writes, in bytes. The response must fit into
/// one frame between nodes.
pub const ANSWER_BYTES: usize = 24 * 1024 * 1024;

/// Returns the highest target of a revision bump at time `now`. It covers every revision that a restored cluster can
/// have reached, but does not reach into the epoch of a later restore.
#[must_use]
pub fn farthest(now: Timestamp) -> Revision {
    // A restore uses the next second as its epoch. The lower bound is a second in 2001, in case the clock is wrong.
    Epoch((now.0 / 1000 + 2).clamp(1_000_000_000, Epoch::LAST.0)).start()
}

/// The etcd operation of one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Ask {
    #[n(0)]
    Transact(#[n(0)] Transaction),
    #[n(1)]
    Grant(#[n(0)] SessionId, #[n(1)] Millis),
    #[n(2)]
    Revoke(#[n(0)] SessionId),
    /// Reject reads and watches before this revision from now on.
    #[n(3)]
    Compact(#[n(0)] Revision),
    /// Raise the revision to at least this value. Raising it by more than one discards the history.
    #[n(4)]
    Leap(#[n(0)] Revision),
}

/// Runs `then` if all comparisons are true, and `otherwise` if not. All comparisons, including those of nested
/// transactions, are evaluated before anything is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transaction {
    #[n(0)]
    pub compares: Vec<Compare>,
    #[n(1)]
    pub then: Vec<Step>,
    #[n(2)]
    pub otherwise: Vec<Step>,
}

/// One key or a range of keys of [`ResourceType::KV`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Keys {
    #[n(0)]
    One(#[n(0)] Key),
    /// From the first key (inclusive) to the second (exclusive). `None` is the end of the resource type.
    #[n(1)]
    Range(#[n(0)] Key, #[n(1)] Option<Key>),
}

/// A comparison that must be true for every key in the range. If the range is empty, numeric fields count as 0 and a
/// comparison of values is false.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Compare {
    #[n(0)]
    pub keys: Keys,
    #[n(1)]
    pub is: Comparison,
    #[n(2)]
    pub than: Target,
}

/// The field to compare, and the value to compare it with.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Target {
    #[n(0)]
    Version(#[n(0)] i64),
    #[n(1)]
    Created(#[n(0)] i64),
    #[n(2)]
    Modified(#[n(0)] i64),
    #[n(3)]
    Value(#[n(0)] Value),
    #[n(4)]
    Lease(#[n(0)] i64),
}

/// One operation in a branch of an etcd transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    #[n(0)]
    Range(#[n(0)] Query),
    #[n(1)]
    Put(#[n(0)] Put),
    /// The keys to delete, and whether to return their previous records.
    #[n(2)]
    Delete(#[n(0)] Keys, #[n(1)] bool),
    #[n(3)]
    Nested(#[n(0)] Transaction),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Put {
    #[n(0)]
    pub key: Key,
    /// `None` keeps the current value. The key must then exist.
    #[n(1)]
    pub value: Option<Value>,
    #[n(2)]
    pub lease: Option<SessionId>,
    /// Keep the current lease and ignore `lease`. The key must then exist.
    #[n(3)]
    pub keeps_lease: bool,
    #[n(4)]
    pub answers_previous: bool,
}

/// The result of an etcd transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transacted {
    #[n(0)]
    pub succeeded: bool,
    /// For each operation, the revision after it and its result.
    #[n(1)]
    pub steps: Vec<(Revision, Stepped)>,
}

/// The result of one operation of an etcd transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Stepped {
    #[n(0)]
    Range(#[n(0)] Found),
    /// The previous record, if it was requested.
    #[n(1)]
    Put(#[n(0)] Option<(Key, Record)>),
    /// The number of deleted keys, and their previous records if they were requested.
    #[n(2)]
    Delete(#[n(0)] u64, #[n(1)] Vec<(Key, Record)>),
    #[n(3)]
    Nested(#[n(0)] Transacted),
}

impl Keys {
    #[must_use]
    pub fn first(&self) -> &Key {
        let (Self::One(first) | Self::Range(first, _)) = self;
        first
    }

    /// Returns the selection that watches these keys.
    #[must_use]
    pub fn selection(&self) -> Selection {
        match self {
            Self::One(key) => Selection::Key(key.clone()),
            Self::Range(start, end) => {
                let behind_all = || Key::new(Family(Family::KV.0 + 1), &[]);
                Selection::Range(start.clone(), end.clone().unwrap_or_else(behind_all))
            }
        }
    }

    /// Returns the keys of the range that exist in `view`, in order.
    pub fn of<'a, 'k: 'a>(
        &'k self,
        view: View<'a>,
    ) -> impl Iterator<Item = (&'a Key, &'a std::sync::Arc<Record>)> {
        match self {
            Self::One(key) => crate::past::Either::Now(view.get(key).map(|record| (key, record)).into_iter()),
            Self::Range(start, end) => crate::past::Either::Then(view.span(start, end.as_ref())),
        }
    }
}

impl Transaction {
    /// A transaction with a single operation and no comparisons.
    #[must_use]
    pub fn of(step: Step) -> Self {
        Self { then: vec![step], ..Self::default() }
    }

    /// See [`EtcdCommand::drains`].
    #[must_use]
    pub fn drains(&self) -> bool {
        !self.has(&|step| matches!(step, Step::Put(_)))
    }

    /// Returns whether the predicate is true for any operation in either branch, at any nesting depth.
    pub fn has(&self, is: &impl Fn(&Step) -> bool) -> bool {
        self.then.iter().chain(&self.otherwise).any(|step| match step {
            Step::Nested(nested) => nested.has(is),
            step => is(step),
        })
    }
}

impl Ask {
    /// Returns whether the command only frees resources. See [`crate::Program::drains`].
    #[must_use]
    pub fn drains(&self) -> bool {
        match self {
            Self::Transact(transaction) => transaction.drains(),
            Self::Revoke(_) | Self::Compact(_) => true,
            Self::Grant(..) | Self::Leap(_) => false,
        }
    }
}

impl Entry<'_> {
    pub(crate) fn ask(&mut self, ask: Ask) -> Result<Outcome, Refusal> {
        match ask {
            Ask::Transact(transaction) => {
                return transact::write(&mut self.txn, &transaction).map(Outcome::Etcd);
            }
            Ask::Grant(id, ttl) => lease::grant(&mut self.txn, self.who, id, ttl)?,
            Ask::Revoke(id) => {
                let session = self.txn.view().session(id).ok_or(Refusal::SessionExpired(id))?.into_owned();
                self.end(&[session], Cause::SessionClosed);
            }
            Ask::Compact(floor) => {
                let state = &mut *self.txn.state;
                if floor <= state.floor && state.floor.0 > 0 {
                    return Err(Refusal::Compacted(state.floor));
                }
                query::view_at(state, Some(floor))?;
                state.floor = floor;
            }
            Ask::Leap(to) if to > farthest(self.txn.now()) => {
                return Err(Refusal::OutOfBounds("revision".into(), farthest(self.txn.now()).0, to.0));
            }
            Ask::Leap(to) => {
                let state = &mut *self.txn.state;
                if to == state.revision.next() {
                    state.advance(Box::default());
                } else if to > state.revision {
                    state.forget_history();
                    state.jump_to(to);
                }
            }
        }
        Ok(Outcome::None)
    }
}

impl Store {
    /// Returns the revision that an etcd client has compacted to, or 0. Older history may still be stored until the
    /// store's own compaction removes it.
    #[must_use]
    pub fn floor(&self) -> Revision {
        self.state.floor
    }

    /// Returns the current state, or the state at revision `at` subject to etcd's compaction.
    ///
    /// # Errors
    /// [`Refusal::Compacted`], [`Refusal::FutureRevision`].
    pub fn etcd_view(&self, at: Option<Revision>) -> Result<View<'_>, Refusal> {
        query::view_at(&self.state, at)
    }

    /// Returns why a lease ended, if this process saw it end recently.
    #[must_use]
    pub fn end_of_lease(&self, id: SessionId) -> Option<Cause> {
        self.state.leases.end_of(id)
    }

    /// Returns the total number of lease events, and the events after the first `seen`: `true` if the lease was
    /// written, `false` if it ended. The events are `None` if some are no longer buffered. They are not in the history,
    /// and the count is local to this process.
    #[must_use]
    pub fn leases_after(&self, seen: u64) -> (u64, Option<impl Iterator<Item = (SessionId, bool)>>) {
        self.state.leases.after(seen)
    }
}
