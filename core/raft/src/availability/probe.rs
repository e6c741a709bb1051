//! The probes that show progress: a linearizable read, and the reports of other members.

use std::time::Duration;

use tokio::time::Instant;

use super::sample::has_missed_probe;
use super::stalls::is_called_by_majority;
use crate::messages::progress::ProgressReport;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::state::inner::NodeInner;
use crate::timing::millis;
use crate::transport::{CallError, ConnectionClass};
use crate::types::NodeId;

/// More than an Ethernet packet holds, so that a link with a wrong MTU loses it.
pub const LARGE_PACKET_BYTES: u32 = 2 << 10;
/// How long applying up to a probe's read index may take.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeInner {
    /// Gets a read index, also during an outage.
    pub async fn probe_read_index(&self) -> Option<u64> {
        self.barrier.join().await?.ok()
    }

    /// Completes the probe that began at `began`. If this node applies the read index in time, it was current then.
    pub async fn probe_applying(&self, index: u64, began: Instant) -> bool {
        if self.shared.index.wait(index, began + self.timing.scale(APPLY_TIMEOUT)).await.is_err() {
            return false;
        }
        self.availability.mark_fresh(began);
        // Only time in which the cluster accepts renewals counts toward the TTLs of sessions.
        if is_called_by_majority(&self.sample(Duration::ZERO, index))
            && self.availability.outage().is_none()
            && let Some(deadlines) = self.deadlines().as_mut()
        {
            deadlines.confirm(began);
        }
        true
    }

    /// Whether a majority has confirmed a leader for this node just now.
    pub fn has_confirmed_leader(&self) -> bool {
        self.leader().is_some() && !has_missed_probe(self.timing, self.availability.measured().unconfirmed)
    }

    /// Asks a member for its progress, on the connection that carries only small messages.
    pub async fn ask_progress(&self, peer: NodeId) -> Result<ProgressReport, CallError> {
        let deadline = Instant::now() + self.timing.leader_silence();
        self.query_progress(peer, ConnectionClass::Control, 0, deadline).await
    }

    /// Like [`Self::ask_progress`], with a request of this size on the connection that would carry log entries. Only a
    /// leader uses that connection, so a follower's probe that gets stuck holds up nothing else.
    pub async fn send_test_bytes(
        &self,
        peer: NodeId,
        bytes: u32,
        deadline: Instant,
    ) -> Result<ProgressReport, CallError> {
        self.query_progress(peer, ConnectionClass::Append, bytes, deadline).await
    }

    /// Ends the requests that were forwarded to a former leader, unless it catches up with `index` and so responds to them.
    /// Otherwise their clients would wait for the request timeout.
    pub async fn give_up_on_former_leader(&self, former: NodeId, index: u64) {
        let mut applied = None;
        loop {
            let deadline = Instant::now() + self.timing.read_round_timeout();
            match self.query_progress(former, ConnectionClass::Forward, 0, deadline).await {
                Ok(report) if report.applied >= index => return,
                Ok(report) if applied < Some(report.applied) => applied = Some(report.applied),
                _ => return self.peers.limit_forwarded(former, Instant::now()),
            }
            tokio::time::sleep(self.timing.read_round_timeout()).await;
        }
    }

    async fn query_progress(
        &self,
        peer: NodeId,
        class: ConnectionClass,
        padding: u32,
        deadline: Instant,
    ) -> Result<ProgressReport, CallError> {
        let request = PeerRequest::Query(PeerQuery::Progress(vec![0; padding as usize].into()));
        let response = self.peers.forward_on(peer, class, deadline, |out| request.encode(out)).await?;
        match PeerResponse::decode(&response) {
            Some((PeerResponse::Progress(report), _)) => Ok(report),
            _ => Err(CallError::Lost),
        }
    }

    /// Builds this node's report. It needs neither the disk nor Raft's task, either of which may hang.
    pub fn progress_report(&self) -> ProgressReport {
        let measured = self.availability.measured();
        ProgressReport {
            leads: self.is_leader(),
            can_serve: self.availability.outage().is_none(),
            unconfirmed: millis(measured.unconfirmed),
            applied: self.shared.index.reached(),
            log_end: self.wal.stamp().last.map_or((0, 0), |id| (id.leader_id.term, id.index)),
            delay: millis(measured.delay.max(self.wal.stats().busy_for())),
            intake: measured.intake,
            is_answered: measured.is_answered,
            is_installing_snapshot: self.disk.is_installing(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;
    use crate::fixture::Cluster;

    #[tokio::test]
    async fn a_probe_waits_for_a_node_that_applies_a_backlog() {
        let cluster = Cluster::start(1).await;
        let node = cluster.nodes[0].clone();
        let mut probe = pin!(node.probe_applying(node.shared.index.reached() + 1000, Instant::now()));

        advance(Duration::from_secs(3)).await;
        assert_eq!(probe.as_mut().now_or_never(), None);

        advance(APPLY_TIMEOUT).await;
        assert!(!probe.await);
        cluster.stop().await;
    }
}
