//! Implements openraft's network traits on top of the peer client.

pub(crate) mod messages;
mod pipeline;
pub(crate) mod snapshot;

use std::future::Future;
use std::marker::PhantomData;
use std::time::Duration;

use futures::future::{Either, ready};
use futures::stream::{self, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use tokio::time::Instant;

use super::client::{CallError, PeerClient};
use super::handshake::hello::ConnectionClass;
use super::raft::messages::{self as m, AppendResponse};
use super::raft::pipeline::{MAX_WINDOW_BYTES, pipelined};
use super::raft::snapshot::{SnapshotSource, SnapshotTransfer};
use super::wire::FrameKind;
use crate::codec::Malformed;
use crate::types::{CommittedLeaderId, LogId, Member, Membership, NodeId, RaftTypes, Vote};

/// For the follower to fsync a batch, and the one before it. Sending it again cannot speed up a slow disk, and a dead
/// connection is noticed much sooner, by its silence. The limit exists because the log is not purged past an open
/// append.
const APPEND_DEADLINE: Duration = Duration::from_mins(1);

/// For a voter to sync its vote. A late response counts for as long as the election lasts.
const VOTE_DEADLINE: Duration = Duration::from_mins(1);

/// Creates openraft's network clients. `S` is the type of snapshot that the state machine builds.
pub struct RaftClientFactory<S> {
    peers: PeerClient,
    rate: Option<u64>,
    window_bytes: usize,
    snapshot: PhantomData<fn() -> S>,
}

impl<S: SnapshotSource> RaftClientFactory<S> {
    #[must_use]
    pub fn new(peers: PeerClient) -> Self {
        Self { peers, rate: None, window_bytes: MAX_WINDOW_BYTES, snapshot: PhantomData }
    }

    /// Limits the rate at which each snapshot is sent.
    #[must_use]
    pub fn with_snapshot_rate(self, bytes_per_second: u64) -> Self {
        Self { rate: Some(bytes_per_second), ..self }
    }

    /// Lowers the limit on the bytes that a follower has been sent and has not yet synced.
    #[must_use]
    pub fn with_window(self, bytes: u64) -> Self {
        Self { window_bytes: usize::try_from(bytes).unwrap_or(usize::MAX).clamp(1, MAX_WINDOW_BYTES), ..self }
    }

    fn connection(&self, target: NodeId, member: &Member, class: ConnectionClass) -> RaftClient<S> {
        self.peers.set_member(target, member);
        RaftClient {
            peers: self.peers.clone(),
            target,
            class,
            rate: self.rate,
            window_bytes: self.window_bytes,
            snapshot: PhantomData,
        }
    }
}

impl<S: SnapshotSource> RaftNetworkFactory<RaftTypes> for RaftClientFactory<S> {
    type Network = RaftClient<S>;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> RaftClient<S> {
        self.connection(target, member, ConnectionClass::Append)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> RaftClient<S> {
        self.connection(target, member, ConnectionClass::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> RaftClient<S> {
        self.connection(target, member, ConnectionClass::Snapshot)
    }
}

/// openraft's client for one target and purpose.
pub struct RaftClient<S> {
    peers: PeerClient,
    target: NodeId,
    class: ConnectionClass,
    rate: Option<u64>,
    window_bytes: usize,
    snapshot: PhantomData<fn() -> S>,
}

type Rpc<T> = Result<T, RPCError<RaftTypes>>;

/// The last log ID before an append, and the last log ID after it.
type AppendRange = (Option<LogId>, Option<LogId>);

fn append_range(request: &AppendEntriesRequest<RaftTypes>) -> AppendRange {
    let prev = request.prev_log_id;
    (prev, request.entries.last().map(|entry| entry.log_id).or(prev))
}

fn rpc_error(
    error: &CallError,
    (peers, target): (&PeerClient, NodeId),
    action: RPCTypes,
    timeout: Duration,
) -> RPCError<RaftTypes> {
    match error {
        CallError::Timeout => RPCError::Timeout(Timeout { action, id: peers.id(), target, timeout }),
        CallError::Lost | CallError::Overloaded => RPCError::Network(NetworkError::new(error)),
        CallError::Unreachable(_) | CallError::Refused(_) | CallError::Failed(_) => {
            RPCError::Unreachable(Unreachable::new(error))
        }
    }
}

impl<S: SnapshotSource> RaftClient<S> {
    /// Queues the request immediately, and returns a future of the decoded response.
    fn call<T>(
        &self,
        (class, kind, action): (ConnectionClass, FrameKind, RPCTypes),
        max_wait: Duration,
        encode: &dyn Fn(&mut Vec<u8>),
        decode: fn(&[u8]) -> Result<T, Malformed>,
    ) -> impl Future<Output = Rpc<T>> + Send + use<S, T> {
        let response = self.peers.request(self.target, class, kind, Instant::now() + max_wait, encode);
        let peers = self.peers.clone();
        let target = self.target;
        async move {
            let body =
                response.await.map_err(|error| rpc_error(&error, (&peers, target), action, max_wait))?;
            decode(&body).map_err(|e| RPCError::Network(NetworkError::new(&e)))
        }
    }

    fn is_silent(&self) -> bool {
        self.peers.is_muted() || self.peers.is_isolated()
    }

    /// Sends an append, which is a heartbeat on the control connection. openraft sends one heartbeat at a time, and uses
    /// a late response to extend its lease.
    fn append(
        &self,
        request: &AppendEntriesRequest<RaftTypes>,
    ) -> impl Future<Output = Rpc<AppendResponse>> + Send + use<S> {
        let (class, max_wait) = match self.class {
            ConnectionClass::Control => (self.class, self.peers.dial().local.timing().election_timeout_max()),
            _ => (ConnectionClass::Append, APPEND_DEADLINE),
        };
        if self.is_silent() {
            let error = CallError::Unreachable("this leader is resigning, or reaches no majority".into());
            return Either::Left(ready(Err(RPCError::Unreachable(Unreachable::new(&error)))));
        }
        let call = (class, FrameKind::Append, RPCTypes::AppendEntries);
        Either::Right(self.call(call, max_wait, &|out| m::put_append(out, request), m::append_response))
    }

    /// Sends the commit index without expecting a response. openraft counts this as acknowledged, so its quorum
    /// timestamp does not prove leadership. `request::confirm_leader` does.
    fn send_commit(&self, request: &AppendEntriesRequest<RaftTypes>) -> bool {
        !self.is_silent()
            && self.peers.send_one_way(self.target, ConnectionClass::Append, FrameKind::Commit, |out| {
                m::put_append(out, request);
            })
    }

    fn control<T>(
        &self,
        (kind, action): (FrameKind, RPCTypes),
        option: &RPCOption,
        encode: &dyn Fn(&mut Vec<u8>),
        decode: fn(&[u8]) -> Result<T, Malformed>,
    ) -> impl Future<Output = Rpc<T>> + Send + use<S, T> {
        self.call((ConnectionClass::Control, kind, action), option.hard_ttl(), encode, decode)
    }
}

impl PeerClient {
    /// Asks the target of a leadership transfer to start its election. The response is not needed.
    pub(crate) fn request_campaign(&self, request: &TransferLeaderRequest<RaftTypes>) {
        let deadline = Instant::now() + self.dial().local.timing().election_timeout;
        let put = |out: &mut Vec<u8>| m::put_transfer(out, request);
        drop(self.request(
            *request.to_node_id(),
            ConnectionClass::Control,
            FrameKind::Transfer,
            deadline,
            put,
        ));
    }
}

/// Converts the response to one append of a stream, and returns whether the stream continues after it.
fn to_stream_result(
    (prev, last): AppendRange,
    response: Rpc<AppendResponse>,
) -> (Rpc<AppendResult<RaftTypes>>, bool) {
    match response {
        Ok(AppendResponse::Success) => (Ok(Ok(last)), true),
        Ok(AppendResponse::HigherVote(vote)) => (Ok(Err(AppendError::HigherVote(vote))), false),
        Ok(AppendResponse::Conflict) => {
            let nonsense = || NetworkError::from_string("the peer reports a conflict with an empty log");
            let conflict = prev.ok_or_else(|| RPCError::Network(nonsense()));
            (conflict.map(|prev| Err(AppendError::Conflict { log_id: prev, hint: None })), false)
        }
        Err(e) => (Err(e), false),
    }
}

impl<S: SnapshotSource> RaftNetworkV2<RaftTypes> for RaftClient<S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Rpc<AppendResult<RaftTypes>> {
        to_stream_result(append_range(&request), self.append(&request).await).0
    }

    fn stream_append<'s, I>(
        &'s mut self,
        input: I,
        _option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<RaftTypes>>>>>
    where
        I: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        let this = &*self;
        let mut first = true;
        let round_trip = || this.peers.round_trip(this.target).unwrap_or_default();
        let answers = pipelined(input, this.window_bytes, round_trip, move |request| {
            let span = append_range(&request);
            // An empty append asserts only a log position that this stream has already sent, and those responses
            // come first. A lost commit index is sent again with the next append or heartbeat.
            let opens = std::mem::take(&mut first);
            if request.entries.is_empty() && !opens && this.send_commit(&request) {
                return Either::Left(ready(to_stream_result(span, Ok(AppendResponse::Success))));
            }

            let response = this.append(&request);
            Either::Right(async move { to_stream_result(span, response.await) })
        });

        let until_failed = stream::unfold(Some(Box::pin(answers)), async |answers| {
            let mut answers = answers?;
            let (answer, goes_on) = answers.next().await?;
            Some((answer, goes_on.then_some(answers)))
        });
        Box::pin(async move { Ok(Box::pin(until_failed) as BoxStream<'s, _>) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<RaftTypes>> {
        let call = (ConnectionClass::Control, FrameKind::Vote, RPCTypes::Vote);
        let response = self
            .call(call, VOTE_DEADLINE, &|out| m::put_vote_request(out, &request), m::vote_response)
            .await?;
        Ok(without_leaders_log(response, self.target))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<RaftTypes>> {
        let call = (FrameKind::PreVote, RPCTypes::Vote);
        let response =
            self.control(call, &option, &|out| m::put_vote_request(out, &request), m::vote_response).await?;
        Ok(without_leaders_log(response, self.target))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeaderId, Membership, S>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let Snapshot { meta, snapshot } = snapshot;
        let transfer = SnapshotTransfer { peers: self.peers.clone(), to: self.target, rate: self.rate };
        transfer.send((vote, meta), snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<RaftTypes>> {
        let call = (FrameKind::Transfer, RPCTypes::TransferLeader);
        self.control(call, &option, &|out| m::put_transfer(out, &request), m::transfer_response).await
    }

    /// Dialing has its own backoff. This one only keeps openraft from spinning.
    fn backoff(&self) -> Option<Backoff> {
        let growing = [20, 50, 100, 200].map(Duration::from_millis);
        Some(Backoff::new(growing.into_iter().chain(std::iter::repeat(Duration::from_millis(250)))))
    }
}

/// A candidate that learns of a longer log waits three times as long before its next attempt, so that its owner can win.
/// A leader that cannot reach its followers has the longest log, but waiting for it would only delay its successor.
/// openraft uses the log ID of a response for nothing else.
fn without_leaders_log(mut response: VoteResponse<RaftTypes>, voter: NodeId) -> VoteResponse<RaftTypes> {
    if response.vote.committed && *response.vote.leader_id.node_id() == voter {
        response.last_log_id = None;
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_defers_to_the_longer_log_of_any_voter_but_the_leader() {
        let last = Some(LogId::new(CommittedLeaderId::new(7), 9));
        let log_seen = |vote| without_leaders_log(VoteResponse::new(vote, last, false), 1).last_log_id;
        assert_eq!(log_seen(Vote::new_committed(7, 1)), None);
        assert_eq!(log_seen(Vote::new_committed(7, 2)), last, "a follower");
        assert_eq!(log_seen(Vote::new(8, 1)), last, "another candidate");
    }
}
