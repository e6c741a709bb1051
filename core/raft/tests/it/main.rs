//! All integration tests of the replication crate, in one binary.

mod archive;
mod checkpoint;
#[path = "../../../../tests/src/clock.rs"]
mod clock;
mod faulty;
mod files;
mod lead;
mod members;
mod network;
mod node;
#[path = "../../../../tests/src/ports.rs"]
mod ports;
mod served;
mod settings;
mod snapshot;
mod wal;
