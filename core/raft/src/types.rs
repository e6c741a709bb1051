//! The types with which openraft is configured: the cluster member, the log payload and the responder.
//!
//! The rest of the crate uses these aliases, so that an openraft upgrade mainly affects this file. openraft's own
//! serialization is never used on disk or between peers: see `codec`.

use std::fmt;

use bytes::Bytes;
use coracle_store::{Reply, Timestamp};
use minicbor::bytes::ByteArray;
use openraft::raft::ClientWriteResult;
use openraft::{OptionalSend, RaftTypeConfig};

use crate::runtime;

/// The ID of a node. Initial members have 1 to 100. A later member has 100 plus the log index of the entry that
/// admitted it. IDs are never reused, even after removal.
pub type NodeId = u64;

/// Node IDs up to this belong to initial members. A later member's ID is this plus the log index that admitted it.
pub const MAX_INITIAL_MEMBERS: NodeId = 100;

/// The name, addresses and key of a cluster member. Stored in the membership entries of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default, minicbor::Encode, minicbor::Decode)]
pub struct Member {
    /// Name chosen by the operator; unique in the cluster.
    #[n(0)]
    pub name: String,
    /// `host:port` that peers dial.
    #[n(1)]
    pub peer: String,
    /// Base URL that clients use, such as `http://127.0.0.1:7070`.
    #[n(2)]
    pub client: String,
    /// The public key with which the member proves its identity, once it has announced one.
    #[n(3)]
    pub key: Option<PublicKey>,
    /// When the member announced these addresses. The later of two announcements wins.
    #[n(4)]
    pub since: Option<Timestamp>,
    /// Set on a reserved member that must not request promotion when it joins.
    #[n(5)]
    pub joins_as_learner: Option<bool>,
}

impl Member {
    /// Creates a member from its configured name and addresses, without a key.
    #[must_use]
    pub fn new(name: impl Into<String>, peer: impl Into<String>, client: impl Into<String>) -> Self {
        Self { name: name.into(), peer: peer.into(), client: client.into(), ..Self::default() }
    }

    /// Creates a member that is known only by its address, as etcd's tools add it. The address serves as its name until
    /// a node joins in its place.
    #[must_use]
    pub fn reserved(peer: &str, joins_as_learner: bool) -> Self {
        Self { joins_as_learner: joins_as_learner.then_some(true), ..Self::new(peer, peer, "") }
    }

    #[must_use]
    pub fn is_reserved(&self) -> bool {
        self.name == self.peer
    }
}

/// What a client write puts into the log: an encoded [`coracle_store::Command`] and the time the leader
/// stamped it with. The bytes are opaque to consensus, and are shared, never copied, with the log and the peers.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload {
    /// The log time at which the leader proposed the entry.
    pub time: Timestamp,
    /// The encoded command.
    pub command: Bytes,
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload(time={} bytes={})", self.time.0, self.command.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The Raft configuration of Coracle.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftTypes;

impl RaftTypeConfig for RaftTypes {
    type D = Payload;
    type R = Reply;
    type NodeId = NodeId;
    type Node = Member;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<NodeId, Member>;
    type Payload = EntryPayload;
    type Entry =
        openraft::impls::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = runtime::RaftRuntime;
    type Responder<T>
        = WriteResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::AnyError;
}

/// A callback that receives the result of a write. It lets a forwarded write put its response directly into the
/// write buffer of the peer's connection, without a task or a channel.
pub struct WriteResponder<T>(Box<dyn FnOnce(T) + Send>);

impl<T> WriteResponder<T> {
    /// Wraps `f`, which runs on the task that applies the log, so it must be short and must not block.
    pub fn new(f: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(f))
    }
}

impl<T: Send + 'static> openraft::raft::responder::Responder<RaftTypes, T> for WriteResponder<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

pub type LogId = openraft::type_config::alias::LogIdOf<RaftTypes>;
pub type Entry = openraft::type_config::alias::EntryOf<RaftTypes>;
pub type EntryPayload = openraft::EntryPayload<Payload, Membership>;
pub type Vote = openraft::type_config::alias::VoteOf<RaftTypes>;
pub type LeaderId = openraft::type_config::alias::LeaderIdOf<RaftTypes>;
pub type CommittedLeaderId = openraft::type_config::alias::CommittedLeaderIdOf<RaftTypes>;
pub type Membership = openraft::Membership<NodeId, Member>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<RaftTypes>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<RaftTypes>;
/// What a write responder receives.
pub type WriteResult = ClientWriteResult<RaftTypes>;

/// An Ed25519 public key.
pub type PublicKey = ByteArray<32>;

/// Identifies a data directory by the first bytes of its public key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Fingerprint(#[n(0)] pub u64);

impl From<&PublicKey> for Fingerprint {
    fn from(key: &PublicKey) -> Self {
        Self(key[..8].iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }
}
