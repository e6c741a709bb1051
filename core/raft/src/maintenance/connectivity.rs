//! Probes when this node was last known to be up to date, and whether it is cut off from the cluster.
//!
//! Both are determined by a read-index probe several times a second. Heartbeats prove neither, because a deposed
//! leader still sends them to the followers on its side of a partition.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::errors::Unavailable;
use crate::state::inner::NodeInner;

/// The pause between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// A node is cut off when it has not reached a majority for this long.
const NO_MAJORITY_TIMEOUT: Duration = Duration::from_millis(2500);
/// A node is also cut off when it has reached a majority but no leader for this long, which is longer than elections
/// take.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(6);
/// The most time that one failed probe counts for, because this process may have been paused during the probe.
const MAX_PROBE_WEIGHT: Duration = Duration::from_millis(1500);

/// Probes the cluster until the node stops.
pub async fn run(node: Arc<NodeInner>) {
    let (mut alone, mut leaderless) = (Duration::ZERO, Duration::ZERO);
    let [max_alone, max_leaderless, step] =
        [NO_MAJORITY_TIMEOUT, NO_LEADER_TIMEOUT, MAX_PROBE_WEIGHT].map(|base| node.timing.scale(base));
    loop {
        let before = Instant::now();
        tokio::time::sleep(PROBE_INTERVAL).await;
        (alone, leaderless) = if reaches_leader(&node).await {
            (Duration::ZERO, Duration::ZERO)
        } else if !node.reaches_majority().await {
            (alone + before.elapsed().min(step), Duration::ZERO)
        } else if node.leader().is_none() {
            (Duration::ZERO, leaderless + before.elapsed().min(step))
        } else {
            // The cluster is reachable but slow. Rejected clients would retry, which would add to the load.
            (Duration::ZERO, leaderless)
        };
        node.connectivity.set_cut_off(alone >= max_alone || leaderless >= max_leaderless);
    }
}

async fn reaches_leader(node: &NodeInner) -> bool {
    let began = Instant::now();
    let round = node.barrier.join().await;
    if let Some(Ok(index)) = round
        && node
            .shared
            .index
            .wait(index, Instant::now() + node.timing.with_round_trips(PROBE_INTERVAL, 1))
            .await
            .is_ok()
    {
        node.connectivity.mark_fresh(began);
    }
    round != Some(Err(Unavailable::NoLeader))
}
