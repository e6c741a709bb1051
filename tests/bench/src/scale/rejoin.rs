//! Measures how long a killed leader takes to restart and catch up.

use std::time::Instant;

use anyhow::Result;
use coracle_tests::cluster::Cluster;
use coracle_tests::failover::time_until_write_succeeds;
use coracle_tests::key_dataset::KeyDataset;

/// The data that is written while a node is down.
const MISSED: KeyDataset = KeyDataset { keys: 10_000, bytes: 256 };

/// Kills and restarts the leader of three nodes `kills` times, and at least once. Reports the time from the start of its
/// process until it has caught up.
///
/// # Errors
/// If a write fails while there is a leader.
pub async fn measure(kills: u32) -> Result<String> {
    let mut cluster = Cluster::start(3).await;
    let nodes = cluster.clients();
    let mut times = Vec::new();
    for _ in 0..kills.max(1) {
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        time_until_write_succeeds(&nodes, leader).await;
        MISSED.load(&nodes[cluster.leader().await]).await?;
        let started = Instant::now();
        cluster.nodes[leader].restart().await;
        cluster.converged().await;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    let [median, p95, worst] = [50, 95, 100].map(|rank| times[(times.len() * rank).div_ceil(100) - 1]);
    Ok(format!("rejoined in: median {median:.2?}, p95 {p95:.2?}, worst {worst:.2?}"))
}
