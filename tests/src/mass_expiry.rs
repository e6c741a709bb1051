//! Measures the simultaneous expiry of many sessions, and how it affects other clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use reqwest::Method;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::http::{FrameReader, HttpClient};

/// Number of concurrent requests while the sessions are opened.
const CLIENTS: usize = 64;
/// Maximum number of sessions that one log entry may expire.
const MAX_EXPIRIES_PER_ENTRY: usize = 256;
/// Number of background clients that renew a session, and of those that acquire and release a lock.
const BACKGROUND_CLIENTS: usize = 4;

/// The parameters of a mass expiry. Each session has one key.
#[derive(Clone, Copy, Debug)]
pub struct MassExpiry {
    pub sessions: usize,
    /// Time from opening the first session until all of them expire.
    pub within: Duration,
}

/// The results of the expiry measurement.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryResults {
    pub opened: Duration,
    /// Time from the sessions' deadline to the last expiry.
    pub gone: Duration,
    /// Number of log entries that expired sessions.
    pub entries: usize,
    /// The slowest renewal from just before the deadline until the last expiry. `release` is the slowest lock release.
    pub renewal: Duration,
    pub release: Duration,
    pub asked: usize,
}

impl std::fmt::Display for ExpiryResults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "opened in {:.1?}; all gone {:.2?} after their end in {} entries; meanwhile {} calls, the slowest renewal \
             {:.0?}, the slowest release {:.0?}",
            self.opened, self.gone, self.entries, self.asked, self.renewal, self.release
        )
    }
}

impl MassExpiry {
    /// Opens the sessions on three nodes so that all expire at the same time, and measures the expiry.
    ///
    /// # Errors
    /// If a session expires early or not at all, if one entry expires too many, or if a renewed session is lost.
    pub async fn measure(self) -> Result<ExpiryResults> {
        let mut cluster = Cluster::start(3).await;
        let nodes = cluster.clients();
        let start = Instant::now();
        let end = start + self.within;
        let first = nodes[0].get("/v1/kv?prefix=mass/&count_only=true").send().await?.revision();
        self.open(&nodes, end).await.context("open")?;
        let opened = start.elapsed();
        ensure!(
            opened < self.within,
            "opening the sessions took too long: {opened:.1?} of {:.1?}",
            self.within
        );

        let path = format!("/v1/events?family=sessions&after={first}");
        let events = nodes[1].stream(Method::GET, &path).await?;
        tokio::time::sleep_until((start + self.within.saturating_sub(Duration::from_millis(700))).into())
            .await;
        let left = nodes[2].get("/v1/kv?prefix=mass/&count_only=true").send().await?.number("count");
        ensure!(
            left == self.sessions as u64,
            "only {left} of {} sessions exist before their deadline",
            self.sessions
        );
        let stop = Arc::new(AtomicBool::new(false));
        let others: Vec<_> = (0..BACKGROUND_CLIENTS)
            .flat_map(|other| {
                let keeper = nodes[other % 3].clone();
                let locker = nodes[(other + 1) % 3].clone();
                let stop = stop.clone();
                let again = stop.clone();
                [tokio::spawn(keep(keeper, stop)), tokio::spawn(lock(locker, other, again))]
            })
            .collect();
        let (entries, last) = self.expiries(events).await?;
        stop.store(true, Ordering::Relaxed);
        let [renewals, releases] = gather(others).await?;
        let left = nodes[2].get("/v1/kv?prefix=mass/&count_only=true").send().await?.number("count");
        ensure!(left == 0, "{left} keys outlived their sessions");
        cluster.converged().await;
        let slowest = |took: &[Duration]| took.iter().max().copied().unwrap_or_default();
        Ok(ExpiryResults {
            opened,
            gone: last.saturating_duration_since(end),
            entries,
            renewal: slowest(&renewals),
            release: slowest(&releases),
            asked: renewals.len() + releases.len(),
        })
    }

    /// Opens the sessions by writing keys with a ttl, each of which gets a private session.
    async fn open(self, nodes: &[HttpClient], end: Instant) -> Result<()> {
        let puts = (0..self.sessions).map(|session| {
            let node = &nodes[session % nodes.len()];
            async move {
                let ttl = end.saturating_duration_since(Instant::now()).as_millis();
                let path = format!("/v1/kv/mass/{session:06}?ttl={ttl}ms");
                let reply = node.put(&path, "x").timeout(Duration::from_secs(20)).send().await?;
                ensure!(reply.status == 201, "{reply:?}");
                Ok(())
            }
        });
        let mut puts = futures::stream::iter(puts).buffer_unordered(CLIENTS);
        while let Some(put) = puts.next().await {
            put?;
        }
        Ok(())
    }

    /// Waits until all sessions have expired. Returns the number of entries and the time of the last expiry.
    async fn expiries(self, mut events: FrameReader) -> Result<(usize, Instant)> {
        let mut seen = 0;
        let mut entries = 0;
        while seen < self.sessions {
            let frame = events.next_within(Duration::from_secs(30)).await;
            let frame = frame.with_context(|| format!("{seen} of {} have expired", self.sessions))?;
            let expired = frame["events"].as_array().into_iter().flatten().filter(|e| e["op"] == "expired");
            let expired = expired.count();
            ensure!(expired <= MAX_EXPIRIES_PER_ENTRY, "{expired} sessions ended by one entry");
            seen += expired;
            entries += usize::from(expired > 0);
        }
        Ok((entries, Instant::now()))
    }
}

/// The latency of one background request.
enum RequestLatency {
    Renewal(Duration),
    Release(Duration),
}

/// Keeps a short session alive, and times each renewal.
async fn keep(node: HttpClient, stop: Arc<AtomicBool>) -> Result<Vec<RequestLatency>> {
    let session = node.post("/v1/sessions", r#"{"ttl":"3s"}"#).send().await?.string("id");
    let mut took = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let start = Instant::now();
        let reply = node.post(&format!("/v1/sessions/{session}/renew"), "").send().await?;
        ensure!(reply.status == 200, "a renewed session was lost: {reply:?}");
        took.push(RequestLatency::Renewal(start.elapsed()));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(took)
}

/// Acquires and releases a lock repeatedly, and times each release.
async fn lock(node: HttpClient, number: usize, stop: Arc<AtomicBool>) -> Result<Vec<RequestLatency>> {
    let session = node.post("/v1/sessions", r#"{"ttl":"1m"}"#).send().await?.string("id");
    let mut took = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let verb = |verb: &str| format!("/v1/locks/other-{number}/{verb}?session={session}");
        let reply = node.post(&verb("acquire"), "").send().await?;
        ensure!(reply.status == 200, "{reply:?}");
        let start = Instant::now();
        let reply = node.post(&verb("release"), "").send().await?;
        ensure!(reply.status == 200, "{reply:?}");
        took.push(RequestLatency::Release(start.elapsed()));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(took)
}

/// Returns the latencies of all renewals and of all releases.
async fn gather(others: Vec<JoinHandle<Result<Vec<RequestLatency>>>>) -> Result<[Vec<Duration>; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for other in others {
        for took in other.await?? {
            match took {
                RequestLatency::Renewal(time) => times[0].push(time),
                RequestLatency::Release(time) => times[1].push(time),
            }
        }
    }
    Ok(times)
}
