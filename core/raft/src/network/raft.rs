//! Implements openraft's network traits on top of the peer client.

use std::future::Future;
use std::marker::PhantomData;
use std::time::Duration;

use futures::future::{Either, ready};
use futures::stream::{self, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot};
use tokio::time::Instant;

use super::client::{CallError, Peers};
use super::heartbeats::Heartbeats;
use super::hello::Class;
use super::messages as m;
use super::pipeline::pipelined;
use super::snapshot::{Outgoing, Transfer};
use super::wire::Kind;
use crate::codec::Malformed;
use crate::types::{CommittedLeaderId, LogId, Member, NodeId, Types, Vote};

/// For the follower to fsync a batch, and the one before it. Sending it again cannot speed up a slow disk, and a dead
/// connection is noticed much sooner, by its silence. The limit exists because the log is not purged past an open
/// append.
const APPEND_DEADLINE: Duration = Duration::from_mins(1);

/// Creates openraft's network clients. `S` is the type of snapshot that the state machine builds.
pub struct Dialer<S> {
    peers: Peers,
    rate: Option<u64>,
    snapshot: PhantomData<fn() -> S>,
}

impl<S: Outgoing> Dialer<S> {
    #[must_use]
    pub fn new(peers: Peers) -> Self {
        Self { peers, rate: None, snapshot: PhantomData }
    }

    /// Limits the rate at which each snapshot is sent.
    #[must_use]
    pub fn with_snapshot_rate(self, bytes_per_second: u64) -> Self {
        Self { rate: Some(bytes_per_second), ..self }
    }

    fn connection(&self, target: NodeId, member: &Member, class: Class) -> Connection<S> {
        self.peers.learn(target, member);
        let (peers, heartbeats) = (self.peers.clone(), Heartbeats::default());
        Connection { peers, target, class, heartbeats, rate: self.rate, snapshot: PhantomData }
    }
}

impl<S: Outgoing> RaftNetworkFactory<Types> for Dialer<S> {
    type Network = Connection<S>;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Connection<S> {
        self.connection(target, member, Class::Append)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> Connection<S> {
        self.connection(target, member, Class::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> Connection<S> {
        self.connection(target, member, Class::Snapshot)
    }
}

/// openraft's client for one target and purpose.
pub struct Connection<S> {
    peers: Peers,
    target: NodeId,
    class: Class,
    /// Used by the heartbeat client only.
    heartbeats: Heartbeats,
    rate: Option<u64>,
    snapshot: PhantomData<fn() -> S>,
}

type Rpc<T> = Result<T, RPCError<Types>>;

/// The last log ID before an append, and the last log ID after it.
type Span = (Option<LogId>, Option<LogId>);

fn span(request: &AppendEntriesRequest<Types>) -> Span {
    let prev = request.prev_log_id;
    (prev, request.entries.last().map(|entry| entry.log_id).or(prev))
}

fn rpc_error(
    error: &CallError,
    (peers, target): (&Peers, NodeId),
    action: RPCTypes,
    timeout: Duration,
) -> RPCError<Types> {
    match error {
        CallError::Timeout => RPCError::Timeout(Timeout { action, id: peers.id(), target, timeout }),
        CallError::Lost | CallError::Overloaded => RPCError::Network(NetworkError::new(error)),
        CallError::Unreachable(_) | CallError::Refused(_) | CallError::Failed(_) => {
            RPCError::Unreachable(Unreachable::new(error))
        }
    }
}

impl<S: Outgoing> Connection<S> {
    /// Queues the request immediately, and returns a future of the decoded response.
    fn call<T>(
        &self,
        (class, kind, action): (Class, Kind, RPCTypes),
        patience: Duration,
        encode: &dyn Fn(&mut Vec<u8>),
        decode: fn(&[u8]) -> Result<T, Malformed>,
    ) -> impl Future<Output = Rpc<T>> + Send + use<S, T> {
        let answer = self.peers.request(self.target, class, kind, Instant::now() + patience, encode);
        let (peers, target) = (self.peers.clone(), self.target);
        async move {
            let body = answer.await.map_err(|error| rpc_error(&error, (&peers, target), action, patience))?;
            decode(&body).map_err(|e| RPCError::Network(NetworkError::new(&e)))
        }
    }

    fn append(
        &self,
        request: &AppendEntriesRequest<Types>,
    ) -> impl Future<Output = Rpc<AppendEntriesResponse<Types>>> + Send + use<S> {
        let call = (Class::Append, Kind::Append, RPCTypes::AppendEntries);
        self.call(call, APPEND_DEADLINE, &|out| m::put_append(out, request), m::append_response)
    }

    async fn heartbeat(
        &mut self,
        request: &AppendEntriesRequest<Types>,
        option: &RPCOption,
    ) -> Rpc<AppendEntriesResponse<Types>> {
        let (to, wait) = ((&self.peers, self.target), option.soft_ttl());
        let response = self.heartbeats.send(to, request, wait).await;
        response.map_err(|error| rpc_error(&error, to, RPCTypes::AppendEntries, wait))
    }

    /// Sends the commit index without expecting a response. openraft counts this as acknowledged, so its quorum
    /// timestamp does not prove leadership. `request::confirm_leader` does.
    fn tell(&self, request: &AppendEntriesRequest<Types>) -> bool {
        self.peers.tell(self.target, Class::Append, Kind::Commit, |out| m::put_append(out, request))
    }

    fn control<T>(
        &self,
        (kind, action): (Kind, RPCTypes),
        option: &RPCOption,
        encode: &dyn Fn(&mut Vec<u8>),
        decode: fn(&[u8]) -> Result<T, Malformed>,
    ) -> impl Future<Output = Rpc<T>> + Send + use<S, T> {
        self.call((Class::Control, kind, action), option.hard_ttl(), encode, decode)
    }
}

impl Peers {
    /// Returns the highest term that a peer knows of. It sends an empty append, which every version understands.
    pub async fn newest_term(&self, peer: NodeId, vote: Vote, deadline: Instant) -> Option<u64> {
        let nothing =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let put = |out: &mut Vec<u8>| m::put_append(out, &nothing);
        let answer = self.request(peer, Class::Control, Kind::Append, deadline, put).await.ok()?;
        let newest = match m::append_response(&answer).ok()? {
            AppendEntriesResponse::HigherVote(higher) => higher,
            _ => vote,
        };
        Some(newest.leader_id.term)
    }
}

/// Converts the response to one append of a stream, and returns whether the stream continues after it.
fn judge(
    (prev, last): Span,
    response: Rpc<AppendEntriesResponse<Types>>,
) -> (Rpc<StreamAppendResult<Types>>, bool) {
    match response {
        Ok(AppendEntriesResponse::Success) => (Ok(Ok(last)), true),
        Ok(AppendEntriesResponse::PartialSuccess(matched)) => (Ok(Ok(matched)), matched == last),
        Ok(AppendEntriesResponse::HigherVote(vote)) => (Ok(Err(StreamAppendError::HigherVote(vote))), false),
        Ok(AppendEntriesResponse::Conflict) => {
            let nonsense = || NetworkError::from_string("the peer reports a conflict with an empty log");
            let conflict = prev.ok_or_else(|| RPCError::Network(nonsense()));
            (conflict.map(|prev| Err(StreamAppendError::Conflict(prev))), false)
        }
        Err(e) => (Err(e), false),
    }
}

impl<S: Outgoing> RaftNetworkV2<Types> for Connection<S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<Types>> {
        match self.class {
            Class::Control => self.heartbeat(&request, &option).await,
            _ => self.append(&request).await,
        }
    }

    fn stream_append<'s, I>(
        &'s mut self,
        input: I,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<Types>>>>>
    where
        I: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        if self.class == Class::Control {
            let responses = stream::unfold((self, input, option), async |(this, mut input, option)| {
                let request = input.next().await?;
                let (response, _) = judge(span(&request), this.heartbeat(&request, &option).await);
                Some((response, (this, input, option)))
            });
            return Box::pin(ready(Ok(Box::pin(responses) as BoxStream<'s, _>)));
        }
        let this = &*self;
        let mut first = true;
        let answers = pipelined(input, move |request| {
            let span = span(&request);
            // An empty append asserts only a log position that this stream has already sent, and those responses
            // come first. A lost commit index is sent again with the next append or heartbeat.
            let opens = std::mem::take(&mut first);
            if request.entries.is_empty() && !opens && this.tell(&request) {
                return Either::Left(ready(judge(span, Ok(AppendEntriesResponse::Success))));
            }
            let response = this.append(&request);
            Either::Right(async move { judge(span, response.await) })
        });
        let until_failed = stream::unfold(Some(Box::pin(answers)), async |answers| {
            let mut answers = answers?;
            let (answer, goes_on) = answers.next().await?;
            Some((answer, goes_on.then_some(answers)))
        });
        Box::pin(async move { Ok(Box::pin(until_failed) as BoxStream<'s, _>) })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Rpc<VoteResponse<Types>> {
        let call = (Kind::Vote, RPCTypes::Vote);
        self.control(call, &option, &|out| m::put_vote_request(out, &request), m::vote_response).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Rpc<VoteResponse<Types>> {
        let call = (Kind::PreVote, RPCTypes::Vote);
        self.control(call, &option, &|out| m::put_vote_request(out, &request), m::vote_response).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeaderId, NodeId, Member, S>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let Snapshot { meta, snapshot } = snapshot;
        let transfer = Transfer { peers: self.peers.clone(), to: self.target, rate: self.rate };
        transfer.send((vote, meta), snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        let call = (Kind::Transfer, RPCTypes::TransferLeader);
        self.control(call, &option, &|out| m::put_transfer(out, &request), m::transfer_response).await
    }

    /// Dialing has its own backoff. This one only keeps openraft from spinning.
    fn backoff(&self) -> Option<Backoff> {
        let growing = [20, 50, 100, 200].map(Duration::from_millis);
        Some(Backoff::new(growing.into_iter().chain(std::iter::repeat(Duration::from_millis(250)))))
    }
}
