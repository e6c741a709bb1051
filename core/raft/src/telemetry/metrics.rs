//! A node's counters and what it knows about each member. The values are used only for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_store::{FeatureLevel, Timestamp};
use tokio::time::Instant;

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
    /// The leader changes in which this node found a leader.
    pub leaders_seen: u64,
    /// Time since the last leader change.
    pub leader_age: Duration,
    /// Connection attempts between this node and a cluster that replaces its own, or that its own replaces.
    pub restore_conflicts: u64,
    pub sessions_expired: u64,
    pub watchers: u64,
    pub traffic: Vec<(NodeId, ConnectionClass, PeerTraffic)>,
    /// The total of the connections that other members have opened.
    pub inbound_traffic: PeerTraffic,
    /// The round trips of pings on the control connection to each member.
    pub ping_micros: Vec<(NodeId, Arc<Histogram>)>,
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
    pub start: Instant,
    /// The log index that was applied at the start.
    pub index: u64,
    last_responses: Mutex<BTreeMap<NodeId, Instant>>,
    pub leader: Mutex<Instant>,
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

    pub fn silence(&self, peer: NodeId) -> Duration {
        self.last_responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&peer)
            .unwrap_or(&self.start)
            .elapsed()
    }
}

/// Checkpoint counters since the node started.
#[derive(Debug, Default)]
pub struct CheckpointMetrics {
    pub written: AtomicU64,
    /// The time from taking the delta until it is durable, in microseconds.
    pub micros: Histogram,
    whole_at: Mutex<Option<Instant>>,
}

impl CheckpointMetrics {
    /// Returns the last moment at which the durable checkpoint is known to have had every change.
    pub(crate) fn whole_at(&self) -> Option<Instant> {
        *self.whole_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn mark_complete(&self, at: Instant) {
        *self.whole_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(at);
    }
}
