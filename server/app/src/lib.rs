//! The protocol-independent application layer: each API operation is a function with typed arguments and results.
//!
//! Nothing here knows about HTTP, JSON or header names. A protocol crate parses the request, makes one call into this
//! crate, and serializes the result. Each protocol maps [`ApiError`] to its own error format in one place.

mod app;
mod caller;
mod fault;
mod hand_out;
mod named;
mod spelling;
mod withdrawal;

pub mod aliases;
pub mod claim;
pub mod follow;
pub mod hold;
pub mod look;
pub mod read;
pub mod refusal;
pub mod rejections;
pub mod renewals;
pub mod rest;
pub mod soon;
pub mod unsent;
pub mod write;

pub mod access;
mod backoff;
pub mod backup;
pub mod barrier;
pub mod census;
pub mod cluster;
pub mod counter;
pub mod election;
pub mod etcd;
pub mod fence;
pub mod group;
pub mod health;
pub mod kv;
pub mod latch;
pub mod lock;
pub mod member;
pub mod openings;
pub mod queue;
pub mod semaphore;
pub mod service;
pub mod session;
pub mod topic;
pub mod txn;
pub mod v2;

pub mod lines;

pub use app::{Admitted, App, Bound, draw_session};
pub use caller::Caller;
pub use fault::{Fact, Fault, Reason, WaitsFor};
pub use withdrawal::Withdrawal;
pub use write::Done;
