//! Proposes writes: to the local Raft instance on the leader, and otherwise to the leader over a peer connection.
//!
//! A proposal is retried here only if it certainly had no effect. In all other cases the client decides whether to
//! retry, using its idempotency key.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use coracle_store::{Millis, Reply, SessionId, Trace};
use futures::FutureExt;
use openraft::errors::ClientWriteError;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::errors::Unavailable;
use crate::leader::session_renewals::renew_with_write;
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::request::linger::LingerPolicy;
use crate::request::stopwatch::EntryStopwatch;
use crate::runtime::batch::ALL;
use crate::state::inner::NodeInner;
use crate::telemetry::entry_timing::EntryTiming;
use crate::telemetry::request_trace::{self, TraceStage};
use crate::transport::CallError;
use crate::types::{NodeId, Payload, WriteResponder, WriteResult};

/// The first and the longest pause before a paced command is proposed again.
const MIN_PACING_PAUSE: Duration = Duration::from_millis(4);
const MAX_PACING_PAUSE: Duration = Duration::from_millis(250);
/// A node without peers submits a batch as soon as it has this many proposals. Its only cost per batch is an fsync
/// on another thread, during which the next requests are read. In a cluster, a batch costs every member work.
const SINGLE_NODE_BATCH: usize = 8;
/// The batcher waits for clients to send their next write for this multiple of the last batch's latency, and for at
/// most [`MAX_LINGER`].
const LINGER_FACTOR: u32 = 3;
const MAX_LINGER: Duration = Duration::from_millis(10);
/// The batcher does not wait for a batch that takes longer than this. Slow batches are better pipelined.
const SLOW_COMMIT: Duration = Duration::from_millis(20);
/// How long to wait for a leader change before checking again.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl NodeInner {
    /// Returns the command's reply, and the TTL of the session `renews` if the leader has renewed it.
    pub async fn propose(
        &self,
        command: Bytes,
        renews: Option<SessionId>,
        deadline: Instant,
    ) -> Result<(Reply, Option<Millis>), Unavailable> {
        // The command may hold a session id that was generated for the epoch of the backup.
        if self.shared.is_epoch_pending() {
            return self.check_running().and(Err(Unavailable::NoLeader));
        }

        let request = PeerRequest::Write(command.clone(), renews);
        let mut paced_for = Duration::ZERO;
        loop {
            self.check_serving()?;
            let attempt = pin!(async {
                match self.leader() {
                    None => Err(Unavailable::NoLeader),
                    Some(leader) if leader == self.id => {
                        let renewal = renews.map(|session| (session, Instant::now()));
                        let reply = self.propose_locally(command.clone(), deadline).await?;
                        let ttl =
                            renewal.and_then(|(session, at)| renew_with_write(self, session, at, &reply));
                        Ok((reply, ttl))
                    }
                    Some(leader) => match self.call_peer(leader, &request, deadline).await? {
                        PeerResponse::Reply(reply, ttl) => Ok((reply, ttl)),
                        PeerResponse::Failed(failure) => Err(failure.into()),
                        _ => Err(Unavailable::Lost),
                    },
                }
            });

            match self.availability.unless_outage(attempt).await.ok_or(Unavailable::CommitTimeout)? {
                Err(Unavailable::NoLeader) => self.wait_for_leader(deadline).await?,
                Err(Unavailable::Overloaded) if self.is_paced(&command) => {
                    // Half of the time is left for the commit.
                    if Instant::now() + paced_for >= deadline {
                        self.failed.fetch_add(1, Ordering::Relaxed);
                        return Err(Unavailable::Overloaded);
                    }
                    let pause = paced_for.clamp(MIN_PACING_PAUSE, MAX_PACING_PAUSE);
                    sleep(pause).await;
                    paced_for += pause;
                }
                decided => return decided,
            }
        }
    }

    /// Sends a query to the leader, and retries until it responds or the deadline passes. The query must be safe to
    /// repeat.
    pub async fn query_leader(
        self: &Arc<Self>,
        query: PeerQuery,
        deadline: Instant,
    ) -> Result<PeerResponse, Unavailable> {
        let request = PeerRequest::Query(query.clone());
        // A membership change takes several steps, and a leader deposed between them reports `NotLeader`. So once a
        // change has been sent, its effect is unknown.
        let mut begun = false;
        let given_up = |begun, cause| if begun { Unavailable::Lost } else { cause };

        loop {
            self.check_serving().map_err(|cause| given_up(begun, cause))?;
            let leader = self.leader();
            begun |= leader.is_some() && query.changes_members();

            let response = match leader {
                None => PeerResponse::Failed(PeerFailure::NotLeader),
                Some(leader) if leader == self.id => self.handle_query(query.clone(), deadline).await,
                Some(leader) => match self.call_peer(leader, &request, deadline).await {
                    Ok(response) => response,
                    Err(Unavailable::NoLeader) => PeerResponse::Failed(PeerFailure::NotLeader),
                    // The renewal was on its way to a leader that has been replaced since.
                    Err(_) if matches!(query, PeerQuery::Renew(_)) && self.leader() != Some(leader) => {
                        PeerResponse::Failed(PeerFailure::NotLeader)
                    }
                    Err(other) => return Err(other),
                },
            };

            match response {
                PeerResponse::Failed(failure) => match failure.into() {
                    Unavailable::NoLeader => {
                        self.wait_for_leader(deadline).await.map_err(|cause| given_up(begun, cause))?;
                    }
                    other => return Err(other),
                },
                response => return Ok(response),
            }
        }
    }

    /// Sends one request to one peer. A request that was certainly not sent yields `NotLeader`, and may be retried.
    pub async fn call_peer(
        &self,
        peer: NodeId,
        request: &PeerRequest,
        deadline: Instant,
    ) -> Result<PeerResponse, Unavailable> {
        let timer =
            matches!(request, PeerRequest::Write(..)).then(|| request_trace::time_stage(TraceStage::Forward));

        match self.peers.forward_async(peer, deadline, |out| request.encode(out)).await {
            Ok(bytes) => {
                let (response, took) = PeerResponse::decode(&bytes).ok_or(Unavailable::Lost)?;
                if let Some(timer) = timer {
                    timer.end(took);
                }
                Ok(response)
            }
            Err(CallError::Unreachable(_) | CallError::Refused(_)) => {
                Ok(PeerResponse::Failed(PeerFailure::NotLeader))
            }
            Err(CallError::Overloaded) => Err(Unavailable::Overloaded),
            Err(CallError::Timeout) => Err(Unavailable::CommitTimeout),
            Err(CallError::Lost | CallError::Failed(_)) => Err(Unavailable::Lost),
        }
    }

    async fn propose_locally(&self, command: Bytes, deadline: Instant) -> Result<Reply, Unavailable> {
        let (done, reply) = oneshot::channel();
        let timer = request_trace::time_stage(TraceStage::Propose);
        self.submit(command, move |result, took| {
            let _ = done.send((result, took));
        });
        match timeout_at(deadline, reply).await {
            Ok(Ok((result, took))) => {
                timer.end(took);
                result
            }
            Ok(Err(_)) => Err(Unavailable::Lost),
            Err(_) => Err(Unavailable::CommitTimeout),
        }
    }

    /// Queues a command for the local Raft instance. `done` is called exactly once: on the task that applies the
    /// entry, or before this returns if the command is rejected. It gets the entry's timing if its trace is sampled.
    pub fn submit(&self, command: Bytes, done: impl ProposalCallback) {
        if let Err(cause) = self.admit_command(&command) {
            let is_final = cause != Unavailable::Overloaded || !self.is_paced(&command);
            self.failed.fetch_add(u64::from(is_final), Ordering::Relaxed);
            return done(Err(cause), None);
        }

        let done = CallbackGuard(Some(done));
        let pending = self.pending.add(self.pending_size(&command));
        let stopwatch = Trace::seems_sampled(&command)
            .then(|| Box::new(EntryStopwatch::start(self.wal.stats(), self.shared.clone())));
        let respond = WriteResponder::new(move |result: WriteResult| {
            if result.is_ok() {
                pending.record_commit();
            }
            drop(pending);
            let took = stopwatch.and_then(|stopwatch| stopwatch.stop(result.as_ref().ok()?.log_id.index));
            done.call(outcome(result), took);
        });
        let payload = Payload { time: self.shared.clock.stamp(), command };
        self.proposals.push((payload, respond));
    }

    /// Passes queued proposals to Raft in batches, forever. Proposals that arrive together share one log write.
    ///
    /// A node with peers lingers for the clients that it has just responded to, if they tend to send their next write
    /// immediately (`docs/internals/design/replication.md`).
    pub async fn run_proposal_batcher(&self) {
        let mut linger = LingerPolicy::default();
        let mut handed = 0;
        let mut expected_batch = ALL;

        loop {
            let alone = self.peers.is_empty();
            let batch =
                self.proposals.next_batch(if alone { SINGLE_NODE_BATCH } else { expected_batch }).await;

            let began = Instant::now();
            let count = batch.len();
            handed += count as u64;
            for (payload, respond) in batch {
                // The channel is larger than the bound on pending proposals, so this never has to wait. Unconstrained,
                // because a task that has used up its cooperative budget would see a full channel where there is none.
                let write = self.raft.client_write_ff(payload, Some(respond));
                if !matches!(tokio::task::unconstrained(write).now_or_never(), Some(Ok(()))) {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
            }

            expected_batch = ALL;
            if !alone && linger.should_linger() {
                let answered = timeout(SLOW_COMMIT, self.pending.wait_for_completed(handed)).await.is_ok();
                let newcomers = self.proposals.len();
                expected_batch = newcomers + count;
                let until = Instant::now() + MAX_LINGER.min(LINGER_FACTOR * began.elapsed());
                let back = answered && self.proposals.wait_for_count(expected_batch, until).await;
                linger.record_outcome(back && newcomers <= count / 8);
            }
        }
    }

    pub fn check_running(&self) -> Result<(), Unavailable> {
        if let Some(reason) = self.shared.failure() {
            return Err(Unavailable::Stopped(reason));
        }
        if self.shared.stopping() {
            return Err(Unavailable::ShuttingDown);
        }
        Ok(())
    }

    /// Like [`Self::check_running`], and also fails during an outage, so that the client tries another node at once.
    fn check_serving(&self) -> Result<(), Unavailable> {
        self.check_running()?;
        if self.availability.outage().is_some() { Err(Unavailable::NoLeader) } else { Ok(()) }
    }

    /// Waits briefly for a leader change.
    ///
    /// # Errors
    /// [`Unavailable::NoLeader`] if the deadline has passed.
    pub async fn wait_for_leader(&self, deadline: Instant) -> Result<(), Unavailable> {
        let now = Instant::now();
        if now >= deadline {
            return Err(Unavailable::NoLeader);
        }
        let _timer = request_trace::time_stage(TraceStage::NoLeader);
        let mut changes = self.shared.leader_changes();
        let until = deadline.min(now + LEADER_POLL_INTERVAL);
        let _ = timeout_at(until, changes.changed()).await;
        Ok(())
    }

    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), Unavailable> {
        let _timer = request_trace::time_stage(TraceStage::Confirm);
        loop {
            self.check_running()?;
            match timeout_at(deadline, self.barrier.join()).await.map_err(|_| Unavailable::NoLeader)? {
                None => return Err(Unavailable::ShuttingDown),
                Some(Ok(index)) => {
                    self.shared.index.wait(index, deadline).await.map_err(|_| Unavailable::Behind)?;
                    return if self.shared.is_level_served() { Ok(()) } else { Err(Unavailable::NoLeader) };
                }
                Some(Err(Unavailable::NoLeader)) => self.wait_for_leader(deadline).await?,
                Some(Err(other)) => return Err(other),
            }
        }
    }
}

fn outcome(result: WriteResult) -> Result<Reply, Unavailable> {
    match result {
        Ok(response) => Ok(response.data),
        Err(ClientWriteError::ForwardToLeader(_)) => Err(Unavailable::NoLeader),
        Err(_) => Err(Unavailable::Lost),
    }
}

/// A callback that receives the result of a proposal.
pub trait ProposalCallback: FnOnce(Result<Reply, Unavailable>, Option<EntryTiming>) + Send + 'static {}

impl<F: FnOnce(Result<Reply, Unavailable>, Option<EntryTiming>) + Send + 'static> ProposalCallback for F {}

/// Calls its callback with [`Unavailable::Lost`] if it is dropped unused, as when Raft stops with the proposal pending.
struct CallbackGuard<F: ProposalCallback>(Option<F>);

impl<F: ProposalCallback> CallbackGuard<F> {
    fn call(mut self, result: Result<Reply, Unavailable>, took: Option<EntryTiming>) {
        if let Some(done) = self.0.take() {
            done(result, took);
        }
    }
}

impl<F: ProposalCallback> Drop for CallbackGuard<F> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(Unavailable::Lost), None);
        }
    }
}
