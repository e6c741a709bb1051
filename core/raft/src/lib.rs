//! Raft replication for Coracle, built on openraft: the write-ahead log, checkpoints, snapshots, the peer transport,
//! membership and linearizable reads.
//!
//! The server uses this crate through a [`Node`], which applies committed entries to a [`coracle_store::Store`]. No
//! other crate depends on openraft or redb.
//!
//! Modules import from their own layer or an earlier one:
//!
//! 1. `runtime`, `types`, `codec` and `timing`;
//! 2. `storage` and `transport`;
//! 3. `options`, `errors`, `status`, `telemetry` and `messages`;
//! 4. `state`, which the parts of a running node share;
//! 5. `request`, `availability`, `leader`, `maintenance`, `bootstrap`, `membership` and `restore`, which act on that state;
//! 6. `node`, which starts them, and `backup`.

mod availability;
pub mod backup;
mod bootstrap;
pub mod codec;
mod errors;
#[cfg(test)]
mod fixture;
mod leader;
mod maintenance;
mod membership;
mod messages;
pub mod node;
mod options;
mod request;
pub mod restore;
pub mod runtime;
mod state;
mod status;
pub mod storage;
pub mod telemetry;
mod timing;
pub mod transport;
pub mod types;

pub use bootstrap::data_dir::discard_unused_bootstrap;
pub use bootstrap::empty_node::EmptyNode;
pub use node::{
    MemberError, Node, NodeStatus, Options, Outage, RenewError, StartError, StartMode, Unavailable, Watch,
};
pub use timing::Timing;
