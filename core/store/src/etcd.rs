//! What etcd's programs ask of the keys, by etcd's rules: transactions that nest and work on ranges, leases, compaction.
//!
//! The keys and their revisions are those of everybody else. What differs from the store's own operations: a key, a value
//! and a range may be of any size, and a lease is a session that takes no revision (ADR 0029). From level 5 on.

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

/// The revision of a store in which etcd has written nothing.
pub const FIRST: Revision = Revision(1);
/// Longest life of a lease.
pub const LONGEST_TTL: Millis = Millis(9_000_000_000_000);
/// Bytes of the keys and values in the answer of a transaction that writes: it travels between nodes in one frame.
pub const ANSWER_BYTES: usize = 24 * 1024 * 1024;

/// As far as a leap goes at a time: to all that a restored cluster can have reached, and not into the epoch of a later restore.
#[must_use]
pub fn farthest(now: Timestamp) -> Revision {
    // A restore takes the next second. That of 2001 is the least, whatever a clock says.
    Epoch((now.0 / 1000 + 2).clamp(1_000_000_000, Epoch::LAST.0)).start()
}

/// What one entry does.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Ask {
    #[n(0)]
    Transact(#[n(0)] Transaction),
    #[n(1)]
    Grant(#[n(0)] SessionId, #[n(1)] Millis),
    #[n(2)]
    Revoke(#[n(0)] SessionId),
    /// Nothing before this revision is read or watched any more.
    #[n(3)]
    Compact(#[n(0)] Revision),
    /// The revision is at least this. More than one step is the end of the history.
    #[n(4)]
    Leap(#[n(0)] Revision),
}

/// If all comparisons hold, `then`, else `otherwise`. Those of nested ones, too, are judged before anything is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transaction {
    #[n(0)]
    pub compares: Vec<Compare>,
    #[n(1)]
    pub then: Vec<Step>,
    #[n(2)]
    pub otherwise: Vec<Step>,
}

/// Keys of the KV family.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Keys {
    #[n(0)]
    One(#[n(0)] Key),
    /// From one on, before another; `None` is the end of the family.
    #[n(1)]
    Range(#[n(0)] Key, #[n(1)] Option<Key>),
}

/// Holds if it does of each of the keys. Of none, numbers are 0, and no value compares.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Compare {
    #[n(0)]
    pub keys: Keys,
    #[n(1)]
    pub is: Comparison,
    #[n(2)]
    pub than: Target,
}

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

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    #[n(0)]
    Range(#[n(0)] Query),
    #[n(1)]
    Put(#[n(0)] Put),
    /// And whether to answer what they were.
    #[n(2)]
    Delete(#[n(0)] Keys, #[n(1)] bool),
    #[n(3)]
    Nested(#[n(0)] Transaction),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Put {
    #[n(0)]
    pub key: Key,
    /// `None`: the one that it has. Then the key must be there.
    #[n(1)]
    pub value: Option<Value>,
    #[n(2)]
    pub lease: Option<SessionId>,
    /// The one that it has instead. Then the key must be there.
    #[n(3)]
    pub keeps_lease: bool,
    #[n(4)]
    pub answers_previous: bool,
}

/// What a transaction has come to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Transacted {
    #[n(0)]
    pub succeeded: bool,
    /// For each step the revision behind it, and what it found.
    #[n(1)]
    pub steps: Vec<(Revision, Stepped)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Stepped {
    #[n(0)]
    Range(#[n(0)] Found),
    /// What it was, if that was asked for.
    #[n(1)]
    Put(#[n(0)] Option<(Key, Record)>),
    /// How many; and what they were, if that was asked for.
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

    /// What to watch for them.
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

    /// Those that are there, in order.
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
    /// One that does a single step.
    #[must_use]
    pub fn of(step: Step) -> Self {
        Self { then: vec![step], ..Self::default() }
    }

    /// As [`Ask::drains`].
    #[must_use]
    pub fn drains(&self) -> bool {
        !self.has(&|step| matches!(step, Step::Put(_)))
    }

    /// Whether a step of either branch, however deep, is so.
    pub fn has(&self, is: &impl Fn(&Step) -> bool) -> bool {
        self.then.iter().chain(&self.otherwise).any(|step| match step {
            Step::Nested(nested) => nested.has(is),
            step => is(step),
        })
    }
}

impl Ask {
    /// Whether it only gives something back: see [`crate::Program::drains`].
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
    /// What a client of etcd has compacted to; 0 if none has. The history before it only waits to be forgotten.
    #[must_use]
    pub fn floor(&self) -> Revision {
        self.state.floor
    }

    /// The state as it is, or as it was for etcd.
    ///
    /// # Errors
    /// [`Refusal::Compacted`], [`Refusal::FutureRevision`].
    pub fn etcd_view(&self, at: Option<Revision>) -> Result<View<'_>, Refusal> {
        query::view_at(&self.state, at)
    }

    /// Why a lease has ended, if this process has seen that not long ago.
    #[must_use]
    pub fn end_of_lease(&self, id: SessionId) -> Option<Cause> {
        self.state.leases.end_of(id)
    }

    /// Leases that began (true) or ended after so many had, which no history tells; `None` if they are too many to be
    /// known. The number is of this process alone.
    #[must_use]
    pub fn leases_after(&self, seen: u64) -> (u64, Option<impl Iterator<Item = (SessionId, bool)>>) {
        self.state.leases.after(seen)
    }
}
