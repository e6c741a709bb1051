//! Replication: openraft wrapped, a write-ahead log, a checkpoint, snapshots, peers, the read barrier.
//!
//! The only crate that names openraft and redb. The server asks a [`Node`]; what the node applies is a
//! [`coracle_store::Store`]. Stations ③ (propose), ④ (log), and the thread to ⑤ (apply) and ⑥ (wake).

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
