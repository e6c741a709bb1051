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

use crate::bootstrap::data_dir;
use crate::leader::settings::{self, PartialSettings};
use crate::leader::{self, CheckpointMetrics, RenewalQueue};
use crate::maintenance::connectivity::{self, Connectivity};
use crate::membership;
use crate::membership::addresses::AddressNotices;
use crate::messages::{PeerFailure, PeerQuery, PeerRequest, PeerResponse};
use crate::node::housekeeping;
use crate::node::peer_service::{PeerHandler, PeerTracker, RaftRpcHandler};
use crate::node::{NodeStatus, Options, StartError, Unavailable};
use crate::request::propose::{CompletedProposals, Proposal};
use crate::restore::succession;
use crate::runtime::batch::BatchQueue;
use crate::runtime::{self, wall_clock};
use crate::state::read_barrier::ReadBarrier;
use crate::state::session_deadlines::SessionDeadlines;
use crate::state::shared::NodeShared;
use crate::state::state_machine::StateMachine;
use crate::storage::member_key::MemberKey;
use crate::storage::state_storage::{RaftSnapshotData, StateStorage};
use crate::storage::wal::Wal;
use crate::timing::Timing;
use crate::transport::{PeerClient, PeerServer, PeerServerLimits, RaftClientFactory};
use crate::types::{NodeId, RaftTypes};

pub type Raft = openraft::Raft<RaftTypes, StateMachine>;

/// The parts of a running node.
pub struct NodeInner {
    pub id: NodeId,
    pub cluster: u128,
    pub raft: Raft,
    pub timing: Timing,
    pub shared: Arc<NodeShared>,
    pub wal: Wal,
    pub disk: Arc<StateStorage>,
    pub peers: PeerClient,
    pub peer_tracker: Arc<PeerTracker>,
    pub key: MemberKey,
    /// The addresses that members have announced.
    pub notices: AddressNotices,
    pub rejoin: membership::rejoin::RejoinState,
    /// The store's live bytes when the disk was found full; 0 while it is not.
    pub live_when_full: AtomicU64,
    /// Held on the leader for the duration of a membership change.
    pub membership_lock: tokio::sync::Mutex<()>,
    /// Limits the warnings about membership changes that cannot commit.
    pub blocked_changes: crate::transport::KeyedLogThrottle<&'static str>,
    pub barrier: Arc<ReadBarrier<Unavailable>>,
    pub connectivity: Connectivity,
    pub renewals: RenewalQueue,
    pub proposals: BatchQueue<Proposal>,
    /// The expiry deadlines of all sessions, while this node is the leader.
    deadlines: Mutex<Option<SessionDeadlines>>,
    /// How far the wall clocks of the voters are ahead of log time, in milliseconds, while this node leads.
    clocks: Mutex<BTreeMap<NodeId, i64>>,
    pub settings_flags: PartialSettings,
    pub bootstrap_quota: u64,
    pub holds_feature_level: bool,
    /// Held on the leader for the duration of a change to the cluster settings.
    pub settings_lock: Arc<tokio::sync::Mutex<()>>,
    pub checkpoint_bytes: u64,
    pub checkpoint_interval: Duration,
    pub keep_entries: u64,
    pub keep_bytes: u64,
    pub proposed: AtomicU64,
    pub completed: Arc<CompletedProposals>,
    pub failed: AtomicU64,
    pub leader_changes: AtomicU64,
    /// This node is the leader, but has not heard from a majority for longer than a brief disruption would explain.
    pub majority_lost: AtomicBool,
    pub sessions_expired: AtomicU64,
    pub checkpoint_metrics: Arc<CheckpointMetrics>,
    server: Mutex<Option<PeerServer>>,
    tasks: Mutex<Vec<runtime::Task<()>>>,
}

impl NodeInner {
    pub async fn start(options: Options, program: fn() -> Box<dyn Program>) -> Result<Arc<Self>, StartError> {
        let timing = options.timing;
        let config = config(timing)
            .validate()
            .map_err(|error| StartError::Refused(format!("invalid Raft timing: {error}")))?;
        let listener = runtime::Listener::bind(options.peer_listen)
            .await
            .map_err(|reason| StartError::Listen { address: options.peer_listen, reason })?;
        let identity = data_dir::read_or_create_identity(&options)?;
        let has_tried = MemberKey::exists_in(&options.data);
        let key = MemberKey::read_or_generate(&options.data).map_err(|error| {
            StartError::Data(format!(
                "cannot read or create the member key in {}: {error}",
                options.data.display()
            ))
        })?;
        let (wal, disk, applied) = {
            let (data, identity, segment_bytes) =
                (options.data.clone(), identity.clone(), options.segment_bytes);
            runtime::spawn_blocking(move || data_dir::open_storage(&data, &identity, segment_bytes, program))
                .await
                .map_err(|error| StartError::Data(error.to_string()))??
        };
        let shared = Arc::new(NodeShared::new(applied));
        let seen =
            Arc::new(PeerTracker::new(&identity, wal.clone(), shared.clone(), options.data.clone(), timing));
        let peers = PeerClient::new(seen.clone(), options.keyring.clone());
        for (id, member) in identity.members.iter().filter(|(id, _)| *id != identity.node) {
            peers.set_member(*id, member);
        }
        let raft = Raft::new(
            identity.node,
            Arc::new(config),
            RaftClientFactory::<RaftSnapshotData>::new(peers.clone()),
            wal.clone(),
            StateMachine::new(
                shared.clone(),
                disk.clone(),
                options.refuse_entries.clone(),
                options.data.clone(),
            ),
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
            peer_tracker: seen,
            key,
            notices: AddressNotices::default(),
            rejoin: membership::rejoin::RejoinState::default(),
            live_when_full: AtomicU64::default(),
            membership_lock: tokio::sync::Mutex::default(),
            blocked_changes: crate::transport::KeyedLogThrottle::default(),
            barrier: ReadBarrier::new(),
            connectivity: Connectivity::default(),
            renewals: RenewalQueue::default(),
            proposals: BatchQueue::default(),
            deadlines: Mutex::default(),
            clocks: Mutex::default(),
            settings_flags: options.settings_flags.clone(),
            bootstrap_quota: options.bootstrap_quota,
            holds_feature_level: options.holds_feature_level,
            settings_lock: Arc::default(),
            checkpoint_bytes: options.checkpoint_bytes,
            checkpoint_interval: options.checkpoint_interval,
            keep_entries: options.keep_entries,
            keep_bytes: options.keep_bytes,
            proposed: AtomicU64::default(),
            completed: Arc::default(),
            failed: AtomicU64::default(),
            leader_changes: AtomicU64::default(),
            majority_lost: AtomicBool::default(),
            sessions_expired: AtomicU64::default(),
            checkpoint_metrics: Arc::default(),
            server: Mutex::default(),
            tasks: Mutex::default(),
        });
        let raft = RaftRpcHandler {
            raft: node.raft.clone(),
            seen: node.peer_tracker.clone(),
            wal: node.wal.stats(),
        };
        let door = PeerHandler { raft, node: Arc::downgrade(&node) };
        let mut limits = PeerServerLimits::default();
        // The handshake covers TLS, the hello exchange, and the check for a second process with the same identity.
        limits.handshake = timing.with_round_trips(limits.handshake, 8);
        let server = PeerServer::start(listener, limits, node.peers.clone(), Arc::new(door));
        *node.server.lock().unwrap_or_else(PoisonError::into_inner) = Some(server);
        node.check_no_cluster_expects_this_address(&identity, &options, has_tried).await?;
        node.announce_initial_addresses(&identity, &options).await?;
        node.spawn_tasks(identity.votes);
        node.bootstrap(identity).await?;
        Ok(node)
    }

    fn spawn_tasks(self: &Arc<Self>, votes: bool) {
        let mut tasks = leader::background_tasks(self);
        tasks.push(housekeeping::mirror_raft_state(self.clone()).boxed());
        tasks.push(succession::run(self.clone()).boxed());
        tasks.push(housekeeping::sweep(self.clone()).boxed());
        tasks.push(connectivity::run(self.clone()).boxed());
        tasks.push(crate::membership::round_trip::run(self.clone()).boxed());
        tasks.push(membership::gossip::run(self.clone()).boxed());
        tasks.push(membership::finish_joint_consensus(self.clone()).boxed());
        tasks.push(membership::no_leader::run(self.clone()).boxed());
        if votes {
            tasks.push(membership::ask_for_a_vote(self.clone()).boxed());
        }
        let node = self.clone();
        tasks.push(async move { node.run_proposal_batcher().await }.boxed());
        let node = self.clone();
        tasks.push(async move { node.barrier.serve(|| node.fetch_read_index()).await }.boxed());
        let (wal, shared) = (self.wal.clone(), self.shared.clone());
        tasks.push(async move { shared.fail(&wal.failed().await) }.boxed());
        let spawn = |task| {
            let shared = self.shared.clone();
            runtime::spawn(housekeeping::stop_node_on_panic(task, move |reason| shared.fail(reason)))
        };
        *self.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks.into_iter().map(spawn).collect();
    }

    /// Runs one read-index round on behalf of all waiting reads.
    async fn fetch_read_index(&self) -> Result<u64, Unavailable> {
        let leader = self.leader().ok_or(Unavailable::NoLeader)?;
        if leader == self.id {
            return self.confirm_leadership().await;
        }
        // The leader may have to finish one quorum round and then run another.
        let timeout = self.timing.read_round_timeout();
        let rounds = 2 * self.peers.round_trip(leader).unwrap_or_default();
        let deadline = Instant::now() + timeout + rounds.min(timeout);
        match self.call_peer(leader, &PeerRequest::Query(PeerQuery::ReadIndex), deadline).await {
            Ok(PeerResponse::ReadIndex(index)) => Ok(index),
            Ok(PeerResponse::Failed(failure)) => Err(match failure.into() {
                Unavailable::Overloaded => Unavailable::Overloaded,
                _ => Unavailable::NoLeader,
            }),
            // A read has no effect that could be unknown.
            _ => Err(Unavailable::NoLeader),
        }
    }

    /// Handles a query on this node. Queries that need the leader return `Failed(NotLeader)` on other nodes.
    pub async fn handle_query(self: &Arc<Self>, query: PeerQuery, deadline: Instant) -> PeerResponse {
        match query {
            PeerQuery::Hashes => return PeerResponse::Hashes(self.shared.hashes()),
            PeerQuery::FeatureLevel => {
                return PeerResponse::FeatureLevel(leader::feature_level::offered(self));
            }
            PeerQuery::VotedTerm => return PeerResponse::VotedTerm(self.voted_term()),
            PeerQuery::WallClock => return PeerResponse::WallClock(wall_clock()),
            PeerQuery::Gossip(news) => return PeerResponse::Gossip(self.exchange_gossip(news)),
            PeerQuery::Settings(None) => return PeerResponse::Settings(self.settings_flags.clone()),
            _ => {}
        }
        if !self.is_leader() {
            return PeerResponse::Failed(PeerFailure::NotLeader);
        }
        match query {
            PeerQuery::ReadIndex => match self.barrier.join().await {
                Some(Ok(index)) => PeerResponse::ReadIndex(index),
                Some(Err(cause)) => PeerResponse::Failed(PeerFailure::from(&cause)),
                None => PeerResponse::Failed(PeerFailure::Stopping),
            },
            PeerQuery::Renew(session) => {
                let (done, response) = tokio::sync::oneshot::channel();
                self.renewals.enqueue(session, deadline, move |response| {
                    let _ = done.send(response);
                });
                match timeout_at(deadline, response).await {
                    Ok(response) => response.unwrap_or(PeerResponse::Failed(PeerFailure::Stopping)),
                    Err(_) => PeerResponse::Failed(PeerFailure::NotLeader),
                }
            }
            PeerQuery::RemainingTtls(sessions) => PeerResponse::RemainingTtls(self.remaining_ttls(&sessions)),
            PeerQuery::AddLearner(_)
            | PeerQuery::Promote(_)
            | PeerQuery::Remove(_)
            | PeerQuery::Transfer(_)
            | PeerQuery::SetClientUrl(..) => self.change_members_on_leader(query, deadline).await,
            PeerQuery::Settings(Some(change)) => settings::change_on_leader(self, *change, deadline).await,
            PeerQuery::Hashes
            | PeerQuery::FeatureLevel
            | PeerQuery::VotedTerm
            | PeerQuery::WallClock
            | PeerQuery::Settings(None)
            | PeerQuery::Gossip(_) => {
                unreachable!("these queries are handled above")
            }
        }
    }

    fn remaining_ttls(&self, sessions: &[SessionId]) -> Vec<Option<Millis>> {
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
        self.server.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(PeerServer::address)
    }

    pub fn deadlines(&self) -> MutexGuard<'_, Option<SessionDeadlines>> {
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
        self.shared.leader().filter(|leader| {
            if *leader == self.id { !alone() } else { self.peer_tracker.heard_leader_recently() }
        })
    }

    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.shared.leader() == Some(self.id)
    }

    /// Returns whether the disk has no space for the log or the checkpoint to grow.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.wal.is_full() || self.disk.is_full()
    }

    pub fn status(&self) -> NodeStatus {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let applied = self.shared.read();
        let store = &applied.store;
        NodeStatus {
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
            lacks_hash_majority: self.shared.lacks_hash_majority.load(Ordering::Acquire),
            full: self.wal.is_full(),
            state_full: self.disk.is_full(),
            stopped: self.shared.failure(),
        }
    }

    pub async fn shutdown(&self) {
        if self.shared.failure().is_none() {
            let _ = self.hand_over_leadership(Instant::now() + self.timing.handover_timeout()).await;
        }
        self.shared.stop();
        let _ = self.raft.shutdown().await;
        if let Some(server) = self.server.lock().unwrap_or_else(PoisonError::into_inner).take() {
            server.close();
        }
        self.peers.close();
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        futures::future::join_all(tasks.into_iter().map(runtime::Task::abort)).await;
        // These proposals never reached Raft. Dropping them reports an error to their callers.
        drop(self.proposals.take());
        if self.shared.failure().is_none()
            && let Err(error) = leader::checkpoint_now(self).await
        {
            tracing::warn!(%error, "cannot write the final checkpoint; the log will be replayed at the next start");
        }
        let (disk, seen) = (self.disk.clone(), self.peer_tracker.clone());
        let _ = runtime::spawn_blocking(move || (disk.close(), seen.save())).await;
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
