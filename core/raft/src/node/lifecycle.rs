//! Assembles a running node from its parts, starts its background tasks, and shuts it down.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

use coracle_store::Program;
use futures::FutureExt;
use openraft::{Config, SnapshotPolicy};
use tokio::time::Instant;

use crate::availability;
use crate::bootstrap::data_dir;
use crate::errors::StartError;
use crate::leader;
use crate::maintenance::{self, checkpoints};
use crate::membership;
use crate::node::housekeeping;
use crate::node::peer_service::{PeerHandler, RaftRpcHandler};
use crate::options::Options;
use crate::restore::succession;
use crate::runtime;
use crate::runtime::batch::BatchQueue;
use crate::state::addresses::{AddressNotices, RejoinState};
use crate::state::availability::Availability;
use crate::state::history_budget::SharedHistoryBudget;
use crate::state::history_source::HistorySource;
use crate::state::host::HostHealth;
use crate::state::inner::{NodeInner, Raft};
use crate::state::peer_tracker::PeerTracker;
use crate::state::queues::RenewalQueue;
use crate::state::read_barrier::ReadBarrier;
use crate::state::shared::NodeShared;
use crate::state::state_machine::StateMachine;
use crate::storage::identity::NodeIdentity;
use crate::storage::member_key::MemberKey;
use crate::storage::state_storage::RaftSnapshotData;
use crate::timing::Timing;
use crate::transport::{PeerClient, PeerServer, PeerServerLimits, RaftClientFactory};

impl NodeInner {
    pub async fn start(options: Options, program: fn() -> Box<dyn Program>) -> Result<Arc<Self>, StartError> {
        let timing = options.timing;
        let rejection = data_dir::read_rejection(&options.data)?;
        let config = Config { enable_elect: rejection.is_none(), ..config(timing) }
            .validate()
            .map_err(|error| StartError::Refused(format!("invalid Raft timing: {error}")))?;

        let listener = runtime::Listener::bind(options.peer_listen)
            .await
            .map_err(|reason| StartError::Listen { address: options.peer_listen, reason })?;
        let identity = data_dir::read_or_create_identity(&options)?;
        let has_tried = MemberKey::exists_in(&options.data);
        let key = data_dir::read_or_create_key(&options.data)?;
        let (wal, disk, applied, archive) = data_dir::open(&options, &identity, &key, program).await?;
        data_dir::record_peer_auth(&identity, &options);

        let shared = Arc::new(NodeShared::new(applied, archive));
        let peer_tracker =
            Arc::new(PeerTracker::new(&identity, wal.clone(), shared.clone(), options.data.clone(), timing));
        let peers = peer_client(&identity, &options, peer_tracker.clone());

        let state_machine = StateMachine::new(shared.clone(), disk.clone(), identity.node, &options);
        let network =
            RaftClientFactory::<RaftSnapshotData>::new(peers.clone()).with_window(options.max_pending_bytes);
        let raft =
            Raft::new(identity.node, Arc::new(config), network, wal.clone(), state_machine).await.map_err(
                |error| StartError::Data(format!("cannot start from {}: {error}", options.data.display())),
            )?;

        let node = Arc::new(Self {
            id: identity.node,
            cluster: identity.cluster,
            raft,
            timing,
            shared,
            wal,
            disk,
            peers,
            peer_tracker,
            directory: data_dir::report(&identity, &options, &key),
            key,
            notices: AddressNotices::default(),
            rejoin: RejoinState::default(),
            host: HostHealth::default(),
            live_when_full: AtomicU64::default(),
            membership_lock: tokio::sync::Mutex::default(),
            blocked_changes: crate::transport::KeyedLogThrottle::default(),
            barrier: ReadBarrier::new(),
            availability: Availability::default(),
            renewals: RenewalQueue::default(),
            proposals: BatchQueue::default(),
            deadlines: Mutex::default(),
            renewal_to_log: tokio::sync::Notify::new(),
            clocks: Mutex::default(),
            history_budget: SharedHistoryBudget::default(),
            history_source: HistorySource::default(),
            settings_flags: options.settings_flags.clone(),
            bootstrap_settings: options.bootstrap_settings.clone(),
            holds_feature_level: options.holds_feature_level,
            settings_lock: Arc::default(),
            checkpoint_bytes: options.checkpoint_bytes,
            checkpoint_interval: options.checkpoint_interval,
            keep_entries: options.keep_entries,
            keep_bytes: options.keep_bytes,
            pending: Arc::default(),
            max_pending_bytes: options.max_pending_bytes,
            failed: AtomicU64::default(),
            leader_changes: AtomicU64::default(),
            leaders_seen: AtomicU64::default(),
            sessions_expired: AtomicU64::default(),
            checkpoint_metrics: Arc::default(),
            server: Mutex::default(),
            tasks: Mutex::default(),
        });

        match rejection {
            None => node.enter_cluster(listener, identity, &options, has_tried).await?,
            // The node neither dials nor listens. It exists only so that the server can decide what follows.
            Some(rejection) => node.shared.fail_as_rejected(rejection, &options.data),
        }
        Ok(node)
    }

    async fn enter_cluster(
        self: &Arc<Self>,
        listener: runtime::Listener,
        identity: NodeIdentity,
        options: &Options,
        has_tried: bool,
    ) -> Result<(), StartError> {
        self.serve_peers(listener);
        self.check_no_cluster_expects_this_address(&identity, options, has_tried).await?;
        self.announce_initial_addresses(&identity, options).await?;
        self.spawn_tasks(identity.votes, &options.data);
        self.bootstrap(identity).await
    }

    fn serve_peers(self: &Arc<Self>, listener: runtime::Listener) {
        let raft = RaftRpcHandler {
            raft: self.raft.clone(),
            seen: self.peer_tracker.clone(),
            log: self.committed_log(),
        };
        let handler = PeerHandler { raft, node: Arc::downgrade(self) };
        let mut limits = PeerServerLimits::default();
        // The handshake covers TLS, the hello exchange, and the check for a second process with the same identity.
        limits.handshake = self.timing.with_round_trips(limits.handshake, 8);
        let server = PeerServer::start(listener, limits, self.peers.clone(), Arc::new(handler));
        *self.server.lock().unwrap_or_else(PoisonError::into_inner) = Some(server);
    }

    fn spawn_tasks(self: &Arc<Self>, votes: bool, data: &std::path::Path) {
        let mut tasks = leader::background_tasks(self);
        tasks.extend(availability::background_tasks(self));
        tasks.extend(maintenance::background_tasks(self));
        tasks.push(housekeeping::mirror_raft_state(self.clone()).boxed());
        tasks.push(succession::run(self.clone()).boxed());
        tasks.push(housekeeping::sweep(self.clone()).boxed());
        tasks.push(membership::round_trip::run(self.clone()).boxed());
        tasks.push(membership::failover::run(self.clone()).boxed());
        tasks.push(membership::gossip::run(self.clone()).boxed());
        tasks.push(membership::hints::save(self.clone(), data.to_owned()).boxed());
        tasks.push(membership::finish_joint_consensus(self.clone()).boxed());
        tasks.push(membership::no_leader::run(self.clone()).boxed());
        if votes {
            tasks.push(membership::ask_for_a_vote(self.clone()).boxed());
        }

        let node = self.clone();
        tasks.push(async move { node.run_proposal_batcher().await }.boxed());
        let node = self.clone();
        tasks.push(async move { node.barrier.serve(|| node.fetch_read_index()).await }.boxed());
        tasks.push(maintenance::rejection::run(self.clone(), data.to_owned()).boxed());

        let wal = self.wal.clone();
        let shared = self.shared.clone();
        tasks.push(async move { shared.fail(&wal.failed().await) }.boxed());
        let shared = self.shared.clone();
        tasks.push(async move { shared.fail(&shared.archive.failed().await) }.boxed());

        let spawn = |task| {
            let shared = self.shared.clone();
            runtime::spawn(housekeeping::stop_node_on_panic(task, move |reason| shared.fail(reason)))
        };
        *self.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks.into_iter().map(spawn).collect();
    }

    pub async fn shutdown(&self) {
        if self.shared.failure().is_none() {
            let _ = self.hand_over_leadership(Instant::now() + self.timing.handover_timeout()).await;
        }

        self.shared.stop();
        let _ = self.raft.shutdown().await;
        self.disconnect();

        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        // Cancelling a checkpoint that waits for the archive would rule out the final one.
        let checkpoint = match self.shared.failure() {
            None => Some(self.shared.has_lost_delta.lock().await),
            Some(_) => None,
        };
        futures::future::join_all(tasks.into_iter().map(runtime::Task::abort)).await;
        drop(checkpoint);

        // These proposals never reached Raft. Dropping them reports an error to their callers.
        drop(self.proposals.take());
        if self.shared.failure().is_none()
            && let Err(error) = checkpoints::write(self).await
        {
            tracing::warn!(%error, "cannot write the final checkpoint; the log will be replayed at the next start");
        }

        self.shared.archive.close().await;
        let disk = self.disk.clone();
        let seen = self.peer_tracker.clone();
        let _ = runtime::spawn_blocking(move || (disk.close(), seen.save())).await;
    }
}

/// Returns the client for calls to peers, which knows the other initial members.
fn peer_client(identity: &NodeIdentity, options: &Options, tracker: Arc<PeerTracker>) -> PeerClient {
    let peers = PeerClient::new(tracker, options.keyring.clone());
    for (id, member) in identity.members.iter().filter(|(id, _)| *id != identity.node) {
        peers.set_member(*id, member);
    }
    peers
}

/// Builds openraft's configuration. `docs/internals/design/replication.md` explains the values that differ from
/// openraft's defaults.
fn config(timing: Timing) -> Config {
    Config {
        cluster_name: "coracle".into(),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        max_payload_entries: 1024,
        max_append_entries: Some(4096),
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
