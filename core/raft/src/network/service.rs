//! The traits through which the transport calls the node.

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::hello::{Greeting, Hello};
use super::out::ReplySender;
use super::reject::Reject;
use super::restored::Restored;
use super::snapshot::Incoming;
use crate::timing::Timing;
use crate::types::{NodeId, SnapshotMeta, Types, Vote};

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The node's part in the handshake, on both incoming and outgoing connections. It works without a running Raft
/// instance.
pub trait Local: Send + Sync + 'static {
    /// Returns the current values for a hello. Called for each connection, so it must be cheap.
    fn greeting(&self) -> Greeting;

    /// The node's Raft timing, which extends the transport's timeouts.
    fn timing(&self) -> Timing {
        Timing::DEFAULT
    }

    /// Returns the value of `--initial-cluster`. It is sent to nodes of other clusters, so that their logs show what
    /// differs.
    fn founders(&self) -> String;

    /// Called when a node of another cluster dials this address and expects one of its own members.
    fn sought(&self, by: &Hello, from: IpAddr);

    /// Returns the description to send to a node of another cluster, if this cluster was restored or recovered.
    fn restored(&self, _peer: &Hello) -> Option<Restored> {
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
    fn judge(&self, peer: &Hello) -> Result<(), Reject>;

    /// Called when the node at a member's address has rejected this node, and no other address of that member worked.
    /// [`RejectReason::Removed`], [`RejectReason::RolledBack`] and [`RejectReason::DuplicateProcess`] mean that this
    /// node must stop. [`RejectReason::ForeignCluster`] alone does not, because a node of another cluster may have
    /// taken over the member's address. The transport itself only keeps retrying slowly.
    fn refused(&self, by: NodeId, reject: &Reject);
}

/// The node cannot handle a Raft RPC, for example because it is stopping or has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

/// Raft's RPCs as the server calls them. A thin wrapper of `openraft::Raft`, whose futures enqueue when first polled.
pub trait RaftService: Send + Sync + 'static {
    /// The snapshot type that the state machine installs.
    type Snapshot: Send + 'static;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> BoxFuture<Result<AppendEntriesResponse<Types>, Unavailable>>;
    /// An append on the control connection. Its sender takes no replication progress from the response.
    fn heartbeat(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> BoxFuture<Result<AppendEntriesResponse<Types>, Unavailable>> {
        self.append_entries(request)
    }
    fn vote(&self, request: VoteRequest<Types>) -> BoxFuture<Result<VoteResponse<Types>, Unavailable>>;
    fn pre_vote(&self, request: VoteRequest<Types>) -> BoxFuture<Result<VoteResponse<Types>, Unavailable>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> BoxFuture<Result<TransferLeaderResponse<Types>, Unavailable>>;
    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Self::Snapshot,
    ) -> BoxFuture<Result<SnapshotResponse<Types>, Unavailable>>;
}

/// Handles the requests of peers. Implemented by the node.
pub trait Service: Send + Sync + 'static {
    type Raft: RaftService;
    type Incoming: Incoming<Snapshot = <Self::Raft as RaftService>::Snapshot>;

    fn raft(&self) -> &Self::Raft;

    /// Starts receiving a snapshot of `bytes` bytes. Called on a thread that may block.
    ///
    /// # Errors
    /// The transfer is refused and retried later.
    fn incoming(&self, meta: &SnapshotMeta, bytes: u64) -> std::io::Result<Self::Incoming>;

    /// Handles a request that another node has forwarded, which is opaque to the transport. Called on the connection's
    /// task in order of arrival, so it must not block. `reply` may be used from any thread, at any time.
    fn forward(&self, from: NodeId, request: Bytes, reply: ReplySender);
}
