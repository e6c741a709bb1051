//! All integration tests of the replication crate, in one binary.

mod archive;
mod bootstrap;
mod checkpoint;
#[path = "../../../../tests/src/clock.rs"]
mod clock;
mod faulty_disk;
mod files;
mod leader;
mod log_retention;
mod members;
mod network;
mod node;
#[path = "../../../../tests/src/ports.rs"]
mod ports;
mod read_index;
mod settings;
mod snapshot;
mod wal;
