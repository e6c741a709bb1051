//! Measures how a burst of deadlines or timers affects other clients of three nodes.

use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use coracle_client::api;
use coracle_tests::cluster::Cluster;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::plain_http::Connection;

/// The number of keys or messages per request.
const BATCH: usize = 100;
/// How long after the burst the other queue's message is due.
const LATER: Duration = Duration::from_millis(200);

/// Writes `count` keys that all expire after `within`, and times a lock's acquires and releases until they are gone.
///
/// # Errors
/// If a request fails, or the keys cannot be written in time.
pub async fn deadlines(count: u32, within: Duration) -> Result<String> {
    let mut cluster = Cluster::start_stable(3).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[leader];
    let mut connection = Connection::open(&node.address()).await?;

    let due = Instant::now() + within;
    let since_epoch = (SystemTime::now() + within).duration_since(SystemTime::UNIX_EPOCH)?;
    let expires_at = api::Instant::from_unix_ms(since_epoch.as_millis().try_into()?);
    for first in (0..count).step_by(BATCH) {
        let put =
            |n| json!({ "op": "put", "key": format!("burst/{n}"), "value": "x", "expires_at": expires_at });
        let then: Vec<Value> = (first..count).take(BATCH).map(put).collect();
        connection.call("POST /v1/txn", &json!({ "then": then }).to_string()).await?;
    }

    sleep_until(due).await;
    let mut connection = Connection::open(&node.address()).await?;
    let session: Value = serde_json::from_str(&connection.call("POST /v1/sessions?ttl=1h", "").await?)?;
    let session = session["id"].as_str().unwrap_or_default();

    let mut latencies = Vec::new();
    while connection.call("GET /v1/kv?prefix=burst/&limit=1&keys_only=true", "").await?.contains("burst/") {
        for verb in ["acquire", "release"] {
            let start = Instant::now();
            connection.call(&format!("POST /v1/locks/other/{verb}?session={session}"), "").await?;
            latencies.push(start.elapsed());
        }
        sleep(Duration::from_millis(5)).await;
    }

    ensure!(!latencies.is_empty(), "the keys were gone before the first lock request");
    latencies.sort_unstable();
    let calls = latencies.len();
    let gone = due.elapsed();
    let p99 = latencies[calls * 99 / 100];
    let slowest = latencies[calls - 1];
    Ok(format!(
        "{count} keys: all gone after {gone:.1?}; meanwhile {calls} lock calls, p99 {p99:.0?}, the slowest {slowest:.0?}"
    ))
}

/// Sends `count` messages that are all due after `within`, and times a message of another queue that is due just later.
///
/// # Errors
/// If a request fails, or the messages cannot be sent in time.
pub async fn timers(count: u32, within: Duration) -> Result<String> {
    let mut cluster = Cluster::start_stable(3).await;
    let leader = cluster.leader().await;
    let address = cluster.nodes[leader].address();
    let mut connection = Connection::open(&address).await?;

    let due = Instant::now() + within;
    let delay_until =
        |time: Instant| format!("{}ms", time.saturating_duration_since(Instant::now()).as_millis());
    for first in (0..count).step_by(BATCH) {
        let message = json!({ "value": "x", "delay": delay_until(due) });
        let items: Vec<&Value> = (first..count).take(BATCH).map(|_| &message).collect();
        connection
            .call("POST /v1/queues/burst/messages?batch=true", &json!({ "items": items }).to_string())
            .await?;
    }
    ensure!(Instant::now() < due, "sending the messages took longer than {within:?}");

    connection
        .call(&format!("POST /v1/queues/other/messages?delay={}", delay_until(due + LATER)), "later")
        .await?;
    let received = connection.call("POST /v1/queues/other/receive?wait=10m", "").await?;
    let late = (due + LATER).elapsed();
    ensure!(received.contains("later"), "{received}");

    let burst: Value = serde_json::from_str(&connection.call("GET /v1/queues/burst", "").await?)?;
    Ok(format!(
        "{count} messages: another queue's message was {late:.0?} late, with {} still delayed",
        burst["delayed"]
    ))
}
