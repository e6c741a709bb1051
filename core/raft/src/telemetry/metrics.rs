//! Collects a node's counters and what it knows about each member. The values are used only for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_store::{FeatureLevel, Timestamp};
use tokio::time::Instant;

use crate::leader::CheckpointMetrics;
use crate::state::inner::NodeInner;
use crate::storage::state_storage::SnapshotMetrics;
use crate::storage::wal::{Histogram, WalStats};
use crate::transport::{ConnectionClass, PeerTraffic};
use crate::types::NodeId;

/// Counters and histograms of a node since its start.
#[derive(Clone)]
pub struct NodeMetrics {
    pub uptime: Duration,
    /// The current log time, which also advances between entries.
    pub now: Timestamp,
    pub level: FeatureLevel,
    pub wal: Arc<WalStats>,
    /// How long each batch of entries held the lock on the state.
    pub apply_micros: Arc<Histogram>,
    pub checkpoint: Arc<CheckpointMetrics>,
    /// Time since the durable checkpoint last had every change.
    pub checkpoint_age: Duration,
    pub snapshots: Arc<SnapshotMetrics>,
    /// The numbers of proposals that were accepted, that were rejected or failed, and that are pending now.
    pub proposed: u64,
    pub failed: u64,
    pub pending: u64,
    /// The numbers of entries committed and applied since the start, regardless of which node proposed them.
    pub committed: u64,
    pub applied: u64,
    pub leader_changes: u64,
    /// Time since the last leader change.
    pub leader_age: Duration,
    /// Connection attempts between this node and a cluster that replaces its own, or that its own replaces.
    pub restore_conflicts: u64,
    pub sessions_expired: u64,
    pub watchers: u64,
    pub traffic: Vec<(NodeId, ConnectionClass, PeerTraffic)>,
    pub members: Vec<MemberMetrics>,
    /// How far the wall clocks of the voters are ahead of log time, in milliseconds. Known on the leader only.
    pub clocks: BTreeMap<NodeId, i64>,
}

/// One member as this node sees it, this node included.
#[derive(Debug, Clone)]
pub struct MemberMetrics {
    pub id: NodeId,
    pub name: String,
    pub voter: bool,
    /// This node has a connection to it.
    pub is_connected: bool,
    /// Time since its last response to gossip, which is sent once a second, or since the start if it has not responded.
    pub silence: Duration,
    /// The number of entries by which it trails the leader's log. Known on the leader only.
    pub lag: Option<u64>,
}

/// The reference points from which metrics such as uptime and member silence are measured.
pub struct MetricsBaseline {
    start: Instant,
    /// The log index that was applied at the start.
    index: u64,
    last_responses: Mutex<BTreeMap<NodeId, Instant>>,
    leader: Mutex<Instant>,
}

impl MetricsBaseline {
    pub fn new(index: u64) -> Self {
        let start = Instant::now();
        Self { start, index, last_responses: Mutex::default(), leader: Mutex::new(start) }
    }

    pub fn leader_changed(&self) {
        *self.leader.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    pub fn record_response(&self, peer: NodeId) {
        self.last_responses.lock().unwrap_or_else(PoisonError::into_inner).insert(peer, Instant::now());
    }

    fn silence(&self, peer: NodeId) -> Duration {
        self.last_responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&peer)
            .unwrap_or(&self.start)
            .elapsed()
    }
}

impl NodeInner {
    pub fn metrics(&self) -> NodeMetrics {
        let status = self.status();
        let level = self.shared.read().store.level();
        NodeMetrics {
            uptime: self.shared.baseline.start.elapsed(),
            now: self.shared.clock.stamp(),
            level,
            wal: self.wal.stats(),
            apply_micros: self.shared.apply_micros.clone(),
            checkpoint: self.checkpoint_metrics.clone(),
            checkpoint_age: self
                .checkpoint_metrics
                .whole_at()
                .unwrap_or(self.shared.baseline.start)
                .elapsed(),
            snapshots: self.disk.metrics.clone(),
            proposed: self.proposed.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            pending: self.pending(),
            committed: status.committed.max(status.applied).saturating_sub(self.shared.baseline.index),
            applied: status.applied.saturating_sub(self.shared.baseline.index),
            leader_changes: self.leader_changes.load(Ordering::Relaxed),
            leader_age: self.shared.baseline.leader.lock().unwrap_or_else(PoisonError::into_inner).elapsed(),
            restore_conflicts: self.peer_tracker.succession.conflicts(),
            sessions_expired: self.sessions_expired.load(Ordering::Relaxed),
            watchers: self.shared.hub.watchers(),
            traffic: self.peers.traffic(),
            members: self.member_metrics((status.leader == Some(self.id)).then_some(status.last_log)),
            clocks: self.clocks().clone(),
        }
    }

    /// `last` is the last log index, if this node is the leader.
    fn member_metrics(&self, last: Option<u64>) -> Vec<MemberMetrics> {
        // For a member that is down, a new leader knows only the index that its predecessor gossiped.
        let told = BTreeMap::from_iter(self.peer_tracker.all_acknowledged());
        let figures = self.members().into_iter().map(|one| {
            let has = one.matched.or_else(|| told.get(&one.id).copied()).unwrap_or(0);
            MemberMetrics {
                id: one.id,
                name: one.member.name,
                voter: one.voter,
                is_connected: one.id == self.id || self.peers.connected_address(one.id).is_some(),
                silence: if one.id == self.id {
                    Duration::ZERO
                } else {
                    self.shared.baseline.silence(one.id)
                },
                lag: last.map(|last| last.saturating_sub(has)),
            }
        });
        figures.collect()
    }
}
