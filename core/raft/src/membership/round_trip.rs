//! Round trips to the other members: their measurement, and a warning when one is too long for the election timeout.
//!
//! The pings also keep all connections between voters open. A vote request must succeed within one election timeout,
//! which on a slow link leaves no time for TCP, TLS and the handshake.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use crate::state::inner::NodeInner;
use crate::transport::KeyedLogThrottle;
use crate::types::NodeId;

const INTERVAL: Duration = Duration::from_secs(1);

/// Pings the other members until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let warned = KeyedLogThrottle::default();
    loop {
        tokio::time::sleep(INTERVAL).await;

        let membership = node.raft.server_metrics().borrow_watched().membership_config.clone();
        let votes = |id: NodeId| membership.voter_ids().any(|voter| voter == id);
        for (id, member) in membership.nodes().filter(|(id, _)| **id != node.id) {
            let both_vote = votes(node.id) && votes(*id);
            node.peers.ping(*id, both_vote);

            if let Some(round_trip) = node.too_long_round_trip(*id).filter(|_| both_vote)
                && warned.should_log(*id)
            {
                tracing::warn!(
                    member = member.name,
                    round_trip = ?round_trip,
                    election_timeout = ?node.timing.election_timeout,
                    "the round trip to a member is too long for the election timeout, so elections and linearizable reads \
                     can fail: on all nodes, set --heartbeat-interval to the round trip and --election-timeout to five times that"
                );
            }
        }
    }
}

impl NodeInner {
    /// The round trip to a member in whole milliseconds, if this node's timing does not allow for it.
    pub fn too_long_round_trip(&self, id: NodeId) -> Option<Duration> {
        let round_trip = self.peers.round_trip(id).filter(|it| *it > self.timing.max_round_trip())?;
        Some(Duration::from_millis(u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX)))
    }
}
