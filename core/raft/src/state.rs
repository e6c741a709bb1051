//! The in-memory state of a running node, which the request path and the background tasks share. It starts no task:
//! `node` does.

pub(crate) mod addresses;
pub(crate) mod availability;
pub(crate) mod committed_log;
pub(crate) mod foreign_cluster;
pub(crate) mod history_budget;
pub(crate) mod history_source;
pub(crate) mod host;
pub(crate) mod inner;
pub(crate) mod log_clock;
pub(crate) mod peer_tracker;
pub(crate) mod pending_writes;
pub(crate) mod progress;
pub(crate) mod queues;
pub(crate) mod raft_state;
pub(crate) mod read_barrier;
pub(crate) mod session_deadlines;
pub(crate) mod shared;
pub(crate) mod state_machine;
pub(crate) mod succession;
pub(crate) mod wake;
