//! Raft replication for Coracle, built on openraft: the write-ahead log, checkpoints, snapshots, the peer transport,
//! membership and linearizable reads.
//!
//! The server uses this crate through a [`Node`], which applies committed entries to a [`coracle_store::Store`]. No
//! other crate depends on openraft or redb.

pub mod backup;
mod bootstrap;
pub mod codec;
mod errors;
pub mod leader;
mod maintenance;
mod membership;
pub(crate) mod messages;
pub mod node;
mod request;
pub mod restore;
pub mod runtime;
mod state;
pub mod storage;
pub mod telemetry;
mod timing;
pub mod transport;
pub mod types;

pub use bootstrap::data_dir::discard_unused_bootstrap;
pub use node::{
    MemberError, Node, NodeStatus, Options, RenewError, StartError, StartMode, Unavailable, Watch,
};
pub use timing::Timing;
