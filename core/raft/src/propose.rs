//! Proposes writes: to the local Raft instance on the leader, and otherwise to the leader over a peer connection.
//!
//! A proposal is retried here only if it certainly had no effect. In all other cases the client decides whether to
//! retry, using its idempotency key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use coracle_store::{Action, Command, Operation, Reply, Trace};
use futures::FutureExt;
use openraft::errors::ClientWriteError;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::forward::{Answer, Ask, Failure, Request};
use crate::gather::ALL;
use crate::inner::Inner;
use crate::network::CallError;
use crate::node::Circumstance;
use crate::returns::Returns;
use crate::took::{Stopwatch, Took};
use crate::traced::{self, Stage};
use crate::types::{NodeId, Payload, Respond, WriteResult};

/// The number of pending proposals at which new ones are rejected. Commands that free resources have a higher limit.
const PENDING: u64 = 4096;
const PENDING_DRAIN: u64 = 6144;
/// Bytes by which new sessions may grow the state on a full disk. Far less than the space reserved for a checkpoint.
const SESSIONS_ON_FULL_DISK: u64 = 256 << 10;
/// A node without peers submits a batch as soon as it has this many proposals. Its only cost per batch is an fsync
/// on another thread, during which the next requests are read. In a cluster, a batch costs every member work.
const ALONE: usize = 8;
/// The batcher waits for clients to send their next write for this multiple of the last batch's latency, and for at
/// most [`MAX_LINGER`].
const PATIENCE: u32 = 3;
const PATIENCE_ENDS: Duration = Duration::from_millis(10);
/// The batcher does not wait for a batch that takes longer than this. Slow batches are better pipelined.
const SLOW: Duration = Duration::from_millis(20);
/// How long to wait for a leader change before checking again.
const LEADER_PAUSE: Duration = Duration::from_millis(20);

impl Inner {
    pub async fn propose(&self, command: Bytes, deadline: Instant) -> Result<Reply, Circumstance> {
        // The command may hold a session id that was generated for the epoch of the backup.
        if self.shared.is_epoch_pending() {
            return self.check_running().and(Err(Circumstance::NoLeader));
        }
        let request = Request::Write(command.clone());
        loop {
            self.check_running()?;
            let attempt = match self.leader() {
                None => Err(Circumstance::NoLeader),
                Some(leader) if leader == self.id => self.propose_here(command.clone(), deadline).await,
                Some(leader) => match self.ask(leader, &request, deadline).await? {
                    Answer::Reply(reply) => Ok(reply),
                    Answer::Failed(failure) => Err(failure.into()),
                    _ => Err(Circumstance::Lost),
                },
            };
            match attempt {
                Err(Circumstance::NoLeader) => self.pause(deadline).await?,
                decided => return decided,
            }
        }
    }

    /// Sends a query to the leader, and retries until it responds or the deadline passes. The query must be safe to
    /// repeat.
    pub async fn ask_leader(self: &Arc<Self>, ask: Ask, deadline: Instant) -> Result<Answer, Circumstance> {
        let request = Request::Ask(ask.clone());
        // A membership change takes several steps, and a leader deposed between them reports `NotLeader`. So once a
        // change has been sent, its effect is unknown.
        let mut begun = false;
        let given_up = |begun, circumstance| if begun { Circumstance::Lost } else { circumstance };
        loop {
            self.check_running().map_err(|circumstance| given_up(begun, circumstance))?;
            let leader = self.leader();
            begun |= leader.is_some() && ask.changes_members();
            let answer = match leader {
                None => Answer::Failed(Failure::NotLeader),
                Some(leader) if leader == self.id => self.answer(ask.clone(), deadline).await,
                Some(leader) => match self.ask(leader, &request, deadline).await {
                    Ok(answer) => answer,
                    Err(Circumstance::NoLeader) => Answer::Failed(Failure::NotLeader),
                    Err(other) => return Err(other),
                },
            };
            match answer {
                Answer::Failed(failure) => match failure.into() {
                    // Let the client use the rest of the session's TTL to try another node.
                    Circumstance::NoLeader if matches!(ask, Ask::Renew(_)) && self.contact.is_cut_off() => {
                        return Err(Circumstance::NoLeader);
                    }
                    Circumstance::NoLeader => {
                        self.pause(deadline).await.map_err(|circumstance| given_up(begun, circumstance))?;
                    }
                    other => return Err(other),
                },
                answer => return Ok(answer),
            }
        }
    }

    /// Sends one request to one peer. A request that was certainly not sent yields `NotLeader`, and may be retried.
    pub async fn ask(
        &self,
        peer: NodeId,
        request: &Request,
        deadline: Instant,
    ) -> Result<Answer, Circumstance> {
        let timer = matches!(request, Request::Write(_)).then(|| traced::during(Stage::Forward));
        match self.peers.ask(peer, deadline, |out| request.encode(out)).await {
            Ok(bytes) => {
                let (answer, took) = Answer::decode(&bytes).ok_or(Circumstance::Lost)?;
                if let Some(timer) = timer {
                    timer.end(took);
                }
                Ok(answer)
            }
            Err(CallError::Unreachable(_) | CallError::Refused(_)) => Ok(Answer::Failed(Failure::NotLeader)),
            Err(CallError::Overloaded) => Err(Circumstance::Overloaded),
            Err(CallError::Timeout) => Err(Circumstance::CommitTimeout),
            Err(CallError::Lost | CallError::Failed(_)) => Err(Circumstance::Lost),
        }
    }

    async fn propose_here(&self, command: Bytes, deadline: Instant) -> Result<Reply, Circumstance> {
        let (done, reply) = oneshot::channel();
        let timer = traced::during(Stage::Propose);
        self.submit(command, move |result, took| {
            let _ = done.send((result, took));
        });
        match timeout_at(deadline, reply).await {
            Ok(Ok((result, took))) => {
                timer.end(took);
                result
            }
            Ok(Err(_)) => Err(Circumstance::Lost),
            Err(_) => Err(Circumstance::CommitTimeout),
        }
    }

    /// Queues a command for the local Raft instance. `done` is called exactly once: on the task that applies the
    /// entry, or before this returns if the command is rejected. It gets the entry's timing if its trace is sampled.
    pub fn submit(&self, command: Bytes, done: impl Done) {
        if let Err(circumstance) = self.admit_command(&command) {
            self.failed.fetch_add(1, Ordering::Relaxed);
            return done(Err(circumstance), None);
        }
        self.proposed.fetch_add(1, Ordering::Relaxed);
        let (done, answering) = (Once(Some(done)), Answering(self.answered.clone()));
        let stopwatch = Trace::seems_sampled(&command)
            .then(|| Box::new(Stopwatch::start(self.wal.stats(), self.shared.clone())));
        let respond = Respond::new(move |result: WriteResult| {
            drop(answering);
            let took = stopwatch.and_then(|stopwatch| stopwatch.stop(result.as_ref().ok()?.log_id.index));
            done.call(outcome(result), took);
        });
        let payload = Payload { time: self.shared.clock.stamp(), command };
        self.proposals.put((payload, respond));
    }

    /// Passes queued proposals to Raft in batches, forever. Proposals that arrive together share one log write.
    ///
    /// A node with peers lingers for the clients that it has just responded to, if they tend to send their next write
    /// immediately (ADR 0014).
    pub async fn hand_over(&self) {
        let mut returns = Returns::default();
        let mut handed = 0;
        let mut everybody = ALL;
        loop {
            let alone = self.peers.is_empty();
            let batch = self.proposals.next(if alone { ALONE } else { everybody }).await;
            let (began, count) = (Instant::now(), batch.len());
            handed += count as u64;
            for (payload, respond) in batch {
                // The channel is larger than the bound on pending proposals, so this never has to wait. Unconstrained,
                // because a task that has used up its cooperative budget would see a full channel where there is none.
                let write = self.raft.client_write_ff(payload, Some(respond));
                if !matches!(tokio::task::unconstrained(write).now_or_never(), Some(Ok(()))) {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                }
            }
            everybody = ALL;
            if !alone && returns.expected() {
                let answered = timeout(SLOW, self.answered.reach(handed)).await.is_ok();
                let newcomers = self.proposals.len();
                everybody = newcomers + count;
                let until = Instant::now() + PATIENCE_ENDS.min(PATIENCE * began.elapsed());
                let back = answered && self.proposals.reach(everybody, until).await;
                returns.came(back && newcomers <= count / 8);
            }
        }
    }

    /// Returns the number of local proposals that have not completed.
    pub fn pending(&self) -> u64 {
        let answered = self.answered.count();
        self.proposed.load(Ordering::Relaxed).saturating_sub(answered)
    }

    fn admit_command(&self, command: &Bytes) -> Result<(), Circumstance> {
        self.check_running()?;
        let pending = self.pending();
        if pending >= PENDING && !(pending < PENDING_DRAIN && self.drains(command)) {
            return Err(Circumstance::Overloaded);
        }
        if !self.is_full() {
            self.live_when_full.store(0, Ordering::Relaxed);
        } else if !self.drains(command) && !self.is_session_within_allowance(command) {
            return Err(Circumstance::Full);
        }
        Ok(())
    }

    /// A worker needs a session to drain a queue. So a full disk admits sessions until the state has grown by a little.
    fn is_session_within_allowance(&self, command: &Bytes) -> bool {
        let Ok(command) = Command::decode(command) else { return false };
        let action = match command.action {
            Action::Proven(_, action) => *action,
            action => action,
        };
        let live = self.shared.read().store.live_bytes().max(1);
        let before = self.live_when_full.compare_exchange(0, live, Ordering::Relaxed, Ordering::Relaxed);
        matches!(action, Action::One(Operation::OpenSession(_) | Operation::UpdateSession(_)))
            && live < before.err().unwrap_or(live) + SESSIONS_ON_FULL_DISK
    }

    /// Returns whether this command only frees resources. Checked only when the node is overloaded or its disk is full.
    fn drains(&self, command: &Bytes) -> bool {
        let Ok(command) = Command::decode(command) else { return false };
        let drains = |operation| match operation {
            Operation::Delete(_) | Operation::DeleteRange(_) | Operation::CloseSession(_) => true,
            Operation::Program(bytes) => self.shared.read().store.program_drains(&bytes),
            Operation::Etcd(transaction) => transaction.drains(),
            Operation::Put(_)
            | Operation::Append(_)
            | Operation::Get(_)
            | Operation::OpenSession(_)
            | Operation::UpdateSession(_) => false,
        };
        let action = match command.action {
            Action::Proven(_, action) => *action,
            action => action,
        };
        match action {
            // Auth changes count too: an operator must be able to gain access to free space, and to revoke the access
            // of a client that fills it. A repeated receive uses a no-op to take over its messages, and a membership
            // change uses one to be authorized.
            Action::Noop
            | Action::Expire(_)
            | Action::Compact(_)
            | Action::Advance
            | Action::TakeBack(_)
            | Action::Access(_) => true,
            Action::Doubt(..)
            | Action::Configure(_)
            | Action::Raise(_)
            | Action::SetIncarnation(_)
            | Action::BeginEpoch(_)
            | Action::Proven(..) => false,
            Action::One(operation) => drains(operation),
            Action::Transaction(transaction) => {
                let mut operations = transaction.then.into_iter().chain(transaction.otherwise);
                operations.all(|operation| matches!(operation, Operation::Get(_)) || drains(operation))
            }
            Action::Etcd(ask) => ask.drains(),
            Action::Claim(claiming) => claiming.operation.is_none_or(drains),
        }
    }

    pub fn check_running(&self) -> Result<(), Circumstance> {
        if let Some(reason) = self.shared.failure() {
            return Err(Circumstance::Stopped(reason));
        }
        if self.shared.stopping() {
            return Err(Circumstance::ShuttingDown);
        }
        Ok(())
    }

    /// Waits briefly for a leader change.
    ///
    /// # Errors
    /// [`Unavailable::NoLeader`] if the deadline has passed.
    pub async fn pause(&self, deadline: Instant) -> Result<(), Circumstance> {
        let now = Instant::now();
        if now >= deadline {
            return Err(Circumstance::NoLeader);
        }
        let _timer = traced::during(Stage::NoLeader);
        let mut changes = self.shared.leader_changes();
        let until = deadline.min(now + LEADER_PAUSE);
        let _ = timeout_at(until, changes.changed()).await;
        Ok(())
    }

    pub async fn read_barrier(&self, deadline: Instant) -> Result<(), Circumstance> {
        let _timer = traced::during(Stage::Confirm);
        loop {
            self.check_running()?;
            match timeout_at(deadline, self.barrier.join()).await.map_err(|_| Circumstance::NoLeader)? {
                None => return Err(Circumstance::ShuttingDown),
                Some(Ok(index)) => {
                    return self.shared.index.wait(index, deadline).await.map_err(|_| Circumstance::Behind);
                }
                Some(Err(Circumstance::NoLeader)) => self.pause(deadline).await?,
                Some(Err(other)) => return Err(other),
            }
        }
    }
}

fn outcome(result: WriteResult) -> Result<Reply, Circumstance> {
    match result {
        Ok(response) => Ok(response.data),
        Err(ClientWriteError::ForwardToLeader(_)) => Err(Circumstance::NoLeader),
        Err(_) => Err(Circumstance::Lost),
    }
}

/// A log payload and the callback that receives its result.
pub type Proposal = (Payload, Respond<WriteResult>);

/// Counts the proposals that have completed since the node started.
#[derive(Default)]
pub struct Answered {
    count: AtomicU64,
    more: Notify,
}

impl Answered {
    fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Waits until `count` proposals have completed. Only one task may wait at a time.
    async fn reach(&self, count: u64) {
        while self.count() < count {
            self.more.notified().await;
        }
    }
}

/// Counts one proposal as completed when it is dropped.
struct Answering(Arc<Answered>);

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.count.fetch_add(1, Ordering::AcqRel);
        self.0.more.notify_one();
    }
}

/// A callback that receives the result of a proposal.
pub trait Done: FnOnce(Result<Reply, Circumstance>, Option<Took>) + Send + 'static {}

impl<F: FnOnce(Result<Reply, Circumstance>, Option<Took>) + Send + 'static> Done for F {}

/// Calls its callback with [`Unavailable::Lost`] if it is dropped unused, as when Raft stops with the proposal pending.
struct Once<F: Done>(Option<F>);

impl<F: Done> Once<F> {
    fn call(mut self, result: Result<Reply, Circumstance>, took: Option<Took>) {
        if let Some(done) = self.0.take() {
            done(result, took);
        }
    }
}

impl<F: Done> Drop for Once<F> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(Circumstance::Lost), None);
        }
    }
}
