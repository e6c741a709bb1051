//! The node's side of the peer transport: validates peers in the handshake, and handles Raft RPCs and forwarded
//! requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use coracle_store::{Epoch, Flaw, Store};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::Instant;

use openraft::vote::RaftLeaderId;

use crate::disk::{Incoming, SnapshotData};
use crate::files;
use crate::forward::{Answer, Ask, Failure, Request};
use crate::identity::Identity;
use crate::inner::{Inner, Raft};
use crate::members::FOUNDERS;
use crate::network::{
    self, BoxFuture, Greeting, Hello, Local, RaftService, Reject, Relation, ReplySender, Restored, Service,
    Unavailable,
};
use crate::node::Circumstance;
use crate::opening;
use crate::shared::Shared;
use crate::strangers::Strangers;
use crate::succession::{Succession, Successor};
use crate::timing::Timing;
use crate::types::{LogId, Member, NodeId, SnapshotMeta, Types, Vote};
use crate::wal::Wal;
use crate::world;

/// The file that records the log index that each peer has acknowledged.
const FILE: &str = "PEERS";
/// The message with which a node stops when it finds a different history under its own cluster ID.
pub const FOUNDED_AGAIN: &str = "the leader is missing acknowledged writes: members that had lost their data bootstrapped this cluster again while this node was down. Keep this data directory, and see \"Acknowledged writes are missing\" in docs/operations/clustering.md";
/// How long this node may take to handle a forwarded query.
const ANSWER: Duration = Duration::from_secs(10);

/// What this node has observed about its peers and its leader.
pub struct PeersSeen {
    id: NodeId,
    cluster: u128,
    /// As the data directory recorded it before this start.
    epoch: Option<Epoch>,
    pub succession: Succession,
    /// A random ID of this process, generated at each start.
    process: u64,
    strangers: Strangers,
    wal: Wal,
    shared: Arc<Shared>,
    data: PathBuf,
    timing: Timing,
    /// Highest *committed* log index each peer has acknowledged. A peer that comes back with less has lost its disk.
    acknowledged: Mutex<BTreeMap<NodeId, u64>>,
    dirty: AtomicBool,
    started: Instant,
    /// When the leader was last heard, in milliseconds since `started`; 0 for never.
    heard: AtomicU64,
    /// A member of this cluster has been accepted as a peer, so this node is not the misconfigured one.
    met: AtomicBool,
    /// The node ID that a member of another cluster last expected at this address, and the IP that it dialed from.
    sought: Mutex<Option<(NodeId, IpAddr)>>,
    /// The members whose log is known to have the same origin as this node's.
    ours: RwLock<BTreeSet<NodeId>>,
}

impl PeersSeen {
    #[must_use]
    pub fn new(identity: &Identity, wal: Wal, shared: Arc<Shared>, data: PathBuf, timing: Timing) -> Self {
        let acknowledged = files::read_text(&*files::current(), &data.join(FILE)).unwrap_or_default();
        let acknowledged = acknowledged.lines().filter_map(|line| {
            let (id, index) = line.split_once(' ')?;
            Some((id.parse().ok()?, index.parse().ok()?))
        });
        Self {
            id: identity.node,
            cluster: identity.cluster,
            epoch: identity.epoch,
            succession: Succession::new(data.clone()),
            process: world::random::<u64>().max(1),
            strangers: Strangers::new(identity),
            wal,
            data,
            timing,
            acknowledged: Mutex::new(acknowledged.collect()),
            dirty: AtomicBool::new(false),
            started: Instant::now(),
            heard: AtomicU64::new(0),
            met: AtomicBool::new(false),
            sought: Mutex::default(),
            ours: RwLock::default(),
            shared,
        }
    }

    /// Records that a leader has contacted this node.
    pub fn heard(&self) {
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.heard.store(now.max(1), Ordering::Release);
    }

    /// Returns whether a leader has contacted this node recently.
    #[must_use]
    pub fn leader_audible(&self) -> bool {
        self.silence() < self.timing.leader_silence()
    }

    fn silence(&self) -> Duration {
        match self.heard.load(Ordering::Acquire) {
            0 => Duration::MAX,
            heard => self.started.elapsed().saturating_sub(Duration::from_millis(heard)),
        }
    }

    /// Records that a peer has acknowledged this committed index.
    pub fn acknowledged(&self, peer: NodeId, index: u64) {
        let mut acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        if acknowledged.get(&peer).copied().unwrap_or(0) < index {
            acknowledged.insert(peer, index);
            self.dirty.store(true, Ordering::Release);
        }
    }

    #[must_use]
    pub fn has_acknowledged(&self, peer: NodeId) -> bool {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).contains_key(&peer)
    }

    /// Returns the index that each peer has acknowledged. It is gossiped, because a peer that lost its disk may
    /// connect to another member first.
    #[must_use]
    pub fn all_acknowledged(&self) -> Vec<(NodeId, u64)> {
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        acknowledged.iter().map(|(id, index)| (*id, *index)).collect()
    }

    /// Saves the acknowledged indexes if they have changed. The write is durable, because disks are often restored
    /// after a power failure.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self) -> std::io::Result<()> {
        if !self.dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let text =
            acknowledged.iter().fold(String::new(), |text, (id, index)| text + &format!("{id} {index}\n"));
        opening::put(&self.data, FILE, text.as_bytes()).inspect_err(|_| {
            // Retry at the next call.
            self.dirty.store(true, Ordering::Release);
        })
    }

    /// Returns the node ID and source IP of the last [`LocalNode::on_foreign_dial`].
    #[must_use]
    pub fn sought_as(&self) -> Option<(NodeId, IpAddr)> {
        *self.sought.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this member's log has the same origin as ours, or that it runs a version too old to report it.
    pub fn accept(&self, member: NodeId) {
        self.ours.write().unwrap_or_else(PoisonError::into_inner).insert(member);
    }

    #[must_use]
    pub fn knows(&self, member: NodeId) -> bool {
        self.ours.read().unwrap_or_else(PoisonError::into_inner).contains(&member)
    }

    /// Rejects consensus messages until the succession check has passed and the sender has been verified.
    fn check_member(&self, vote: &Vote) -> Result<(), Unavailable> {
        if !self.succession.is_cleared() {
            return Err(unavailable("this node has not checked that its cluster was not replaced"));
        }
        let from = *vote.leader_id.node_id();
        if self.knows(from) {
            Ok(())
        } else {
            Err(unavailable(format!("this node has not verified member {from} yet")))
        }
    }

    fn epoch(&self, store: &Store) -> Option<Epoch> {
        self.epoch.or_else(|| store.restored_epoch())
    }

    /// Whether this node has more than the first entry, which each initial member writes for itself.
    fn has_data(&self) -> bool {
        [self.wal.stamp().last, self.shared.read().position].iter().flatten().any(|last| last.index > 0)
    }

    /// Returns why this node must stop if it is an initial member without data and `member` is in a restored cluster.
    pub fn cannot_bootstrap(&self, member: &str) -> Option<String> {
        (self.id <= FOUNDERS && !self.has_data()).then(|| self.strangers.beside_restored(member))
    }

    /// Returns the cluster that responded at the address of member `by`, if it is a successor of this cluster.
    fn successor(&self, by: NodeId, reject: &Reject) -> Option<Successor> {
        let Reject::Restored(theirs) = reject else { return None };
        let applied = self.shared.read();
        let member = match applied.membership.membership().get_node(&by) {
            Some(member) => format!("member {by} ({} at {})", member.name, member.peer),
            None => self.strangers.name(by),
        };
        let epoch = self.epoch(&applied.store);
        let succeeds = theirs.succeeds(network::root(&applied.store, self.cluster), epoch);
        succeeds.then(|| Successor::new(theirs.cluster, theirs.is_declared_for(epoch), member))
    }

    /// Returns the lowest last log index that a member may have. An initial member announces its address only once it
    /// has received entries, so an announcement in the membership proves that its log was not empty.
    fn least(&self, peer: NodeId) -> u64 {
        let membership = self.shared.read().membership.clone();
        let has_told = |member: &Member| member.since.is_some() || !member.client.is_empty();
        u64::from(peer <= FOUNDERS && membership.membership().get_node(&peer).is_some_and(has_told))
    }

    /// Returns whether a peer has been removed: its ID encodes the log index of its admission, and a membership at
    /// least that new lacks it. Only the applied, and so committed, membership counts, because a removal that is
    /// rolled back must not stop a node that the quorum needs.
    pub fn removed(&self, peer: NodeId) -> bool {
        let membership = self.shared.read().membership.clone();
        let Some(LogId { index, .. }) = *membership.log_id() else { return false };
        membership.membership().get_node(&peer).is_none() && peer < FOUNDERS + index
    }
}

impl Local for PeersSeen {
    fn greeting(&self) -> Greeting {
        let stamp = self.wal.stamp();
        let store = &self.shared.read().store;
        let epoch = self.epoch(store);
        Greeting {
            version: network::version(store.level(), epoch),
            epoch,
            cluster: self.cluster,
            id: self.id,
            last_log: stamp.last.map_or(0, |id| id.index),
            vote: stamp.vote.unwrap_or_else(|| Vote::new(0, 0)),
            process: self.process,
        }
    }

    fn timing(&self) -> Timing {
        self.timing
    }

    fn founders(&self) -> String {
        self.strangers.founders()
    }

    fn sought(&self, by: &Hello, from: IpAddr) {
        *self.sought.lock().unwrap_or_else(PoisonError::into_inner) = Some((by.to, from));
    }

    fn restored(&self, peer: &Hello) -> Option<Restored> {
        let store = &self.shared.read().store;
        let epoch = self.epoch(store);
        let relation = match store.predecessors().iter().find(|it| it.cluster() == peer.cluster) {
            Some(predecessor) if predecessor.declared_at.is_some() => Relation::Replaced,
            Some(_) => Relation::Predecessor,
            None => Relation::Unknown,
        };
        let is_earlier_restore = peer.cluster == self.cluster && peer.epoch < epoch;
        if (relation != Relation::Unknown || is_earlier_restore) && peer.last_log > 0 {
            self.succession.met_predecessor(peer.cluster, peer.from);
        }
        let (cluster, root) = (self.cluster, network::root(store, self.cluster));
        let is_restored = epoch.is_some() || self.shared.is_epoch_pending();
        let declared_at = store.predecessors().last().and_then(|it| it.declared_at);
        is_restored.then(|| Restored {
            cluster,
            root,
            epoch,
            declared_at,
            relation,
            founders: self.founders(),
        })
    }

    fn judge(&self, peer: &Hello) -> Result<(), Reject> {
        if self.removed(peer.from) {
            return Err(Reject::Removed);
        }
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = acknowledged.get(&peer.from).copied().unwrap_or(0).max(self.least(peer.from));
        match seen {
            seen if seen > peer.last_log && !Flaw::EmptiedMemberVotes.is_on() => {
                Err(Reject::RolledBack { seen })
            }
            _ => {
                self.met.store(true, Ordering::Release);
                Ok(())
            }
        }
    }

    fn refused(&self, by: NodeId, reject: &Reject) {
        if let Some(successor) = self.successor(by, reject) {
            return self.succession.met_successor(successor);
        }
        match reject {
            Reject::RolledBack { .. } if self.shared.is_epoch_pending() && self.epoch.is_none() => {
                self.shared.fail(&format!(
                    "rejected by {}: it has already served with this member, after a restore with the same file and --epoch. If it is left over from an earlier attempt, stop it and restore it too, or restore all members with a new --epoch. If only this node lost its disk, run `coracle cluster replace` with its name, and start it with an empty data directory and --join",
                    self.strangers.name(by)
                ));
            }
            Reject::ForeignCluster { .. } | Reject::Restored(_) => {
                let at_home = self.has_data() || self.met.load(Ordering::Acquire);
                if let Some(reason) = self.strangers.foreign(by, reject, at_home) {
                    self.shared.fail(&reason);
                }
            }
            Reject::Removed | Reject::RolledBack { .. } | Reject::Twin { .. } => {
                self.shared.fail(&format!("rejected by {}: {reject}", self.strangers.name(by)));
            }
            Reject::WrongNode { .. } | Reject::NewerProtocol { .. } => {
                if self.strangers.is_news(by, reject) {
                    tracing::warn!("rejected by {}: {reject}", self.strangers.name(by));
                }
            }
        }
    }
}

/// Handles requests from peers. The reference to the node is weak, because the node owns the listener.
pub struct Door {
    pub raft: RaftDoor,
    pub node: Weak<Inner>,
}

/// Handles Raft's own RPCs.
pub struct RaftDoor {
    pub raft: Raft,
    pub seen: Arc<PeersSeen>,
    pub wal: Arc<crate::wal::WalStats>,
}

fn unavailable(error: impl std::fmt::Display) -> Unavailable {
    Unavailable(error.to_string())
}

impl RaftService for RaftDoor {
    type Snapshot = SnapshotData;

    fn append_entries(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> BoxFuture<Result<AppendEntriesResponse<Types>, Unavailable>> {
        let (raft, seen) = (self.raft.clone(), self.seen.clone());
        Box::pin(async move {
            seen.check_member(&request.vote)?;
            let answer = raft.append_entries(request).await.map_err(unavailable)?;
            if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                seen.heard();
            }
            Ok(answer)
        })
    }

    fn heartbeat(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> BoxFuture<Result<AppendEntriesResponse<Types>, Unavailable>> {
        let (raft, seen, vote) = (self.raft.clone(), self.seen.clone(), request.vote);
        let (wal, response) = (self.wal.clone(), self.append_entries(request));
        Box::pin(async move { crate::heartbeat::respond(&raft, &seen, &wal, vote, response).await })
    }

    fn vote(&self, request: VoteRequest<Types>) -> BoxFuture<Result<VoteResponse<Types>, Unavailable>> {
        let (raft, seen) = (self.raft.clone(), self.seen.clone());
        Box::pin(async move {
            seen.check_member(&request.vote)?;
            raft.vote(request).await.map_err(unavailable)
        })
    }

    fn pre_vote(&self, request: VoteRequest<Types>) -> BoxFuture<Result<VoteResponse<Types>, Unavailable>> {
        let (raft, seen) = (self.raft.clone(), self.seen.clone());
        Box::pin(async move {
            seen.check_member(&request.vote)?;
            raft.pre_vote(request).await.map_err(unavailable)
        })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> BoxFuture<Result<TransferLeaderResponse<Types>, Unavailable>> {
        let raft = self.raft.clone();
        Box::pin(async move { raft.handle_transfer_leader(request).await.map_err(unavailable) })
    }

    fn install_snapshot(
        &self,
        vote: Vote,
        _announced: SnapshotMeta,
        snapshot: SnapshotData,
    ) -> BoxFuture<Result<SnapshotResponse<Types>, Unavailable>> {
        let (raft, seen) = (self.raft.clone(), self.seen.clone());
        Box::pin(async move {
            seen.check_member(&vote)?;
            // Use the position in the received file. It may be later than the announced one, because the leader writes
            // the file only when it sends it. Committed entries match whatever the leader appends next.
            let meta = snapshot.meta().map_err(unavailable)?;
            let snapshot = openraft::Snapshot { meta, snapshot };
            raft.install_full_snapshot(vote, snapshot).await.map_err(unavailable)
        })
    }
}

impl Service for Door {
    type Raft = RaftDoor;
    type Incoming = Incoming;

    fn raft(&self) -> &RaftDoor {
        &self.raft
    }

    fn incoming(&self, _meta: &SnapshotMeta, bytes: u64) -> std::io::Result<Incoming> {
        let node = self.node.upgrade().ok_or_else(|| std::io::Error::other("the node has shut down"))?;
        node.disk.incoming(bytes)
    }

    fn forward(&self, _from: NodeId, request: Bytes, reply: ReplySender) {
        let Some(node) = self.node.upgrade() else { return };
        let failed = |failure, reply: ReplySender| reply.send_with(|out| Answer::Failed(failure).encode(out));
        match Request::decode(&request) {
            None => failed(Failure::Unknown, reply),
            Some(Request::Write(command)) => {
                if node.leads() {
                    node.submit(command, move |result, took| {
                        let answer = match result {
                            Ok(applied) => Answer::Reply(applied),
                            Err(circumstance) => Answer::Failed(Failure::from(&circumstance)),
                        };
                        reply.send_with(|out| answer.encode_timed(took, out));
                    });
                } else {
                    failed(Failure::NotLeader, reply);
                }
            }
            Some(Request::Ask(Ask::Barrier)) => {
                if node.leads() {
                    node.barrier.enqueue(move |round: Result<u64, Circumstance>| {
                        let answer = match round {
                            Ok(index) => Answer::Index(index),
                            Err(circumstance) => Answer::Failed(Failure::from(&circumstance)),
                        };
                        reply.send_with(|out| answer.encode(out));
                    });
                } else {
                    failed(Failure::NotLeader, reply);
                }
            }
            // Every read-index round sends this query, so it is handled without spawning a task.
            Some(Request::Ask(Ask::Voted)) => {
                let answer = Answer::Voted(node.voted());
                reply.send_with(|out| answer.encode(out));
            }
            Some(Request::Ask(ask)) => {
                world::spawn(async move {
                    let deadline = Instant::now() + node.timing.with_round_trips(ANSWER, 8);
                    let answer = node.answer(ask, deadline).await;
                    reply.send_with(|out| answer.encode(out));
                });
            }
        }
    }
}
