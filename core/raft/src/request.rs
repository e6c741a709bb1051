//! The path of a request through replication: proposing a write, forwarding it to the leader, and confirming a
//! linearizable read. `state::wake` wakes the tasks that wait for a change.

mod admission;
pub mod confirm_leader;
mod linger;
pub(crate) mod propose;
mod stopwatch;
