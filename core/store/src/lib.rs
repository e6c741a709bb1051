//! This crate is Coracle's replicated state machine: versioned keys, sessions, transactions, history and idempotency.
//!
//! It is deterministic. It uses no clock, IO, threads, randomness or iteration in hash order. Time, IDs and anything
//! else that could differ between nodes arrive as data in the log entry. Nodes that apply the same entries have exactly
//! the same state, which [`Store::hash`] verifies.
//!
//! [`Store::apply`] applies a [`Command`] and returns a [`Reply`]. A [`View`] reads the state, and recipes plug in
//! through [`Program`].

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod accounts;
mod apply;
pub mod auth;
mod calendar;
pub mod cbor;
pub mod checkpoint;
pub mod command;
mod deadline;
mod derived_timers;
mod entry_context;
pub mod etcd;
pub mod feature_level;
mod idempotency;
pub mod ids;
pub mod invariants;
pub mod limits;
mod mvcc;
pub mod program;
mod quota;
mod restore;
pub mod session;
pub mod store;
pub mod testing;
mod trace;
pub mod txn;
mod validation;
pub mod versions;
mod view;
pub mod watch;

pub use accounts::AccountOf;
pub use calendar::Calendar;
pub use checkpoint::load::{LoadError, Loader, RowVerifier};
pub use checkpoint::{Delta, Row, RowCursor, RowSource, Table};
pub use command::reply::{Outcome, Rejection, Reply};
pub use command::{Action, Attach, Command, Condition, IdempotencyKey, Operation, Principal, Settings};
pub use deadline::Deadline;
pub use derived_timers::DeriveTimer;
pub use feature_level::FeatureLevel;
pub use ids::{Incarnation, Key, Millis, ResourceType, Revision, SessionId, Timestamp, Value};
pub use mvcc::annotations::{Annotations, Explanation};
pub use mvcc::excerpt::Excerpt;
pub use mvcc::history::HistorySize;
pub use mvcc::history::backward::HistorySlice;
pub use mvcc::record::{Cause, Change, ContentType, Event, KeyLifetime, Record};
pub use mvcc::window;
pub use program::{HasMessages, KeyGroup, Program};
pub use quota::Purpose;
pub use restore::EndedSessions;
pub use restore::epoch::Epoch;
pub use restore::lineage::Predecessor;
pub use session::Session;
pub use session::claim::{ClaimCommand, ClaimId, ClaimStep, ClaimedResource, Requester};
pub use session::countdown::{Countdown, ListedSession};
pub use store::{HistoryError, Order, RangePage, RangeRead, Store};
pub use testing::injected_bug::InjectedBug;
pub use trace::Trace;
pub use txn::{HistoryMark, Txn};
pub use view::View;
pub use watch::{KeyPattern, Selection, WatcherId, Watchers};
