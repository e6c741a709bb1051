//! The path of a request through replication: proposing a write, forwarding it to the leader, confirming a linearizable
//! read, and waking the tasks that wait for a change.

mod confirm_leader;
pub(crate) mod forward;
mod linger;
pub(crate) mod progress;
pub(crate) mod propose;
pub(crate) mod read_barrier;
pub mod wake;
