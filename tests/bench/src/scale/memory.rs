//! Measures the quota and memory per object, by creating many objects of one kind on a fresh node.
//!
//! A node's caches and the history in memory have a fixed size, and fill during the first writes. So the objects are
//! created in two halves, and the cost of one is taken from the second half.

use std::fmt::Write as _;

use anyhow::{Result, ensure};
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::plain_http::{Connection, repeat};

/// The kinds of stored object: a label, the request with `#` in place of a number, and the body size in bytes.
const STORED: [(&str, &str, usize); 6] = [
    ("key of 256 B", "PUT /v1/kv/key-#", 256),
    ("key of 256 B with a deadline", "PUT /v1/kv/key-#?expires_in=7d", 256),
    ("session", "POST /v1/sessions?ttl=1h", 0),
    ("held lock with its session", "POST /v1/locks/lock-#/acquire?ttl=1h", 0),
    ("queue message of 256 B", "POST /v1/queues/mail/messages", 256),
    ("topic message of 256 B", "POST /v1/topics/news/messages", 256),
];
/// The number of connections is the object count divided by this.
const FEWER: u32 = 10;

/// Quota usage and resident memory, in bytes.
#[derive(Clone, Copy)]
struct MemoryUsage(u64, u64);

impl MemoryUsage {
    async fn by(node: &Node) -> Self {
        Self(node.metric("state_bytes").await, node.resident_bytes())
    }

    /// Returns the growth since this sample, divided by `count`.
    async fn since(self, node: &Node, count: u32) -> Self {
        let now = Self::by(node).await;
        let count = u64::from(count.max(1));
        Self(now.0.saturating_sub(self.0) / count, now.1.saturating_sub(self.1) / count)
    }
}

/// Creates twice `count` objects of each kind, and returns one line per kind.
///
/// # Errors
/// If a request fails, or this process may not open enough files.
pub async fn measure(count: u32) -> Result<String> {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let mut lines = String::new();
    for (name, request, bytes) in STORED {
        let mut cluster = Cluster::start(1).await;
        let node = &mut cluster.nodes[0];
        let empty = MemoryUsage::by(node).await;
        if lines.is_empty() {
            writeln!(lines, "an empty node: {} MiB resident", empty.1 >> 20)?;
        }
        let numbered = |n: u32| request.replace('#', &format!("{n:06}"));
        let body = "x".repeat(bytes);
        repeat(node, count, numbered, &body).await?;
        let half = MemoryUsage::by(node).await;
        repeat(node, count, |n| numbered(count + n), &body).await?;
        let MemoryUsage(quota, written) = half.since(node, count).await;
        let total = node.resident_bytes() >> 20;
        node.terminate().await;
        node.restart().await;
        let MemoryUsage(_, restarted) = empty.since(node, 2 * count).await;
        writeln!(
            lines,
            "{name}: {quota} B of quota, {written} B resident, {restarted} B after a restart, {total} MiB in total"
        )?;
    }
    for kind in [ConnectionKind::Idle, ConnectionKind::Watch, ConnectionKind::Waiter] {
        let MemoryUsage(quota, resident) = kind.measure(count / FEWER).await?;
        writeln!(lines, "connection, {kind:?}: {quota} B of quota, {resident} B resident")?;
    }
    Ok(lines)
}

/// The purpose of an open connection.
#[derive(Clone, Copy, Debug)]
enum ConnectionKind {
    Idle,
    Watch,
    /// Waits for a lock, with its own session.
    Waiter,
}

impl ConnectionKind {
    async fn measure(self, count: u32) -> Result<MemoryUsage> {
        let cluster = Cluster::start_with(1, &["--idle-timeout=1h"]).await;
        let node = &cluster.nodes[0];
        let first = node.http().post("/v1/locks/one/acquire?ttl=1h", "").expect(200).await.revision();
        let before = MemoryUsage::by(node).await;
        let mut open = Vec::new();
        for number in 0..count {
            let request = match self {
                Self::Idle => "GET /v1/locks/one".to_owned(),
                Self::Watch => format!("GET /v1/kv?prefix={number}/&watch=true"),
                Self::Waiter => "POST /v1/locks/one/acquire?ttl=1h&wait=5m".to_owned(),
            };
            let mut connection = Connection::open_with_request(node, &request).await?;
            match self {
                Self::Idle => drop(connection.read_response().await?),
                Self::Watch => connection.frame("synced").await?,
                Self::Waiter => {}
            }
            open.push(connection);
        }
        if matches!(self, Self::Waiter) {
            wait::until("all waiters are queued", || async {
                let revision = node.state().await?.0;
                ensure!(revision >= first + u64::from(count), "revision {revision}");
                Ok(())
            })
            .await;
        }
        Ok(before.since(node, count).await)
    }
}
