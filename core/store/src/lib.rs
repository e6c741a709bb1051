//! This crate is Coracle's replicated state machine: versioned keys, sessions, transactions, history and idempotency.
//!
//! It is deterministic. It uses no clock, IO, threads, randomness or iteration in hash order. Time, IDs and anything
//! else that could differ between nodes arrive as data in the log entry. Nodes that apply the same entries have exactly
//! the same state, which [`Store::hash`] verifies.
//!
//! [`Store::apply`] applies a [`Command`] and returns a [`Reply`]. A [`View`] reads the state, and recipes plug in
//! through [`Program`].

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod access;
mod apply;
pub mod checkpoint;
mod chunk;
pub mod claim;
pub mod command;
mod cost;
pub mod epoch;
pub mod etcd;
pub mod excerpt;
mod expiry;
pub mod flaw;
pub mod gap;
mod hash;
mod head;
mod history;
mod idempotency;
pub mod ids;
pub mod level;
pub mod limits;
pub mod lineage;
mod liveness;
mod load;
mod mvcc;
mod operations;
mod past;
pub mod program;
mod range;
mod ranges;
pub mod record;
pub mod reply;
mod restore;
pub mod session;
pub mod steps;
pub mod store;
mod stored;
mod tombstones;
mod trace;
pub mod txn;
pub mod watch;

pub use checkpoint::{Delta, Row, RowCursor, RowSource, Table};
pub use claim::{Asker, ClaimId, Claiming, Stake, Step};
pub use command::{Action, Attach, Command, Condition, Idempotency, Operation, Principal, Settings};
pub use epoch::Epoch;
pub use excerpt::Excerpt;
pub use flaw::Flaw;
pub use ids::{Family, Incarnation, Key, Millis, Revision, SessionId, Timestamp, Value};
pub use level::Level;
pub use lineage::Predecessor;
pub use load::{LoadError, Loader, Verifier};
pub use program::Program;
pub use record::{Cause, Change, ContentType, Event, Record};
pub use reply::{Outcome, Refusal, Reply};
pub use restore::Ended;
pub use session::Session;
pub use store::{HistoryError, HistorySize, Order, Page, Range, Store};
pub use trace::Trace;
pub use txn::{Txn, View};
pub use watch::{Selection, WatcherId, Watchers};
