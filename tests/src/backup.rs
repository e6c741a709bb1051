//! Measures how long a large backup takes, and how it affects the latency of other clients.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coracle_test_support::wait;
use futures::{StreamExt, TryStreamExt};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::http::HttpClient;
use crate::node::Node;
use crate::program;

/// The maximum bytes and keys of one transaction.
const TXN_LIMITS: (usize, usize) = (1 << 20, 128);
/// Length of the random text that values are cut from. It exceeds LZ4's 64 KiB window, so values do not compress.
const LETTERS: usize = 4 << 20;
/// Number of concurrent transactions.
const LOADERS: usize = 4;
/// Number of background clients that put and get keys. They sleep for `PAUSE` between rounds.
const BACKGROUND_CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(2);
/// How long their baseline latency is measured before the backup.
const BASELINE_DURATION: Duration = Duration::from_secs(5);

/// The size of the data set. It consists of random letters, which LZ4 cannot compress.
#[derive(Clone, Copy, Debug)]
pub struct BackupBenchmark {
    pub bytes: usize,
    /// Size of each value in bytes.
    pub size: usize,
}

/// The results of the backup measurement.
#[derive(Clone, Copy, Debug)]
pub struct BackupResults {
    pub file_bytes: u64,
    /// From the start of the command to its end.
    pub saved: Duration,
    pub verified: Duration,
    /// Time from the start of the restore until a node is ready with the restored data.
    pub restored: Duration,
    pub before: ClientLatencies,
    pub during: ClientLatencies,
    /// The growth of the node's resident memory by the end of the save.
    pub grown: u64,
}

/// Latencies of the background clients.
#[derive(Clone, Copy, Debug)]
pub struct ClientLatencies {
    pub rounds: usize,
    pub put_p99: Duration,
    pub get_p99: Duration,
}

impl std::fmt::Display for BackupResults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { file_bytes, saved, verified, restored, before, during, grown } = self;
        let file = file_bytes >> 20;
        let grown = grown >> 20;
        writeln!(
            f,
            "a file of {file} MiB saved in {saved:.2?}, verified in {verified:.2?}; the node grew by {grown} MiB"
        )?;
        writeln!(f, "restored and ready in {restored:.2?}")?;
        for (what, before, during) in
            [("put", before.put_p99, during.put_p99), ("get", before.get_p99, during.get_p99)]
        {
            let times = during.div_duration_f64(before);
            writeln!(f, "p99 of a {what}: {before:.2?} before, {during:.2?} meanwhile ({times:.2} times)")?;
        }
        write!(f, "of {} and {} calls each", before.rounds, during.rounds)
    }
}

impl BackupBenchmark {
    #[must_use]
    pub fn keys(self) -> usize {
        self.bytes.div_ceil(self.size.max(1))
    }

    /// Writes the data under `bulk/`.
    ///
    /// # Errors
    /// If a write fails.
    pub async fn load(self, http: &HttpClient) -> Result<()> {
        let together = (TXN_LIMITS.0 / self.size.max(1)).clamp(1, TXN_LIMITS.1);
        // Generating or escaping each value would take minutes in a debug build.
        let letters = &Alphanumeric.sample_string(&mut rand::rng(), LETTERS.min(self.bytes) + self.size);
        let writes = (0..self.keys()).step_by(together).map(|start| async move {
            let put = |key| {
                let value = &letters[key * self.size % LETTERS..][..self.size];
                format!(r#"{{"op":"put","key":"bulk/{key:08}","value":"{value}"}}"#)
            };
            let puts: Vec<_> = (start..(start + together).min(self.keys())).map(put).collect();
            let body = format!(r#"{{"then":[{}]}}"#, puts.join(","));
            let reply = http.post("/v1/txn", body).timeout(wait::TIMEOUT).send().await?;
            ensure!(reply.status == 200, "{reply:?}");
            Ok(())
        });
        futures::stream::iter(writes).buffer_unordered(LOADERS).try_collect().await
    }

    /// Loads one node, saves a backup of it, and restores the backup to a second node.
    ///
    /// # Errors
    /// If anything fails, or the file does not have all keys.
    pub async fn measure(self) -> Result<BackupResults> {
        let quota = (self.bytes + 256 * self.keys() + (64 << 20)).to_string();
        let mut cluster = Cluster::start_with(1, &["--quota", &quota, "--request-timeout", "1m"]).await;
        let node = &cluster.nodes[0];
        let file = cluster.folder().join("backup.snap");
        self.load(node.http()).await.context("load")?;
        wait_for_checkpoint(node.http()).await?;
        let ((), before) =
            with_background_clients(node.http(), tokio::time::sleep(BASELINE_DURATION)).await?;
        let resident = node.resident_bytes();
        let url = node.url();
        let (saved, during) =
            with_background_clients(node.http(), time_snapshot_command(&["save", "-u", &url], &file)).await?;
        let grown = node.resident_bytes().saturating_sub(resident);
        let (saved, _) = saved?;
        let (verified, found) = time_snapshot_command(&["verify"], &file).await?;
        ensure!(found["families"]["kv"]["records"] == self.keys() + BACKGROUND_CLIENTS, "{found}");
        let file_bytes = file.metadata()?.len();
        cluster.nodes[0].kill9();
        let mut new = Node::new("n2", cluster.folder());
        let start = Instant::now();
        time_snapshot_command(&["restore", "--name", "n2", "--data", &new.data().to_string_lossy()], &file)
            .await?;
        new.restart().await;
        let restored = start.elapsed();
        let count = new.http().get("/v1/kv?prefix=bulk/&count_only=true").send().await?;
        ensure!(count.json()["count"] == self.keys(), "{count:?}");
        Ok(BackupResults { file_bytes, saved, verified, restored, before, during, grown })
    }
}

/// Waits until the data is in a checkpoint, because writing one would distort the baseline latency.
async fn wait_for_checkpoint(http: &HttpClient) -> Result<()> {
    let loaded = http.get("/v1/cluster").send().await?.number("applied_index");
    wait::within("a checkpoint of the load", 5 * wait::TIMEOUT, || async {
        let metrics = http.get("/metrics").send().await?.text();
        let index =
            metrics.lines().find_map(|line| line.strip_prefix("coracle_checkpoint_index ")?.parse().ok());
        ensure!(index >= Some(loaded), "{index:?} of {loaded}");
        Ok(())
    })
    .await;
    Ok(())
}

/// Runs `coracle snapshot … FILE`, and returns its duration and output.
async fn time_snapshot_command(words: &[&str], file: &Path) -> Result<(Duration, Value)> {
    let start = Instant::now();
    let output =
        tokio::process::Command::new(program::path()).arg("snapshot").args(words).arg(file).output().await?;
    ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok((start.elapsed(), serde_json::from_slice(&output.stdout)?))
}

/// Measures the latency of background clients while `work` runs.
async fn with_background_clients<T>(
    http: &HttpClient,
    work: impl Future<Output = T>,
) -> Result<(T, ClientLatencies)> {
    let stop = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> =
        (0..BACKGROUND_CLIENTS).map(|n| tokio::spawn(call(http.clone(), n, stop.clone()))).collect();
    let done = work.await;
    stop.store(true, Ordering::Relaxed);
    let mut puts = Vec::new();
    let mut gets = Vec::new();
    for caller in callers {
        for (put, get) in caller.await?? {
            puts.push(put);
            gets.push(get);
        }
    }
    let p99 = |mut times: Vec<Duration>| {
        times.sort_unstable();
        times[times.len() * 99 / 100]
    };
    Ok((done, ClientLatencies { rounds: puts.len(), put_p99: p99(puts), get_p99: p99(gets) }))
}

/// Times puts and gets until `stop` is set, and at least once.
async fn call(http: HttpClient, number: usize, stop: Arc<AtomicBool>) -> Result<Vec<(Duration, Duration)>> {
    let path = format!("/v1/kv/other/{number}");
    let mut times = Vec::new();
    while times.is_empty() || !stop.load(Ordering::Relaxed) {
        let start = Instant::now();
        let put = http.put(&path, "x").timeout(wait::TIMEOUT).send().await?;
        let between = Instant::now();
        let get = http.get(&path).timeout(wait::TIMEOUT).send().await?;
        ensure!(put.status < 300 && get.status == 200, "{put:?} {get:?}");
        times.push((between - start, between.elapsed()));
        tokio::time::sleep(PAUSE).await;
    }
    Ok(times)
}
