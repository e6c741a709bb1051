//! What a node has observed about its peers, and its checks of them in the handshake.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use coracle_store::{Epoch, Incarnation, InjectedBug, Store};
use openraft::vote::RaftLeaderId;
use tokio::time::Instant;

use crate::messages::gossip::Successor;
use crate::runtime::{self, files};
use crate::state::foreign_cluster::ForeignClusters;
use crate::state::shared::{AppliedState, NodeShared};
use crate::state::succession::Succession;
use crate::storage::data_dir;
use crate::storage::identity::NodeIdentity;
use crate::storage::rejection::RejectionKind;
use crate::storage::wal::Wal;
use crate::timing::Timing;
use crate::transport::{
    self, ClusterRelation, Hello, LineageRoot, LocalInfo, LocalNode, RaftUnavailable, RejectReason,
    RestoredCluster,
};
use crate::types::{LogId, MAX_INITIAL_MEMBERS, Member, NodeId, Vote};

/// The file that records the log index that each peer has acknowledged.
const FILE: &str = "PEERS";
/// The message with which a node stops when it finds a different history under its own cluster ID.
pub const BOOTSTRAPPED_AGAIN: &str = "the leader is missing acknowledged writes: members that had lost their data bootstrapped this cluster again while this node was down. Keep this data directory, and see \"Acknowledged writes are missing\" in docs/operations/disaster-recovery.md";

/// What this node has observed about its peers and its leader.
pub struct PeerTracker {
    id: NodeId,
    cluster: u128,
    /// The epoch and the incarnation as the data directory recorded them before this start.
    epoch: Option<Epoch>,
    incarnation: Option<Incarnation>,
    pub succession: Succession,
    /// A random ID of this process, generated at each start.
    process: u64,
    foreign_clusters: ForeignClusters,
    wal: Wal,
    shared: Arc<NodeShared>,
    data: PathBuf,
    timing: Timing,
    /// Highest *committed* log index each peer has acknowledged. A peer that comes back with less has lost its disk.
    acknowledged: Mutex<BTreeMap<NodeId, u64>>,
    dirty: AtomicBool,
    started: Instant,
    last_index_at_start: u64,
    /// When the leader was last heard, in milliseconds since `started`; 0 for never.
    heard: AtomicU64,
    /// The vote of a leader that has resigned, and when this node learned of that.
    resigned: Mutex<Option<(Vote, Instant)>>,
    /// A member of this cluster has been accepted as a peer, so this node is not the misconfigured one.
    has_met_member: AtomicBool,
    /// The node ID that a member of another cluster last expected at this address, and the IP that it dialed from.
    sought: Mutex<Option<(Option<NodeId>, IpAddr)>>,
    /// The members whose log is known to have the same origin as this node's.
    verified: RwLock<BTreeSet<NodeId>>,
}

impl PeerTracker {
    #[must_use]
    pub fn new(
        identity: &NodeIdentity,
        wal: Wal,
        shared: Arc<NodeShared>,
        data: PathBuf,
        timing: Timing,
    ) -> Self {
        let acknowledged = files::read_text(&*files::current(), &data.join(FILE)).unwrap_or_default();
        let acknowledged = acknowledged.lines().filter_map(|line| {
            let (id, index) = line.split_once(' ')?;
            Some((id.parse().ok()?, index.parse().ok()?))
        });

        Self {
            id: identity.node,
            cluster: identity.cluster,
            epoch: identity.epoch,
            incarnation: identity.incarnation,
            succession: Succession::new(data.clone()),
            process: runtime::random::<u64>().max(1),
            foreign_clusters: ForeignClusters::new(identity),
            last_index_at_start: wal.stamp().last.map_or(0, |id| id.index),
            wal,
            data,
            timing,
            acknowledged: Mutex::new(acknowledged.collect()),
            dirty: AtomicBool::new(false),
            started: Instant::now(),
            heard: AtomicU64::new(0),
            resigned: Mutex::default(),
            has_met_member: AtomicBool::new(false),
            sought: Mutex::default(),
            verified: RwLock::default(),
            shared,
        }
    }

    /// Records that a leader has contacted this node.
    pub fn heard(&self) {
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.heard.store(now.max(1), Ordering::Release);
    }

    pub fn record_resignation(&self, leader: Vote) {
        *self.resigned.lock().unwrap_or_else(PoisonError::into_inner) = Some((leader, Instant::now()));
    }

    /// Whether this leader has just resigned, and has no successor yet. If none is elected in time, it leads again.
    pub fn has_resigned(&self, leader: Vote) -> bool {
        let resigned = *self.resigned.lock().unwrap_or_else(PoisonError::into_inner);
        resigned.is_some_and(|(vote, at)| vote == leader && at.elapsed() < self.timing.leader_silence())
            && self.wal.stamp().vote == Some(leader)
    }

    /// Returns whether a leader has contacted this node recently.
    #[must_use]
    pub fn heard_leader_recently(&self) -> bool {
        self.leader_silence() < self.timing.leader_silence()
    }

    /// The time since a leader has contacted this node, or `Duration::MAX` if none has.
    pub fn leader_silence(&self) -> Duration {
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
        data_dir::write_atomically(&self.data, FILE, text.as_bytes()).inspect_err(|_| {
            // Retry at the next call.
            self.dirty.store(true, Ordering::Release);
        })
    }

    /// Returns the node ID and source IP of the last [`LocalNode::on_foreign_dial`].
    #[must_use]
    pub fn last_foreign_dial(&self) -> Option<(Option<NodeId>, IpAddr)> {
        *self.sought.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that this member's log has the same origin as ours.
    pub fn mark_verified(&self, member: NodeId) {
        self.verified.write().unwrap_or_else(PoisonError::into_inner).insert(member);
    }

    #[must_use]
    pub fn is_verified(&self, member: NodeId) -> bool {
        self.verified.read().unwrap_or_else(PoisonError::into_inner).contains(&member)
    }

    /// Rejects consensus messages until the succession check has passed and the sender has been verified, and once this
    /// node has been rejected.
    pub fn check_member(&self, vote: &Vote) -> Result<(), RaftUnavailable> {
        if self.shared.rejection().is_some() {
            return Err(RaftUnavailable("this node's data directory was rejected".into()));
        }
        if !self.succession.is_cleared() {
            return Err(RaftUnavailable(
                "this node has not checked that its cluster was not replaced".into(),
            ));
        }
        let from = *vote.leader_id.node_id();
        if self.is_verified(from) {
            Ok(())
        } else {
            Err(RaftUnavailable(format!("this node has not verified member {from} yet")))
        }
    }

    fn epoch(&self, store: &Store) -> Option<Epoch> {
        self.epoch.or_else(|| store.restored_epoch())
    }

    pub fn incarnation(&self, store: &Store) -> Option<Incarnation> {
        store.incarnation().or(self.incarnation)
    }

    /// Records a successor that another member has met, unless it replaces another incarnation of this cluster.
    pub fn on_gossiped_successor(&self, successor: Successor) {
        let own = self.incarnation(&self.shared.read().store);
        if !Incarnation::conflict(successor.replaces, own) {
            self.succession.met_successor(successor);
        }
    }

    /// Whether this node has more than the first entry, which each initial member writes for itself.
    pub fn has_data(&self) -> bool {
        [self.wal.stamp().last, self.shared.read().position].iter().flatten().any(|last| last.index > 0)
    }

    /// Returns why this node must stop if it is an initial member without data and `member` is in a restored cluster.
    pub fn cannot_bootstrap(&self, member: &str) -> Option<String> {
        (self.id <= MAX_INITIAL_MEMBERS && !self.has_data())
            .then(|| self.foreign_clusters.restored_cluster_message(member))
    }

    /// Returns the cluster that responded at the address of member `by`, if it is a successor of this cluster.
    fn successor(&self, by: NodeId, reject: &RejectReason) -> Option<Successor> {
        let RejectReason::Restored(theirs) = reject else { return None };
        let applied = self.shared.read();
        let member = match applied.membership.membership().get_node(&by) {
            Some(member) => format!("member {by} ({} at {})", member.name, member.peer),
            None => self.foreign_clusters.describe_member(by),
        };

        let epoch = self.epoch(&applied.store);
        let theirs = if self.is_bootstrapped_without(by, &applied) {
            // The lost members returned with empty disks and formed a majority. Only the cluster ID decides.
            RestoredCluster { predecessor_incarnation: None, ..*theirs.clone() }
        } else {
            theirs.clone().seen_by(self.incarnation(&applied.store))
        };

        let succeeds = theirs.succeeds(LineageRoot::of(&applied.store, self.cluster), epoch);
        succeeds.then(|| {
            Successor::new(
                theirs.cluster,
                theirs.is_declared_for(epoch),
                member,
                theirs.predecessor_incarnation,
            )
        })
    }

    /// Returns whether this initial member has never taken part in the cluster. Only a leader can be sure of that, once
    /// it has applied the entries of earlier terms and those from before its restart.
    fn is_bootstrapped_without(&self, member: NodeId, applied: &AppliedState) -> bool {
        let is_current = self.wal.stamp().vote.zip(applied.position).is_some_and(|(vote, position)| {
            *vote.leader_id.node_id() == self.id
                && position.leader_id.term == vote.leader_id.term
                && position.index >= self.last_index_at_start
        });
        is_current
            && member <= MAX_INITIAL_MEMBERS
            && applied.membership.membership().get_node(&member).is_some_and(|it| !has_announced(it))
    }

    /// Returns the lowest last log index that a member may have.
    fn min_log_index(&self, peer: NodeId) -> u64 {
        let membership = self.shared.read().membership.clone();
        u64::from(
            peer <= MAX_INITIAL_MEMBERS && membership.membership().get_node(&peer).is_some_and(has_announced),
        )
    }

    /// Returns whether a peer has been removed: its ID encodes the log index of its admission, and a membership at
    /// least that new lacks it. Only the applied, and so committed, membership counts, because a removal that is
    /// rolled back must not stop a node that the quorum needs.
    pub fn is_removed(&self, peer: NodeId) -> bool {
        let membership = self.shared.read().membership.clone();
        let Some(LogId { index, .. }) = *membership.log_id() else { return false };
        membership.membership().get_node(&peer).is_none() && peer < MAX_INITIAL_MEMBERS + index
    }
}

/// An initial member announces its address only once it has received entries, so this proves that its log was not empty.
fn has_announced(member: &Member) -> bool {
    member.since.is_some() || !member.client.is_empty()
}

impl LocalNode for PeerTracker {
    fn local_info(&self) -> LocalInfo {
        let stamp = self.wal.stamp();
        let store = &self.shared.read().store;
        let epoch = self.epoch(store);
        LocalInfo {
            version: transport::version(epoch),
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

    fn initial_cluster(&self) -> String {
        self.foreign_clusters.initial_cluster()
    }

    fn on_foreign_dial(&self, expected: Option<NodeId>, from: IpAddr) {
        *self.sought.lock().unwrap_or_else(PoisonError::into_inner) = Some((expected, from));
    }

    fn restored(&self, peer: &Hello) -> Option<RestoredCluster> {
        let store = &self.shared.read().store;
        let epoch = self.epoch(store);
        let predecessor = store.predecessors().iter().find(|it| it.cluster() == peer.cluster);
        let relation = match predecessor {
            Some(predecessor) if predecessor.declared_at.is_some() => ClusterRelation::Replaced,
            Some(_) => ClusterRelation::Predecessor,
            None => ClusterRelation::Unknown,
        };

        let is_earlier_restore = peer.cluster == self.cluster && peer.epoch < epoch;
        if (relation != ClusterRelation::Unknown || is_earlier_restore) && peer.last_log > 0 {
            self.succession.met_predecessor(peer.cluster, peer.from);
        }

        let cluster = self.cluster;
        let root = LineageRoot::of(store, self.cluster);
        let is_restored = epoch.is_some() || self.shared.is_epoch_pending();
        let declared_at = store.predecessors().last().and_then(|it| it.declared_at);
        is_restored.then(|| RestoredCluster {
            cluster,
            root,
            epoch,
            declared_at,
            relation,
            predecessor_incarnation: predecessor.and_then(|it| it.incarnation),
            initial_cluster: self.initial_cluster(),
        })
    }

    fn validate_peer(&self, peer: &Hello) -> Result<(), RejectReason> {
        if self.is_removed(peer.from) {
            return Err(RejectReason::Removed);
        }
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = acknowledged.get(&peer.from).copied().unwrap_or(0).max(self.min_log_index(peer.from));
        match seen {
            seen if seen > peer.last_log && !InjectedBug::EmptiedMemberVotes.is_on() => {
                Err(RejectReason::RolledBack { seen })
            }
            _ => {
                self.has_met_member.store(true, Ordering::Release);
                Ok(())
            }
        }
    }

    fn on_rejected(&self, by: NodeId, reject: &RejectReason) {
        if let Some(successor) = self.successor(by, reject) {
            return self.succession.met_successor(successor);
        }

        let member = self.foreign_clusters.describe_member(by);
        let stop = |kind| self.shared.reject(kind, format!("rejected by {member}: {reject}"));
        match reject {
            RejectReason::RolledBack { .. } if self.shared.is_epoch_pending() && self.epoch.is_none() => {
                self.shared.reject(RejectionKind::Outdated, format!(
                    "rejected by {member}: it has already served with this member, after a restore with the same file and --epoch. If it is left over from an earlier attempt, stop it and restore all members again with a new --epoch. If only this node lost its disk, run `coracle cluster replace` with its name, and start it with an empty data directory and --join"
                ));
            }
            RejectReason::ForeignCluster { .. } | RejectReason::Restored(_) => {
                let at_home = self.has_data() || self.has_met_member.load(Ordering::Acquire);
                match self.foreign_clusters.handle_rejection(by, reject, at_home) {
                    Some(reason) if matches!(reject, RejectReason::Restored(_)) => {
                        self.shared.reject(RejectionKind::Conflicting, reason);
                    }
                    Some(reason) => self.shared.fail(&reason),
                    None => {}
                }
            }
            RejectReason::Removed => stop(RejectionKind::Removed),
            RejectReason::RolledBack { .. } => stop(RejectionKind::Outdated),
            RejectReason::DuplicateProcess { .. } => stop(RejectionKind::Conflicting),
            RejectReason::WrongNode { .. } | RejectReason::NewerProtocol { .. } => {
                if self.foreign_clusters.should_log(by, reject) {
                    tracing::warn!("rejected by {member}: {reject}");
                }
            }
        }
    }
}
