//! Raft replication for Coracle, built on openraft: the write-ahead log, checkpoints, snapshots, the peer transport,
//! membership and linearizable reads.
//!
//! The server uses this crate through a [`Node`], which applies committed entries to a [`coracle_store::Store`]. No
//! other crate depends on openraft or redb.

pub mod backup;
pub mod checkpoint;
mod clock;
pub mod codec;
mod confirm;
mod contact;
mod disk;
mod figures;
pub mod files;
mod forward;
mod founding;
mod gather;
mod heartbeat;
pub mod identity;
mod inner;
pub mod key;
pub mod leader;
mod looks;
mod machine;
mod members;
pub mod network;
pub mod node;
mod opening;
mod peers;
mod progress;
mod propose;
mod read_barrier;
pub mod refound;
mod returns;
mod round_trip;
mod shared;
pub mod snapshot;
mod strangers;
mod succession;
mod timing;
mod took;
pub mod traced;
pub mod types;
mod upkeep;
pub mod wake;
pub mod wal;
pub mod world;

pub use node::{Circumstance, MemberError, Node, Options, RenewError, Start, StartError, Status, Watch};
pub use opening::discard_unused_bootstrap;
pub use timing::Timing;
