//! Waits for writes to resume after the leader is killed.

use std::time::{Duration, Instant};

use crate::http::HttpClient;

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
