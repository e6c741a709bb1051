//! All integration tests of the replication crate, in one binary.

mod archive;
mod checkpoint;
mod faulty;
mod files;
mod lead;
mod members;
mod network;
mod node;
mod served;
mod settings;
mod snapshot;
mod wal;
