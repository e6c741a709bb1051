//! A follower's trial run as the leader: it sends data to the other voters, and reports who has received it in time.

use std::time::Duration;

use futures::future::{join, join_all};
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use tokio::time::Instant;

use super::campaign::RESIGNATION_MEMORY;
use super::probe::LARGE_PACKET_BYTES;
use super::sample::{BUSY_BYTES_PER_SECOND, has_missed_probe};
use crate::messages::progress::{Rehearsal, RehearsalRequest};
use crate::state::inner::NodeInner;
use crate::types::NodeId;

/// How long the data may take, apart from the round trips in which TCP speeds up.
pub const TRANSFER_TIME: Duration = Duration::from_millis(300);
const SLOW_START_ROUND_TRIPS: u32 = 4;
/// A leader that replicates this many bytes per second is not compared with its followers.
pub const MAX_RATE_TO_BEAT: u64 = 2 << 20;

/// Returns what a successor must send within [`TRANSFER_TIME`] to be clearly faster than a leader with this rate per second.
pub fn bytes_to_beat(rate: u64) -> u32 {
    u32::try_from(2 * rate.min(MAX_RATE_TO_BEAT)).unwrap_or(u32::MAX).max(LARGE_PACKET_BYTES)
}

impl NodeInner {
    /// Returns `None` if this node does not follow the leader that asks.
    pub async fn rehearse(&self, request: RehearsalRequest) -> Option<Rehearsal> {
        let vote = self.vote_for_leader_of(request.term)?;
        let leader = *vote.leader_id.node_id();
        let bytes = request.bytes.min(bytes_to_beat(u64::MAX));

        // An idle disk looks fast, although it may be as stuck as the leader's.
        self.wal.probe_disk();

        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = membership.voter_ids().filter(|voter| ![self.id, leader].contains(voter));
        let send = |voter| async move {
            let report = self.send_test_bytes(voter, bytes, self.transfer_deadline(voter)).await;
            Some((voter, report.ok()?))
        };

        let to_leader = async {
            // Enough to find a throttled link, and little enough to fit beside the traffic of a busy one.
            let bytes = bytes.clamp(LARGE_PACKET_BYTES, bytes_to_beat(BUSY_BYTES_PER_SECOND));
            // Long enough for TCP to resend a lost packet.
            let deadline = self.transfer_deadline(leader) + TRANSFER_TIME / 2;
            !has_missed_probe(self.timing, self.availability.measured().unconfirmed)
                && self.send_test_bytes(leader, bytes, deadline).await.is_ok()
        };

        let (reached, reaches_leader) = join(join_all(others.map(send)), to_leader).await;
        Some(Rehearsal {
            reached: reached.into_iter().flatten().chain([(self.id, self.progress_report())]).collect(),
            reaches_leader,
            may_lead: self.may_lead(),
            has_backlog: Some(self.shared.archive.has_backlog()),
        })
    }

    pub(super) fn may_lead(&self) -> bool {
        let has_resigned = self.availability.resigned_within(self.timing.scale(RESIGNATION_MEMORY)).is_some();
        !has_resigned && !self.is_full() && !self.host.is_shutting_down()
    }

    fn transfer_deadline(&self, peer: NodeId) -> Instant {
        let round_trip = self.peers.round_trip(peer).unwrap_or_default().min(self.timing.max_round_trip());
        Instant::now() + TRANSFER_TIME + SLOW_START_ROUND_TRIPS * round_trip
    }
}
