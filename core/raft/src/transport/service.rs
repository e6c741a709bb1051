//! The traits through which the transport calls the node.

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};

use super::handshake::hello::{Hello, LocalInfo};
use super::handshake::reject::RejectReason;
use super::handshake::restored::RestoredCluster;
use super::inquiry::DirectoryReport;
use super::join::JoinResponse;
use super::raft::messages::AppendResponse;
use super::raft::snapshot::SnapshotSink;
use super::write_buffer::ReplySender;
use crate::timing::Timing;
use crate::types::{Member, NodeId, RaftTypes, SnapshotMeta, Vote};

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The node's part in the handshake, on both incoming and outgoing connections. It works without a running Raft
/// instance.
pub trait LocalNode: Send + Sync + 'static {
    /// Returns the current values for a hello. Called for each connection, so it must be cheap.
    fn local_info(&self) -> LocalInfo;

    /// The node's Raft timing, which extends the transport's timeouts.
    fn timing(&self) -> Timing {
        Timing::DEFAULT
    }

    /// Returns the value of `--initial-cluster`. It is sent to nodes of other clusters, so that their logs show what
    /// differs.
    fn initial_cluster(&self) -> String;

    /// Called when a node of another cluster dials this address and expects one of its own members. That member is
    /// unknown if the node has another peer secret.
    fn on_foreign_dial(&self, expected: Option<NodeId>, from: IpAddr);

    /// Returns the description to send to a node of another cluster, if this cluster was restored or recovered.
    fn restored(&self, _peer: &Hello) -> Option<RestoredCluster> {
        None
    }

    /// Checks whether a peer has been removed, or has less data than it once acknowledged. The cluster, the recipient
    /// and the protocol version are already checked. A hello may be older than the peer's latest acknowledgment, so the
    /// transport treats [`RejectReason::RolledBack`] as final only if a fresh hello still has a `last_log` below
    /// `seen`.
    ///
    /// [`RejectReason::Removed`] must be based on the *committed* membership, because a node that stops for a removal
    /// that is then rolled back may be missing from the quorum. This is checked again when the peer requests a vote.
    ///
    /// # Errors
    /// The reason is sent to the peer and the connection closed.
    fn validate_peer(&self, peer: &Hello) -> Result<(), RejectReason>;

    /// Called when the node at a member's address has rejected this node, and no other address of that member worked.
    /// [`RejectReason::Removed`], [`RejectReason::RolledBack`] and [`RejectReason::DuplicateProcess`] mean that this
    /// node must stop. [`RejectReason::ForeignCluster`] alone does not, because a node of another cluster may have
    /// taken over the member's address. The transport itself only keeps retrying slowly.
    fn on_rejected(&self, by: NodeId, reject: &RejectReason);
}

/// The node cannot handle a Raft RPC, for example because it is stopping or has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RaftUnavailable(pub String);

/// Raft's RPCs as the server calls them. A thin wrapper of `openraft::Raft`, whose futures enqueue when first polled.
pub trait RaftService: Send + Sync + 'static {
    /// The snapshot type that the state machine installs.
    type Snapshot: Send + 'static;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> BoxFuture<Result<AppendResponse, RaftUnavailable>>;
    /// `is_transfer` is set if the leader of the term before the candidate's has asked for this election.
    fn vote(
        &self,
        request: VoteRequest<RaftTypes>,
        is_transfer: bool,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>>;
    fn pre_vote(
        &self,
        request: VoteRequest<RaftTypes>,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<RaftTypes>,
    ) -> BoxFuture<Result<TransferLeaderResponse<RaftTypes>, RaftUnavailable>>;
    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Self::Snapshot,
    ) -> BoxFuture<Result<SnapshotResponse<RaftTypes>, RaftUnavailable>>;
}

/// Handles the requests of peers. Implemented by the node.
pub trait PeerService: Send + Sync + 'static {
    type Raft: RaftService;
    type Incoming: SnapshotSink<Snapshot = <Self::Raft as RaftService>::Snapshot>;

    fn raft(&self) -> &Self::Raft;

    /// Starts receiving a snapshot of `bytes` bytes. Called on a thread that may block.
    ///
    /// # Errors
    /// The transfer is refused and retried later.
    fn incoming(&self, meta: &SnapshotMeta, bytes: u64) -> std::io::Result<Self::Incoming>;

    /// Handles a request that another node has forwarded, which is opaque to the transport. Called on the connection's
    /// task in order of arrival, so it must not block. `reply` may be used from any thread, at any time.
    fn forward(&self, from: NodeId, request: Bytes, reply: ReplySender);

    /// The response to an inquiry, if there is one.
    fn directory(&self) -> Option<DirectoryReport> {
        None
    }

    /// Handles the request of a node to take the place that is reserved for its address.
    fn join(&self, _member: Member) -> BoxFuture<JoinResponse> {
        Box::pin(std::future::ready(JoinResponse::Rejected("this node admits no members".into())))
    }
}
