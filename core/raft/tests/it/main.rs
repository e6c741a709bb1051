//! All integration tests of the replication crate, in one binary.

mod archive;
mod bootstrap;
mod checkpoint;
mod faulty_disk;
mod files;
mod leader;
mod log_retention;
mod members;
mod network;
mod node;
mod read_index;
mod settings;
mod snapshot;
mod wal;
