//! Tests that kill, pause and partition nodes.

mod crash;
mod deposed_leader;
mod failover;
mod mixed;
mod no_quorum;
mod pause;
