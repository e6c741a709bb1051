//! Applies etcd's commands with etcd's semantics: nested transactions over ranges, leases and compaction.
//!
//! Requires feature level 5. etcd clients share keys and revisions with the native API. Unlike in the store's own
//! operations, keys, values and ranges can have any size, and a lease is a session that uses no revision
//! (`docs/internals/design/etcd-and-dns.md`).

mod lease;
mod query;
mod scan_limit;
mod transact;

use minicbor::{Decode, Encode};

use crate::command::Comparison;
use crate::command::reply::{Outcome, Rejection};
use crate::entry_context::EntryContext;
use crate::ids::{Key, Millis, ResourceType, Revision, SessionId, Timestamp, Value};
use crate::mvcc::record::{Cause, Record};
use crate::restore::epoch::Epoch;
use crate::store::Store;
use crate::view::View;
use crate::watch::Selection;

pub(crate) use lease::LeaseEvents;
pub use query::{RangeCollector, RangeQuery, RangeResult, SortField};
pub use transact::ResponseBudget;

/// The revision that etcd reports for an empty store.
pub const FIRST_REVISION: Revision = Revision(1);
/// The maximum TTL of a lease.
pub const MAX_LEASE_TTL: Millis = Millis(9_000_000_000_000);
/// The limit on the keys and values in the response to a transaction that writes, in bytes. The response must fit into
/// one frame between nodes.
pub const TXN_RESPONSE_BYTES: usize = 24 * 1024 * 1024;

/// Returns the highest target of a revision bump at time `now`. It covers every revision that a restored cluster can
/// have reached, but does not reach into the long numbers of a later restore.
#[must_use]
pub fn max_bump_revision(now: Timestamp) -> Revision {
    // A restore uses the next second as its epoch. The lower bound is a second in 2001, in case the clock is wrong.
    Epoch((now.0 / 1000 + 2).clamp(1_000_000_000, Epoch::LAST.0)).long_start()
}

/// The etcd operation of one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EtcdCommand {
    #[n(0)]
    Transact(#[n(0)] EtcdTxn),
    #[n(1)]
    Grant(#[n(0)] SessionId, #[n(1)] Millis),
    #[n(2)]
    Revoke(#[n(0)] SessionId),
    /// Reject reads and watches before this revision from now on.
    #[n(3)]
    Compact(#[n(0)] Revision),
    /// Raise the revision to at least this value. Raising it by more than one discards the history.
    #[n(4)]
    BumpRevision(#[n(0)] Revision),
}

/// Runs `then` if all comparisons are true, and `otherwise` if not. All comparisons, including those of nested
/// transactions, are evaluated before anything is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct EtcdTxn {
    #[n(0)]
    pub compares: Vec<EtcdCompare>,
    #[n(1)]
    pub then: Vec<EtcdOp>,
    #[n(2)]
    pub otherwise: Vec<EtcdOp>,
}

/// One key or a range of keys of [`ResourceType::KV`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EtcdKeyRange {
    #[n(0)]
    One(#[n(0)] Key),
    /// From the first key (inclusive) to the second (exclusive). `None` is the end of the resource type.
    #[n(1)]
    Range(#[n(0)] Key, #[n(1)] Option<Key>),
}

/// A comparison that must be true for every key in the range. If the range is empty, numeric fields count as 0 and a
/// comparison of values is false.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EtcdCompare {
    #[n(0)]
    pub keys: EtcdKeyRange,
    #[n(1)]
    pub comparison: Comparison,
    #[n(2)]
    pub target: EtcdCompareTarget,
}

/// The field to compare, and the value to compare it with.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EtcdCompareTarget {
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
pub enum EtcdOp {
    #[n(0)]
    Range(#[n(0)] RangeQuery),
    #[n(1)]
    Put(#[n(0)] EtcdPut),
    /// Deletes the keys. With `returns_previous`, the result has their previous records.
    #[n(2)]
    Delete {
        #[n(0)]
        keys: EtcdKeyRange,
        #[n(1)]
        returns_previous: bool,
    },
    #[n(3)]
    Nested(#[n(0)] EtcdTxn),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EtcdPut {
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
    pub return_previous: bool,
}

/// The result of an etcd transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct EtcdTxnResult {
    #[n(0)]
    pub succeeded: bool,
    /// For each operation, the revision after it and its result.
    #[n(1)]
    pub results: Vec<(Revision, EtcdOpResult)>,
}

/// The result of one operation of an etcd transaction.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EtcdOpResult {
    #[n(0)]
    Range(#[n(0)] RangeResult),
    /// The previous record, if it was requested.
    #[n(1)]
    Put(#[n(0)] Option<(Key, Record)>),
    /// The number of deleted keys, and their previous records if they were requested.
    #[n(2)]
    Delete(#[n(0)] u64, #[n(1)] Vec<(Key, Record)>),
    #[n(3)]
    Nested(#[n(0)] EtcdTxnResult),
}

impl EtcdKeyRange {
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
                let behind_all = || Key::new(ResourceType(ResourceType::KV.0 + 1), &[]);
                Selection::Range { start: start.clone(), end: end.clone().unwrap_or_else(behind_all) }
            }
        }
    }

    /// Returns the keys of the range that exist in `view`, in order.
    pub fn records<'a, 'k: 'a>(
        &'k self,
        view: View<'a>,
    ) -> impl Iterator<Item = (&'a Key, &'a std::sync::Arc<Record>)> {
        match self {
            Self::One(key) => {
                crate::mvcc::past::Either::Current(view.get(key).map(|record| (key, record)).into_iter())
            }
            Self::Range(start, end) => crate::mvcc::past::Either::Past(view.span(start, end.as_ref())),
        }
    }
}

impl EtcdTxn {
    /// A transaction with a single operation and no comparisons.
    #[must_use]
    pub fn single(step: EtcdOp) -> Self {
        Self { then: vec![step], ..Self::default() }
    }

    /// See [`EtcdCommand::drains`].
    #[must_use]
    pub fn drains(&self) -> bool {
        !self.any_op(&|step| matches!(step, EtcdOp::Put(_)))
    }

    /// Returns whether the predicate is true for any operation in either branch, at any nesting depth.
    pub fn any_op(&self, is: &impl Fn(&EtcdOp) -> bool) -> bool {
        self.then.iter().chain(&self.otherwise).any(|step| match step {
            EtcdOp::Nested(nested) => nested.any_op(is),
            step => is(step),
        })
    }
}

impl EtcdCommand {
    /// Returns whether the command only frees resources. See [`crate::Program::drains`].
    #[must_use]
    pub fn drains(&self) -> bool {
        match self {
            Self::Transact(transaction) => transaction.drains(),
            Self::Revoke(_) | Self::Compact(_) => true,
            Self::Grant(..) | Self::BumpRevision(_) => false,
        }
    }
}

impl EntryContext<'_> {
    pub(crate) fn apply_etcd(&mut self, command: EtcdCommand) -> Result<Outcome, Rejection> {
        match command {
            EtcdCommand::Transact(transaction) => {
                return transact::write(&mut self.txn, &transaction).map(Outcome::Etcd);
            }
            EtcdCommand::Grant(id, ttl) => lease::grant(&mut self.txn, self.principal, id, ttl)?,
            EtcdCommand::Revoke(id) => {
                let session = self.txn.view().session(id).ok_or(Rejection::SessionExpired(id))?.into_owned();
                self.end_sessions(&[session], Cause::SessionClosed);
            }
            EtcdCommand::Compact(floor) => {
                let state = &mut *self.txn.state;
                if floor <= state.etcd_compact_revision && state.etcd_compact_revision.0 > 0 {
                    return Err(Rejection::Compacted(state.etcd_compact_revision));
                }
                query::check_revision(state, floor)?;

                state.etcd_compact_revision = floor;
                if state.level.compacts_stored_replies() {
                    state.compacted_by_client = state.compacted_by_client.max(Some(floor));
                }
            }
            EtcdCommand::BumpRevision(to) if to > max_bump_revision(self.txn.view().calendar_time()) => {
                return Err(Rejection::OutOfBounds {
                    what: "revision".into(),
                    limit: max_bump_revision(self.txn.view().calendar_time()).0,
                    actual: to.0,
                });
            }
            EtcdCommand::BumpRevision(to) => {
                let state = &mut *self.txn.state;
                if to == state.revision.next() {
                    state.push_revision(Box::default(), None);
                } else if to > state.revision {
                    state.clear_history();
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
    pub fn etcd_compact_revision(&self) -> Revision {
        self.state.etcd_compact_revision
    }

    /// Checks that etcd clients can read revision `at`, from memory or from the archive.
    ///
    /// # Errors
    /// [`Rejection::Compacted`], [`Rejection::FutureRevision`].
    pub fn check_etcd_revision(&self, at: Revision) -> Result<(), Rejection> {
        query::check_revision(&self.state, at)
    }

    /// Returns why a lease ended, if this process saw it end recently.
    #[must_use]
    pub fn lease_end_cause(&self, id: SessionId) -> Option<Cause> {
        self.state.leases.end_cause(id)
    }

    /// Returns the total number of lease events, and the events after the first `seen`: `true` if the lease was
    /// written, `false` if it ended. The events are `None` if some are no longer buffered. They are not in the history,
    /// and the count is local to this process.
    #[must_use]
    pub fn lease_events_after(&self, seen: u64) -> (u64, Option<impl Iterator<Item = (SessionId, bool)>>) {
        self.state.leases.after(seen)
    }
}
