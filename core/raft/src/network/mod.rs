//! The peer transport: one listener and framed, pipelined connections between members.
//!
//! It carries Raft's RPCs, and the proposals and read-index queries that followers forward to the leader.
//!
//! - [`PeerClient`] dials. It keeps one connection per peer and [`ConnectionClass`], so that a large append never
//!   delays a heartbeat. [`RaftClientFactory`] adapts it to openraft.
//! - [`PeerServer`] listens, and passes requests to a [`PeerService`], in order of arrival where that matters.
//! - Every connection starts with a [`Hello`] from both sides. A [`RejectReason`] goes to [`LocalNode::on_rejected`].
//!
//! Invariants: lengths are checked before anything is allocated; no task is spawned per request; every request has a
//! deadline; a request that was certainly not sent fails with an error that says so ([`CallError::effect_unknown`]).
//!
//! Forwarded requests are opaque bytes here (see `request::forward`). The node supplies the members through
//! [`PeerClient::set_member`] and [`PeerClient::add_address`]. openraft's own serialization is not used.

mod address;
mod client;
mod counters;
mod dial;
mod handshake;
mod heartbeats;
mod hello;
mod keyring;
mod link;
mod link_state;
mod messages;
mod out;
mod pipeline;
mod raft;
mod reject;
mod restored;
mod seldom;
mod server;
mod service;
mod snapshot;
pub mod stream;
pub mod tls;
mod twin;
mod welcome;
mod whereabouts;
mod wire;

pub use client::{Answer, CallError, Peers};
pub use counters::Traffic;
pub use hello::{Class, Greeting, Hello, PROTOCOL, version};
pub use out::ReplySender;
pub use raft::{Connection, Dialer};
pub use reject::Reject;
pub(crate) use restored::root;
pub use restored::{Relation, Restored};
pub use seldom::Seldom;
pub use server::{Limits, Server};
pub use service::{BoxFuture, Local, RaftService, Service, Unavailable};
pub use snapshot::{Incoming, Outgoing};
