//! Waits for writes to resume after the leader is killed, and measures how long the killed node takes to rejoin.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::cluster::Cluster;
use crate::http::HttpClient;
use crate::key_dataset::KeyDataset;

/// The data that is written while a node is down.
const MISSED: KeyDataset = KeyDataset { keys: 10_000, bytes: 256 };

/// Kills and restarts the leader of three nodes `kills` times, and at least once. Reports the time from the start of its
/// process until it has caught up.
///
/// # Errors
/// If a write fails while there is a leader.
pub async fn measure_rejoin(kills: u32) -> Result<String> {
    let mut cluster = Cluster::start(3).await;
    let (nodes, mut times) = (cluster.clients(), Vec::new());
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

/// Returns the time until a write through one of the other nodes is acknowledged.
///
/// # Panics
/// If no write is acknowledged.
pub async fn time_until_write_succeeds(nodes: &[HttpClient], except: usize) -> Duration {
    let start = Instant::now();
    let mut node = except;
    loop {
        node = (node + 1) % nodes.len();
        if node == except {
            continue;
        }
        let call = nodes[node].put("/v1/kv/probe", "x").timeout(Duration::from_secs(1));
        if call.send().await.is_ok_and(|reply| reply.status < 300) {
            return start.elapsed();
        }
        assert!(start.elapsed() < Duration::from_secs(30), "no write for 30 s");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
