//! The peer transport: one listener and framed, pipelined connections between members.
//!
//! It carries Raft's RPCs, and the proposals and read-index queries that followers forward to the leader.
//!
//! - [`PeerClient`] dials. It keeps one connection per peer and [`ConnectionClass`], so that a large append never
//!   delays a heartbeat. [`RaftClientFactory`] adapts it to openraft.
//! - [`PeerServer`] listens, and passes requests to a [`PeerService`], in order of arrival where that matters.
//! - Every connection starts with a [`Hello`] from both sides. A [`RejectReason`] goes to [`LocalNode::on_rejected`].
//!   The exceptions are the single request of a node that [joins](join), and an [`inquiry`].
//!
//! Invariants: lengths are checked before anything is allocated; no task is spawned per request; every request has a
//! deadline; a request that was certainly not sent fails with an error that says so ([`CallError::effect_unknown`]).
//!
//! Forwarded requests are opaque bytes here (see `messages`). The node supplies the members through
//! [`PeerClient::set_member`] and [`PeerClient::add_address`]. openraft's own serialization is not used.

mod address;
mod client;
mod counters;
mod dial;
mod handshake;
pub mod inquiry;
pub mod join;
mod link;
mod link_state;
mod log_throttle;
mod peer_addresses;
mod presence;
mod raft;
mod server;
mod service;
pub mod stream;
pub mod tls;
mod wire;
mod write_buffer;

pub(crate) use address::PeerAddress;
pub use client::{CallError, PeerClient, ResponseFuture};
pub use counters::PeerTraffic;
pub use handshake::hello::{ConnectionClass, Hello, LocalInfo, PROTOCOL, version};
pub use handshake::reject::RejectReason;
pub use handshake::restored::{ClusterRelation, LineageRoot, RestoredCluster};
pub use log_throttle::KeyedLogThrottle;
pub use raft::messages::AppendResponse;
pub use raft::snapshot::{SnapshotSink, SnapshotSource};
pub use raft::{RaftClient, RaftClientFactory};
pub use server::{PeerServer, PeerServerLimits};
pub use service::{BoxFuture, LocalNode, PeerService, RaftService, RaftUnavailable};
pub use write_buffer::ReplySender;
