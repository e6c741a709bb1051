//! ② What a call does, whatever protocol it comes by: typed questions in, typed answers out.
//!
//! Nothing here knows HTTP, JSON or the name of a header. A protocol reads what was asked, makes one call here, and says
//! the answer in its own words; each [`Fault`] it maps once.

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
