//! The path of a request through replication: proposing a write, forwarding it to the leader, confirming a linearizable
//! read, and waking the tasks that wait for a change.

mod confirm_leader;
mod linger;
pub(crate) mod propose;
