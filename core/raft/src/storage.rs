//! Durable storage of a node: the write-ahead log, checkpoints, snapshots, the history archive, and the identity and
//! key files.

pub mod archive;
pub mod checkpoint;
pub(crate) mod data_dir;
pub mod identity;
pub mod member_key;
pub(crate) mod rejection;
pub mod snapshot;
pub(crate) mod state_storage;
pub mod wal;

pub use data_dir::{REJECTED, REJOIN, REMOVED, REPLACED, is_node_file, write_atomically};
