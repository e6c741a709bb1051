//! The node's side of the peer transport: handles Raft RPCs and forwarded requests.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use coracle_store::{Millis, SessionId};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use tokio::time::{Instant, timeout_at};

use crate::errors::Unavailable;
use crate::leader::{self, settings};
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::runtime::{self, wall_clock};
use crate::state::committed_log::CommittedLog;
use crate::state::inner::{NodeInner, Raft};
use crate::state::peer_tracker::PeerTracker;
use crate::state::raft_state;
use crate::status::Outage;
use crate::storage::state_storage::{RaftSnapshotData, SnapshotReceiver};
use crate::timing::millis;
use crate::transport::inquiry::DirectoryReport;
use crate::transport::join::JoinResponse;
use crate::transport::{AppendResponse, BoxFuture, PeerService, RaftService, RaftUnavailable, ReplySender};
use crate::types::{Member, NodeId, RaftTypes, SnapshotMeta, Vote};

/// How long this node may take to handle a forwarded query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Handles requests from peers. The reference to the node is weak, because the node owns the listener.
pub struct PeerHandler {
    pub raft: RaftRpcHandler,
    pub node: Weak<NodeInner>,
}

/// Handles Raft's own RPCs.
pub struct RaftRpcHandler {
    pub raft: Raft,
    pub seen: Arc<PeerTracker>,
    pub log: CommittedLog,
}

fn raft_unavailable(error: impl std::fmt::Display) -> RaftUnavailable {
    RaftUnavailable(error.to_string())
}

impl RaftService for RaftRpcHandler {
    type Snapshot = RaftSnapshotData;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<RaftTypes>,
    ) -> BoxFuture<Result<AppendResponse, RaftUnavailable>> {
        let raft = self.raft.clone();
        let seen = self.seen.clone();
        let log = self.log.clone();

        Box::pin(async move {
            seen.check_member(&request.vote)?;
            if seen.has_resigned(request.vote) {
                return Err(raft_unavailable("this leader has resigned"));
            }
            let sent = request.entries.iter().map(|entry| entry.log_id);
            log.check_leader(&request.vote, sent.chain(request.prev_log_id).chain(request.leader_commit))?;

            let response = raft.append_entries(request).await.map_err(raft_unavailable)?.into();
            if !matches!(response, AppendResponse::HigherVote(_)) {
                seen.heard();
            }
            Ok(response)
        })
    }

    fn vote(
        &self,
        mut request: VoteRequest<RaftTypes>,
        is_transfer: bool,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        let raft = self.raft.clone();
        let seen = self.seen.clone();
        Box::pin(async move {
            seen.check_member(&request.vote)?;
            if is_transfer {
                // A term has one leader. If this node follows the leader of the term before, that one has asked.
                let own =
                    raft_state::read(&raft, |state| *state.vote_ref()).await.map_err(raft_unavailable)?;
                let is_previous = request.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
                request.leadership_transfer_from = is_previous.then_some(own);
            }
            raft.vote(request).await.map_err(raft_unavailable)
        })
    }

    fn pre_vote(
        &self,
        request: VoteRequest<RaftTypes>,
    ) -> BoxFuture<Result<VoteResponse<RaftTypes>, RaftUnavailable>> {
        let raft = self.raft.clone();
        let seen = self.seen.clone();
        Box::pin(async move {
            seen.check_member(&request.vote)?;
            raft.pre_vote(request).await.map_err(raft_unavailable)
        })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<RaftTypes>,
    ) -> BoxFuture<Result<TransferLeaderResponse<RaftTypes>, RaftUnavailable>> {
        let raft = self.raft.clone();
        Box::pin(async move { raft.handle_transfer_leader(request).await.map_err(raft_unavailable) })
    }

    fn install_snapshot(
        &self,
        vote: Vote,
        _announced: SnapshotMeta,
        snapshot: RaftSnapshotData,
    ) -> BoxFuture<Result<SnapshotResponse<RaftTypes>, RaftUnavailable>> {
        let raft = self.raft.clone();
        let seen = self.seen.clone();
        let log = self.log.clone();
        Box::pin(async move {
            seen.check_member(&vote)?;
            // Use the position in the received file. It may be later than the announced one, because the leader writes
            // the file only when it sends it. Committed entries match whatever the leader appends next.
            let meta = snapshot.meta().map_err(raft_unavailable)?;
            log.check_leader(&vote, meta.last_log_id)?;
            let snapshot = openraft::Snapshot { meta, snapshot };
            raft.install_full_snapshot(vote, snapshot).await.map_err(raft_unavailable)
        })
    }
}

impl PeerService for PeerHandler {
    type Raft = RaftRpcHandler;
    type Incoming = SnapshotReceiver;

    fn raft(&self) -> &RaftRpcHandler {
        &self.raft
    }

    fn incoming(&self, _meta: &SnapshotMeta, bytes: u64) -> std::io::Result<SnapshotReceiver> {
        let node = self.node.upgrade().ok_or_else(|| std::io::Error::other("the node has shut down"))?;
        node.disk.incoming(bytes)
    }

    fn directory(&self) -> Option<DirectoryReport> {
        let node = self.node.upgrade()?;
        let mut report = node.directory.clone();
        report.incarnation = self.raft.seen.incarnation(&node.shared.read().store);
        report.knows_of_data |= self.raft.seen.has_data();
        report.has_leader = Some(node.has_confirmed_leader());
        Some(report)
    }

    fn join(&self, member: Member) -> BoxFuture<JoinResponse> {
        let node = self.node.upgrade();
        Box::pin(async move {
            let Some(node) = node else { return JoinResponse::Unavailable("the node has shut down".into()) };
            let deadline = Instant::now() + node.timing.with_round_trips(QUERY_TIMEOUT, 8);
            node.admit_reserved(member, deadline).await
        })
    }

    fn forward(&self, from: NodeId, request: Bytes, reply: ReplySender) {
        let Some(node) = self.node.upgrade() else { return };
        let failed =
            |failure, reply: ReplySender| reply.send_with(|out| PeerResponse::Failed(failure).encode(out));

        match PeerRequest::decode(&request) {
            None => failed(PeerFailure::Unknown, reply),
            // Its votes are void, so it must not confirm a leader either.
            Some(_) if node.shared.rejection().is_some() => failed(PeerFailure::Stopping, reply),
            // So that the followers know that they cannot serve either.
            Some(
                PeerRequest::Write(..)
                | PeerRequest::Query(PeerQuery::ReadIndex | PeerQuery::ReadIndexWithTerm(_)),
            ) if node.availability.outage() == Some(Outage::CannotCommit) => {
                failed(PeerFailure::NotLeader, reply);
            }
            Some(PeerRequest::Write(command, renews)) if node.is_leader() => {
                node.submit_forwarded(command, renews, reply);
            }
            Some(PeerRequest::Write(..)) => failed(PeerFailure::NotLeader, reply),
            Some(PeerRequest::Query(PeerQuery::ReadIndex)) => node.reply_after_round(reply),
            Some(PeerRequest::Query(PeerQuery::ReadIndexWithTerm(term))) => {
                runtime::spawn(async move {
                    match node.read_index_confirmed_by(from, term).await {
                        Some(index) => reply.send_with(|out| PeerResponse::ReadIndex(index).encode(out)),
                        None => node.reply_after_round(reply),
                    }
                });
            }
            // Every read-index round sends this query, so it is handled without spawning a task.
            Some(PeerRequest::Query(PeerQuery::VotedTerm)) => {
                let response = node.report_voted_term();
                reply.send_with(|out| response.encode(out));
            }
            Some(PeerRequest::Query(query)) => {
                runtime::spawn(async move {
                    let deadline = Instant::now() + node.timing.with_round_trips(QUERY_TIMEOUT, 8);
                    let response = node.handle_query(query, deadline).await;
                    reply.send_with(|out| response.encode(out));
                });
            }
        }
    }
}

impl NodeInner {
    /// Proposes a follower's command, and responds with its result.
    fn submit_forwarded(self: &Arc<Self>, command: Bytes, renews: Option<SessionId>, reply: ReplySender) {
        let renewal = renews.map(|session| (Arc::downgrade(self), session, Instant::now()));
        self.submit(command, move |result, took| {
            let response = match result {
                Ok(applied) => {
                    let ttl = renewal.and_then(|(node, session, arrival)| {
                        leader::session_renewals::renew_with_write(
                            &*node.upgrade()?,
                            session,
                            arrival,
                            &applied,
                        )
                    });
                    PeerResponse::Reply(applied, ttl)
                }
                Err(cause) => PeerResponse::Failed(PeerFailure::from(&cause)),
            };
            reply.send_with(|out| response.encode_timed(took, out));
        });
    }

    /// Responds with the read index after the next quorum round.
    fn reply_after_round(&self, reply: ReplySender) {
        let respond = move |round: Result<u64, Unavailable>| {
            let response = match round {
                Ok(index) => PeerResponse::ReadIndex(index),
                Err(cause) => PeerResponse::Failed(PeerFailure::from(&cause)),
            };
            reply.send_with(|out| response.encode(out));
        };
        if self.is_leader() { self.barrier.enqueue(respond) } else { respond(Err(Unavailable::NoLeader)) }
    }

    /// Handles a query on this node. Queries that need the leader return `Failed(NotLeader)` on other nodes.
    // Boxed and not inlined, because otherwise every crate that sends a query would compile all handlers again.
    #[inline(never)]
    pub fn handle_query(
        self: &Arc<Self>,
        query: PeerQuery,
        deadline: Instant,
    ) -> futures::future::BoxFuture<'_, PeerResponse> {
        Box::pin(self.dispatch_query(query, deadline))
    }

    async fn dispatch_query(self: &Arc<Self>, query: PeerQuery, deadline: Instant) -> PeerResponse {
        match query {
            PeerQuery::Hashes => return PeerResponse::Hashes(self.shared.hashes()),
            PeerQuery::FeatureLevel => {
                return PeerResponse::FeatureLevel(leader::feature_level::offered(self));
            }
            PeerQuery::VotedTerm => return self.report_voted_term(),
            PeerQuery::LeaderExited(term) => {
                return PeerResponse::LogEnd(self.log_end_if_leader_exited(term).await);
            }
            PeerQuery::LogTime if self.shared.clock.is_set() => {
                return PeerResponse::WallClock(self.shared.clock.stamp());
            }
            PeerQuery::WallClock => return PeerResponse::WallClock(wall_clock()),
            PeerQuery::Gossip(news) => return PeerResponse::Gossip(self.exchange_gossip(news)),
            PeerQuery::Health => return PeerResponse::Health(Box::new(self.health_report().await)),
            PeerQuery::Retention(limits) => {
                return PeerResponse::Retention(self.retention_report(limits).await);
            }
            PeerQuery::Changes(range, offset) => {
                return PeerResponse::Changes(self.encoded_changes(range, offset).await);
            }
            PeerQuery::Progress(_) => return PeerResponse::Progress(self.progress_report()),
            PeerQuery::Rehearse(request) => return PeerResponse::Rehearsal(self.rehearse(request).await),
            PeerQuery::Resigned(resignation) => {
                return PeerResponse::LogEnd(self.on_resignation(resignation).await);
            }
            PeerQuery::Settings(None) => return PeerResponse::Settings(self.settings_flags.clone()),
            _ => {}
        }

        if !self.is_leader() {
            return PeerResponse::Failed(PeerFailure::NotLeader);
        }

        if query.changes_members() && self.availability.cannot_commit() {
            return PeerResponse::Failed(PeerFailure::Overloaded);
        }

        match query {
            PeerQuery::LogTime => PeerResponse::WallClock(self.shared.clock.stamp()),
            PeerQuery::ReadIndex | PeerQuery::ReadIndexWithTerm(_) => match self.barrier.join().await {
                Some(Ok(index)) => PeerResponse::ReadIndex(index),
                Some(Err(cause)) => PeerResponse::Failed(PeerFailure::from(&cause)),
                None => PeerResponse::Failed(PeerFailure::Stopping),
            },
            PeerQuery::Renew(session) => self.renew_on_leader(session, deadline).await,
            PeerQuery::RemainingTtls(sessions) => PeerResponse::RemainingTtls(self.remaining_ttls(&sessions)),
            PeerQuery::AddLearner(_)
            | PeerQuery::Promote(_)
            | PeerQuery::Remove(_)
            | PeerQuery::Transfer(_) => self.change_members_on_leader(query, deadline).await,
            PeerQuery::Settings(Some(change)) => settings::change_on_leader(self, *change, deadline).await,
            PeerQuery::Hashes
            | PeerQuery::FeatureLevel
            | PeerQuery::VotedTerm
            | PeerQuery::LeaderExited(_)
            | PeerQuery::WallClock
            | PeerQuery::Health
            | PeerQuery::Progress(_)
            | PeerQuery::Rehearse(_)
            | PeerQuery::Resigned(_)
            | PeerQuery::Retention(_)
            | PeerQuery::Changes(..)
            | PeerQuery::Settings(None)
            | PeerQuery::Gossip(_) => {
                unreachable!("these queries are handled above")
            }
        }
    }

    async fn renew_on_leader(&self, session: SessionId, deadline: Instant) -> PeerResponse {
        let (done, response) = tokio::sync::oneshot::channel();
        self.renewals.enqueue(session, deadline, move |response| {
            let _ = done.send(response);
        });

        match timeout_at(deadline, response).await {
            Ok(response) => response.unwrap_or(PeerResponse::Failed(PeerFailure::Stopping)),
            Err(_) => PeerResponse::Failed(PeerFailure::NotLeader),
        }
    }

    fn remaining_ttls(&self, sessions: &[SessionId]) -> Vec<Option<Millis>> {
        let applied = self.shared.read();
        let deadlines = self.deadlines();
        let now = Instant::now();
        let left = |id: &SessionId| Some(deadlines.as_ref()?.remaining(applied.store.session(*id)?, now));
        sessions.iter().map(|id| left(id).map(millis)).collect()
    }
}
