//! The operations of the native API, with one module per resource type.

pub(crate) mod backlog;
pub mod barrier;
pub mod counter;
pub mod election;
pub mod fence;
pub mod group;
pub mod history;
pub mod holder;
pub mod kv;
pub mod latch;
pub mod lock;
pub mod queue;
pub mod rate;
pub mod schedule;
pub mod semaphore;
pub mod service;
pub mod session;
pub mod topic;
pub mod txn;
pub mod versions;
