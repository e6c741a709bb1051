//! Collects the metrics of a node from its parts.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::state::inner::NodeInner;
use crate::telemetry::metrics::{MemberMetrics, NodeMetrics};
use crate::transport::PeerServer;

impl NodeInner {
    pub fn metrics(&self) -> NodeMetrics {
        let status = self.status();
        let level = self.shared.read().store.level();
        let inbound_traffic =
            self.server.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(PeerServer::traffic);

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
            proposed: self.pending.accepted(),
            failed: self.failed.load(Ordering::Relaxed),
            pending: self.pending.count(),
            committed: status.committed.max(status.applied).saturating_sub(self.shared.baseline.index),
            applied: status.applied.saturating_sub(self.shared.baseline.index),
            leader_changes: self.leader_changes.load(Ordering::Relaxed),
            leaders_seen: self.leaders_seen.load(Ordering::Relaxed),
            leader_age: self.shared.baseline.leader.lock().unwrap_or_else(PoisonError::into_inner).elapsed(),
            restore_conflicts: self.peer_tracker.succession.conflicts(),
            sessions_expired: self.sessions_expired.load(Ordering::Relaxed),
            watchers: self.shared.hub.watchers(),
            traffic: self.peers.traffic(),
            inbound_traffic: inbound_traffic.unwrap_or_default(),
            ping_micros: self.peers.ping_micros(),
            members: self.member_metrics((status.leader == Some(self.id)).then_some(status.last_log)),
            clocks: self.clocks().clone(),
        }
    }

    /// `last` is the last log index, if this node is the leader.
    pub(super) fn member_metrics(&self, last: Option<u64>) -> Vec<MemberMetrics> {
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
