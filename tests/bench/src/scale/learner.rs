//! Measures the CPU time per operation on the leader and on a learner, to show what a learner saves and costs.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use futures::future::try_join_all;

use crate::plain_http::{Connection, repeat};

/// Number of watch streams that receive each write.
const STREAMS: u32 = 100;
/// The number of watched writes is the operation count divided by this.
const FEWER: u32 = 20;

/// Returns the CPU time that each node spends during `work`, divided by `count`.
async fn cpu_per_operation<const N: usize>(
    nodes: [&Node; N],
    count: u32,
    work: impl Future<Output = Result<()>>,
) -> Result<[Duration; N]> {
    let before = nodes.map(Node::cpu_time);
    work.await?;
    Ok(std::array::from_fn(|n| nodes[n].cpu_time().saturating_sub(before[n]) / count.max(1)))
}

/// Makes sequential writes, and reads each from `streams` watch streams on `node`.
async fn write_and_watch(leader: &Node, node: &Node, streams: u32, writes: u32) -> Result<()> {
    let mut open = Vec::new();
    for _ in 0..streams {
        let mut stream = Connection::open_with_request(node, "GET /v1/kv?prefix=told&watch=true").await?;
        stream.frame("synced").await?;
        open.push(stream);
    }
    for _ in 0..writes {
        leader.http().put("/v1/kv/told", "x".repeat(256)).send().await?;
        try_join_all(open.iter_mut().map(|stream| stream.frame("change"))).await?;
    }
    Ok(())
}

/// Runs each kind of operation `count` times on three voters and a learner, and returns one line per kind.
///
/// # Errors
/// If a request fails.
pub async fn measure(count: u32) -> Result<String> {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let leader = &cluster.nodes[leader];
    let follower = &cluster.nodes[follower];
    let value = "x".repeat(256);
    let mut lines = String::new();
    let puts = || repeat(leader, count, |n| format!("PUT /v1/kv/key-{:06}", n % 1000), &value);

    // Warm up, because the first operations also pay for page faults.
    puts().await?;
    let logged = leader.metric("wal_written_bytes_total").await;
    let [at_leader, at_follower] = cpu_per_operation([leader, follower], count, puts()).await?;
    let logged = (leader.metric("wal_written_bytes_total").await - logged) / u64::from(count.max(1));
    writeln!(
        lines,
        "put without a learner: leader {at_leader:.1?}, follower {at_follower:.1?}, {logged} B of log"
    )?;

    let mut learner = Node::new("n4", cluster.folder()).with_args(&["--join", &leader.url(), "--learner"]);
    learner.restart().await;
    let both = [leader, &learner];
    let [at_leader, at_learner] = cpu_per_operation(both, count, puts()).await?;
    writeln!(lines, "put: leader {at_leader:.1?}, learner {at_learner:.1?}")?;

    // Measure the writes without streams as a baseline.
    let writes = count / FEWER;
    let events = writes * STREAMS;
    let without_watchers =
        cpu_per_operation(both, events, write_and_watch(leader, leader, 0, writes)).await?;
    for (place, node) in [("leader", leader), ("learner", &learner)] {
        for consistency in ["stale", "linearizable"] {
            let get = |n| format!("GET /v1/kv/key-{:06}?consistency={consistency}", n % count.min(1000));
            let [at_leader, at_learner] =
                cpu_per_operation(both, count, repeat(node, count, get, "")).await?;
            writeln!(
                lines,
                "{consistency} read at the {place}: leader {at_leader:.1?}, learner {at_learner:.1?}"
            )?;
        }
        let with_watchers =
            cpu_per_operation(both, events, write_and_watch(leader, node, STREAMS, writes)).await?;
        let [at_leader, at_learner] = [0, 1].map(|n| with_watchers[n].saturating_sub(without_watchers[n]));
        writeln!(
            lines,
            "event of a stream at the {place}: leader {at_leader:.1?}, learner {at_learner:.1?}"
        )?;
    }
    Ok(lines)
}
