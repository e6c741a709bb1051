//! Durable storage of a node: the write-ahead log, checkpoints, snapshots, the identity and key files, and the file
//! system abstraction that they all use.

pub mod checkpoint;
pub mod identity;
pub mod member_key;
pub mod snapshot;
pub(crate) mod state_storage;
pub mod wal;
