//! Assembles a running node from its parts, starts its background tasks, and shuts it down.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::{Millis, Program, SessionId};
use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use tokio::time::{Instant, timeout_at};

use crate::contact::{self, Contact};
use crate::disk::{Disk, SnapshotData};
use crate::forward::{Answer, Ask, Failure, Request};
use crate::gather::Gather;
use crate::key::Key;
use crate::leader::deadlines::Deadlines;
use crate::leader::settings::{self, Wishes};
use crate::leader::{self, CheckpointFigures, Renewals};
use crate::machine::Machine;
use crate::members;
use crate::members::place::Board;
use crate::network::{Dialer, Limits, Peers, Server};
use crate::node::{Circumstance, Options, StartError, Status};
use crate::opening;
use crate::peers::{Door, PeersSeen, RaftDoor};
use crate::propose::{Answered, Proposal};
use crate::read_barrier::ReadBarrier;
use crate::shared::Shared;
use crate::succession;
use crate::timing::Timing;
use crate::types::{NodeId, Types};
use crate::upkeep;
use crate::wal::Wal;
use crate::world::{self, wall};

pub type Raft = openraft::Raft<Types, Machine>;

/// The parts of a running node.
pub struct Inner {
    pub id: NodeId,
    pub cluster: u128,
    pub raft: Raft,
    pub timing: Timing,
    pub shared: Arc<Shared>,
    pub wal: Wal,
    pub disk: Arc<Disk>,
    pub peers: Peers,
    pub peers_seen: Arc<PeersSeen>,
    pub key: Key,
    /// The addresses that members have announced.
    pub board: Board,
    pub rejoin: members::rejoin::Rejoin,
    /// The store's live bytes when the disk was found full; 0 while it is not.
    pub live_when_full: AtomicU64,
    /// Held on the leader for the duration of a membership change.
    pub changing: tokio::sync::Mutex<()>,
    /// Limits the warnings about membership changes that cannot commit.
    pub blocked_changes: crate::network::Seldom<&'static str>,
    pub barrier: Arc<ReadBarrier<Circumstance>>,
    pub contact: Contact,
    pub renewals: Renewals,
    pub proposals: Gather<Proposal>,
    /// The expiry deadlines of all sessions, while this node is the leader.
    deadlines: Mutex<Option<Deadlines>>,
    /// How far the wall clocks of the voters are ahead of log time, in milliseconds, while this node leads.
    clocks: Mutex<BTreeMap<NodeId, i64>>,
    pub wishes: Wishes,
    pub founding_quota: u64,
    pub holds_level: bool,
    /// Held on the leader for the duration of a change to the cluster settings.
    pub settling: Arc<tokio::sync::Mutex<()>>,
    pub checkpoint_bytes: u64,
    pub checkpoint_interval: Duration,
    pub keep_entries: u64,
    pub keep_bytes: u64,
    pub proposed: AtomicU64,
    pub answered: Arc<Answered>,
    pub failed: AtomicU64,
    pub leader_changes: AtomicU64,
    /// This node is the leader, but has not heard from a majority for longer than a brief disruption would explain.
    pub majority_lost: AtomicBool,
    pub sessions_expired: AtomicU64,
    pub checkpoint_figures: Arc<CheckpointFigures>,
    server: Mutex<Option<Server>>,
    tasks: Mutex<Vec<world::Task<()>>>,
}

impl Inner {
    pub async fn start(options: Options, program: fn() -> Box<dyn Program>) -> Result<Arc<Self>, StartError> {
        let timing = options.timing;
        let config = config(timing)
            .validate()
            .map_err(|error| StartError::Refused(format!("invalid Raft timing: {error}")))?;
        let listener = world::Listener::bind(options.peer_listen)
            .await
            .map_err(|reason| StartError::Listen { address: options.peer_listen, reason })?;
        let identity = opening::identify(&options)?;
        let has_tried = Key::is_in(&options.data);
        let key = Key::of(&options.data).map_err(|error| {
            StartError::Data(format!(
                "cannot read or create the member key in {}: {error}",
                options.data.display()
            ))
        })?;
        let (wal, disk, applied) = {
            let (data, identity, segment_bytes) =
                (options.data.clone(), identity.clone(), options.segment_bytes);
            world::spawn_blocking(move || opening::open(&data, &identity, segment_bytes, program))
                .await
                .map_err(|error| StartError::Data(error.to_string()))??
        };
        let shared = Arc::new(Shared::new(applied));
        let seen =
            Arc::new(PeersSeen::new(&identity, wal.clone(), shared.clone(), options.data.clone(), timing));
        let peers = Peers::new(seen.clone(), options.keyring.clone());
        for (id, member) in identity.members.iter().filter(|(id, _)| *id != identity.node) {
            peers.learn(*id, member);
        }
        let raft = Raft::new(
            identity.node,
            Arc::new(config),
            Dialer::<SnapshotData>::new(peers.clone()),
            wal.clone(),
            Machine::new(shared.clone(), disk.clone(), options.refuse_entries.clone(), options.data.clone()),
        )
        .await
        .map_err(|error| {
            StartError::Data(format!("cannot start from {}: {error}", options.data.display()))
        })?;
        let node = Arc::new(Self {
            id: identity.node,
            cluster: identity.cluster,
            raft,
            timing,
            shared,
            wal,
            disk,
            peers,
            peers_seen: seen,
            key,
            board: Board::default(),
            rejoin: members::rejoin::Rejoin::default(),
            live_when_full: AtomicU64::default(),
            changing: tokio::sync::Mutex::default(),
            blocked_changes: crate::network::Seldom::default(),
            barrier: ReadBarrier::new(),
            contact: Contact::default(),
            renewals: Renewals::default(),
            proposals: Gather::default(),
            deadlines: Mutex::default(),
            clocks: Mutex::default(),
            wishes: options.wishes.clone(),
            founding_quota: options.founding_quota,
            holds_level: options.holds_level,
            settling: Arc::default(),
            checkpoint_bytes: options.checkpoint_bytes,
            checkpoint_interval: options.checkpoint_interval,
            keep_entries: options.keep_entries,
            keep_bytes: options.keep_bytes,
            proposed: AtomicU64::default(),
            answered: Arc::default(),
            failed: AtomicU64::default(),
            leader_changes: AtomicU64::default(),
            majority_lost: AtomicBool::default(),
            sessions_expired: AtomicU64::default(),
            checkpoint_figures: Arc::default(),
            server: Mutex::default(),
            tasks: Mutex::default(),
        });
        let raft = RaftDoor { raft: node.raft.clone(), seen: node.peers_seen.clone(), wal: node.wal.stats() };
        let door = Door { raft, node: Arc::downgrade(&node) };
        let mut limits = Limits::default();
        // The handshake covers TLS, the hello exchange, and the check for a second process with the same identity.
        limits.handshake = timing.with_round_trips(limits.handshake, 8);
        let server = Server::start(listener, limits, node.peers.clone(), Arc::new(door));
        *node.server.lock().unwrap_or_else(PoisonError::into_inner) = Some(server);
        node.check_that_nobody_misses_it(&identity, &options, has_tried).await?;
        node.post_first_notices(&identity, &options).await?;
        node.spawn_tasks(identity.votes);
        node.bootstrap(identity).await?;
        Ok(node)
    }

    fn spawn_tasks(self: &Arc<Self>, votes: bool) {
        let mut tasks = leader::duties(self);
        tasks.push(upkeep::mirror(self.clone()).boxed());
        tasks.push(succession::run(self.clone()).boxed());
        tasks.push(upkeep::sweep(self.clone()).boxed());
        tasks.push(contact::run(self.clone()).boxed());
        tasks.push(crate::round_trip::run(self.clone()).boxed());
        tasks.push(members::news::run(self.clone()).boxed());
        tasks.push(members::finish(self.clone()).boxed());
        tasks.push(members::absent::run(self.clone()).boxed());
        if votes {
            tasks.push(members::ask_for_a_vote(self.clone()).boxed());
        }
        let node = self.clone();
        tasks.push(async move { node.hand_over().await }.boxed());
        let node = self.clone();
        tasks.push(async move { node.barrier.serve(|| node.round()).await }.boxed());
        let (wal, shared) = (self.wal.clone(), self.shared.clone());
        tasks.push(async move { shared.fail(&wal.failed().await) }.boxed());
        let spawn = |task| {
            let shared = self.shared.clone();
            world::spawn(upkeep::vital(task, move |reason| shared.fail(reason)))
        };
        *self.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks.into_iter().map(spawn).collect();
    }

    /// Runs one read-index round on behalf of all waiting reads.
    async fn round(&self) -> Result<u64, Circumstance> {
        let leader = self.leader().ok_or(Circumstance::NoLeader)?;
        if leader == self.id {
            return self.confirm().await;
        }
        // The leader may have to finish one quorum round and then run another.
        let timeout = self.timing.read_round_timeout();
        let rounds = 2 * self.peers.round_trip(leader).unwrap_or_default();
        let deadline = Instant::now() + timeout + rounds.min(timeout);
        match self.ask(leader, &Request::Ask(Ask::Barrier), deadline).await {
            Ok(Answer::Index(index)) => Ok(index),
            Ok(Answer::Failed(failure)) => Err(match failure.into() {
                Circumstance::Overloaded => Circumstance::Overloaded,
                _ => Circumstance::NoLeader,
            }),
            // A read has no effect that could be unknown.
            _ => Err(Circumstance::NoLeader),
        }
    }

    /// Handles a query on this node. Queries that need the leader return `Failed(NotLeader)` on other nodes.
    pub async fn answer(self: &Arc<Self>, ask: Ask, deadline: Instant) -> Answer {
        match ask {
            Ask::Hashes => return Answer::Hashes(self.shared.hashes()),
            Ask::Level => return Answer::Level(leader::level::offered(self)),
            Ask::Voted => return Answer::Voted(self.voted()),
            Ask::Clock => return Answer::Clock(wall()),
            Ask::News(news) => return Answer::News(self.exchange(news)),
            Ask::Settings(None) => return Answer::Settings(self.wishes.clone()),
            _ => {}
        }
        if !self.leads() {
            return Answer::Failed(Failure::NotLeader);
        }
        match ask {
            Ask::Barrier => match self.barrier.join().await {
                Some(Ok(index)) => Answer::Index(index),
                Some(Err(circumstance)) => Answer::Failed(Failure::from(&circumstance)),
                None => Answer::Failed(Failure::Stopping),
            },
            Ask::Renew(session) => {
                let (done, answer) = tokio::sync::oneshot::channel();
                self.renewals.enqueue(session, deadline, move |answer| {
                    let _ = done.send(answer);
                });
                match timeout_at(deadline, answer).await {
                    Ok(answer) => answer.unwrap_or(Answer::Failed(Failure::Stopping)),
                    Err(_) => Answer::Failed(Failure::NotLeader),
                }
            }
            Ask::Validity(sessions) => Answer::Validity(self.remaining(&sessions)),
            Ask::Admit(_) | Ask::Promote(_) | Ask::Remove(_) | Ask::Transfer(_) | Ask::Introduce(..) => {
                self.change_members_here(ask, deadline).await
            }
            Ask::Settings(Some(change)) => settings::change_here(self, *change, deadline).await,
            Ask::Hashes | Ask::Level | Ask::Voted | Ask::Clock | Ask::Settings(None) | Ask::News(_) => {
                unreachable!("these queries are handled above")
            }
        }
    }

    fn remaining(&self, sessions: &[SessionId]) -> Vec<Option<Millis>> {
        let applied = self.shared.read();
        let (deadlines, now) = (self.deadlines(), Instant::now());
        let left = |id: &SessionId| deadlines.as_ref()?.remaining(applied.store.session(*id)?, now);
        sessions
            .iter()
            .map(|id| left(id).map(|left| Millis(u64::try_from(left.as_millis()).unwrap_or(0))))
            .collect()
    }

    /// Returns the address on which this node listens for peers.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(Server::address)
    }

    pub fn deadlines(&self) -> MutexGuard<'_, Option<Deadlines>> {
        self.deadlines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn clocks(&self) -> MutexGuard<'_, BTreeMap<NodeId, i64>> {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the leader to send requests to. A leader that has lost its majority does not count, although Raft may
    /// keep it in the leader state indefinitely.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let alone = || self.majority_lost.load(Ordering::Acquire);
        self.shared
            .leader()
            .filter(|leader| if *leader == self.id { !alone() } else { self.peers_seen.leader_audible() })
    }

    #[must_use]
    pub fn leads(&self) -> bool {
        self.shared.leader() == Some(self.id)
    }

    /// Returns whether the disk has no space for the log or the checkpoint to grow.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.wal.is_full() || self.disk.is_full()
    }

    pub fn status(&self) -> Status {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let applied = self.shared.read();
        let store = &applied.store;
        Status {
            id: self.id,
            cluster: self.cluster,
            term: metrics.current_term,
            // The mirrored leader may be outdated. Do not report the leader of another term with this term.
            leader: self.leader().filter(|leader| metrics.current_leader == Some(*leader)),
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            applied: applied.position.map_or(0, |id| id.index),
            checkpointed: self.shared.checkpointed.load(Ordering::Acquire),
            purged: self.wal.stamp().purged.map_or(0, |id| id.index),
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            epoch: store.epoch().0,
            incarnation: store.incarnation(),
            hash: store.hash(),
            live_bytes: store.live_bytes(),
            settings: store.settings().clone(),
            diverged: self.shared.diverged.load(Ordering::Acquire),
            doubted: self.shared.doubted.load(Ordering::Acquire),
            full: self.wal.is_full(),
            state_full: self.disk.is_full(),
            stopped: self.shared.failure(),
        }
    }

    pub async fn shutdown(&self) {
        if self.shared.failure().is_none() {
            let _ = self.let_another_lead(Instant::now() + self.timing.handover_timeout()).await;
        }
        self.shared.stop();
        let _ = self.raft.shutdown().await;
        if let Some(server) = self.server.lock().unwrap_or_else(PoisonError::into_inner).take() {
            server.close();
        }
        self.peers.close();
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        futures::future::join_all(tasks.into_iter().map(world::Task::abort)).await;
        // These proposals never reached Raft. Dropping them reports an error to their callers.
        drop(self.proposals.take());
        if self.shared.failure().is_none()
            && let Err(error) = leader::checkpoint_now(self).await
        {
            tracing::warn!(%error, "cannot write the final checkpoint; the log will be replayed at the next start");
        }
        let (disk, seen) = (self.disk.clone(), self.peers_seen.clone());
        let _ = world::spawn_blocking(move || (disk.close(), seen.save())).await;
    }
}

/// Builds openraft's configuration. ADR 0001 explains the values that differ from openraft's defaults.
fn config(timing: Timing) -> Config {
    Config {
        cluster_name: "coracle".into(),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        max_payload_entries: 1024,
        max_append_entries: Some(4096),
        api_batch_capacity: 4096,
        api_channel_size: Some(8192),
        snapshot_policy: SnapshotPolicy::Never,
        install_snapshot_timeout: 600_000,
        // Only the checkpoint task decides which entries may be purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 4096,
        allow_log_reversion: Some(false),
        ..timing.raft_config()
    }
}
