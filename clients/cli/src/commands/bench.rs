//! The `bench` command, which measures the cluster's throughput and latency from this machine in a few seconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_client::api::Span;
use coracle_client::{Coracle, Error, Session};
use serde::Serialize;

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::output::OutputFormat;
use crate::support::script;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  coracle bench                                  all four workloads, three seconds each\n  \
                        coracle bench put get --clients 64 --time 10s\n  \
                        coracle bench -u http://n1:7070,http://n2:7070,http://n3:7070 -o json\n\n\
                        Clients are spread over the given nodes. All data is written under names that start with `bench-`, and is \
                        deleted afterwards. For comparisons with other services, see docs/reference/performance.md."
)]
pub struct BenchArgs {
    /// Workloads to run [default: all]
    #[arg(value_enum)]
    work: Vec<BenchWorkload>,
    /// Number of concurrent clients, each with one request in flight
    #[arg(long, short = 'c', default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    clients: u16,
    /// Duration of each workload
    #[arg(long, default_value = "3s", value_name = "DURATION")]
    time: Span,
    /// Size of each value or message, at most 1MiB
    #[arg(long, default_value_t = 256, value_name = "SIZE", value_parser = parse_value_size)]
    value_size: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum BenchWorkload {
    /// Write a key
    Put,
    /// Read a key with a linearizable read
    Get,
    /// Acquire and release an uncontended lock
    Lock,
    /// Send a message to a shared queue, receive one and acknowledge it
    Queue,
}

const ALL_WORKLOADS: [BenchWorkload; 4] =
    [BenchWorkload::Put, BenchWorkload::Get, BenchWorkload::Lock, BenchWorkload::Queue];
/// The number of keys that each client cycles through.
const KEYS_PER_CLIENT: usize = 100;

/// The throughput, latencies and errors of one workload.
#[derive(Debug, Serialize)]
struct BenchResult {
    work: BenchWorkload,
    clients: u16,
    operations: usize,
    per_second: f64,
    p50_ms: f64,
    p90_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    errors: BTreeMap<String, usize>,
}

/// One simulated client, with its own connection and session.
struct BenchClient {
    client: Coracle,
    session: Session,
    /// The prefix of all names that this run writes.
    run: String,
    number: u16,
    value: Vec<u8>,
}

fn parse_value_size(text: &str) -> Result<u32, String> {
    let size = text.parse::<coracle_client::api::ByteSize>().map_err(|error| error.to_string())?;
    u32::try_from(size.0)
        .ok()
        .filter(|bytes| *bytes <= 1 << 20)
        .ok_or_else(|| "must be at most 1MiB".to_owned())
}

/// Checks this program, and the node of each of these clients if it may read that node's status.
async fn warn_of_unoptimized_builds(callers: &[BenchClient]) {
    const ADVICE: &str = "is an unoptimized build, so the results are too low; build it with `--release`";
    if cfg!(debug_assertions) {
        report!("coracle: warning: this program {ADVICE}");
    }
    for caller in callers {
        if let Ok(node) = caller.client.cluster().info().await
            && node.unoptimized == Some(true)
        {
            report!("coracle: warning: the node {} {ADVICE}", node.name);
        }
    }
}

pub async fn run(connection: &Connection, bench: BenchArgs) -> Result<(), Failure> {
    let run = format!("bench-{}-{}", std::process::id(), nanos());
    if connection.curl {
        report!("coracle: the printed command sends each request once, and reports its duration");
        let work = if bench.work.is_empty() { ALL_WORKLOADS.to_vec() } else { bench.work };
        let work: Vec<String> = work.iter().map(crate::commands::cluster::lowercase_name).collect();
        let size = bench.value_size.to_string();
        return script::show(
            connection,
            script::BENCH,
            &[("run", run.as_str()), ("size", size.as_str())],
            &work,
        );
    }

    let urls: Vec<&str> = connection.url.split(',').collect();
    let mut callers = Vec::new();
    for number in 0..bench.clients {
        // Rotate the URLs to spread the clients over the nodes.
        let first = usize::from(number) % urls.len();
        let urls = [&urls[first..], &urls[..first]].concat();
        let client = Connection { url: urls.join(","), ..connection.clone() }.client()?;
        let session = client.session().name(coracle_client::default_session_name("bench")).open().await?;
        let value = vec![b'.'; bench.value_size as usize];
        callers.push(BenchClient { client, session, run: run.clone(), number, value });
    }
    warn_of_unoptimized_builds(&callers[..urls.len().min(callers.len())]).await;

    let mut measured = Vec::new();
    let work = if bench.work.is_empty() { ALL_WORKLOADS.to_vec() } else { bench.work };
    let outcome = measure(&mut callers, &work, bench.time.into(), &mut measured).await;
    // Clean up even if the measurement failed.
    let cleared = clean_up(callers, &run).await;
    outcome.and(cleared)?;

    let header = ["WORK", "PER SECOND", "P50 MS", "P90 MS", "P99 MS", "MAX MS", "ERRORS"];
    let output = connection.output();
    let raw = |figures: &BenchResult| vec![row(figures)[..2].join("\t")];
    output.list(&measured, &header, if output.format() == OutputFormat::Raw { raw } else { row })?;

    let failed = measured.iter().flat_map(|figures| figures.errors.keys()).next();
    failed.map_or(Ok(()), |error| Err(Failure::Other(format!("some requests failed: {error}"))))
}

async fn measure(
    callers: &mut Vec<BenchClient>,
    work: &[BenchWorkload],
    time: Duration,
    measured: &mut Vec<BenchResult>,
) -> Result<(), Error> {
    if work.contains(&BenchWorkload::Get) {
        futures::future::try_join_all(callers.iter().map(BenchClient::write_all)).await?;
    }

    for &work in work {
        let begin = Instant::now();
        let mut latencies = Vec::new();
        let mut errors = BTreeMap::new();
        let tasks: Vec<_> =
            callers.drain(..).map(|caller| tokio::spawn(caller.run_until(work, begin + time))).collect();

        for task in tasks {
            let (caller, took, failed) = task.await.expect("benchmark tasks do not panic");
            callers.push(caller);
            latencies.extend(took);
            for error in failed {
                *errors.entry(error).or_default() += 1;
            }
        }

        measured.push(BenchResult::new(work, callers.len(), latencies, begin.elapsed(), errors));
    }
    Ok(())
}

async fn clean_up(callers: Vec<BenchClient>, run: &str) -> Result<(), Error> {
    if let Some(caller) = callers.first() {
        caller.client.kv().delete_prefix(format!("{run}/")).await?;
        match caller.client.queue(run).delete().await {
            Err(Error::Problem(problem)) if problem.status == 404 => {}
            other => drop(other?),
        }
    }
    futures::future::try_join_all(callers.into_iter().map(|caller| caller.session.close())).await.map(drop)
}

impl BenchClient {
    async fn run_until(self, work: BenchWorkload, end: Instant) -> (Self, Vec<Duration>, Vec<String>) {
        let mut took = Vec::new();
        let mut errors = Vec::new();
        for iteration in 0.. {
            let begin = Instant::now();
            if begin >= end {
                break;
            }
            match self.run_once(work, iteration).await {
                Ok(()) => took.push(begin.elapsed()),
                Err(error) => {
                    errors.push(error.to_string());
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
        (self, took, errors)
    }

    async fn run_once(&self, work: BenchWorkload, iteration: usize) -> Result<(), Error> {
        match work {
            BenchWorkload::Put => self.write(iteration).await,
            BenchWorkload::Get => self.client.kv().get(self.key(iteration)).await.map(drop),
            BenchWorkload::Lock => {
                let lock = self.client.lock(format!("{}-{}", self.run, self.number));
                lock.session(&self.session).acquire().await?.release().await
            }
            BenchWorkload::Queue => {
                let queue = self.client.queue(self.run.as_str());
                queue.send(self.value.clone()).await?;
                for job in queue.receive().max(1).wait(Duration::from_secs(5)).await? {
                    job.ack().await?;
                }
                Ok(())
            }
        }
    }

    async fn write_all(&self) -> Result<(), Error> {
        for iteration in 0..KEYS_PER_CLIENT {
            self.write(iteration).await?;
        }
        Ok(())
    }

    async fn write(&self, iteration: usize) -> Result<(), Error> {
        self.client.kv().put(self.key(iteration), self.value.clone()).await.map(drop)
    }

    fn key(&self, iteration: usize) -> String {
        format!("{}/{}/{}", self.run, self.number, iteration % KEYS_PER_CLIENT)
    }
}

impl BenchResult {
    fn new(
        work: BenchWorkload,
        clients: usize,
        mut latencies: Vec<Duration>,
        took: Duration,
        errors: BTreeMap<String, usize>,
    ) -> Self {
        latencies.sort_unstable();
        let at = |thousandths: usize| {
            let place = latencies.len() * thousandths / 1_000;
            let latency = latencies.get(place).or(latencies.last()).copied().unwrap_or_default();
            (latency.as_secs_f64() * 1e5).round() / 1e2
        };

        let operations = f64::from(u32::try_from(latencies.len()).unwrap_or(u32::MAX));
        Self {
            work,
            clients: u16::try_from(clients).unwrap_or(u16::MAX),
            operations: latencies.len(),
            per_second: (operations / took.as_secs_f64()).round(),
            p50_ms: at(500),
            p90_ms: at(900),
            p99_ms: at(990),
            max_ms: at(1_000),
            errors,
        }
    }
}

fn row(figures: &BenchResult) -> Vec<String> {
    let work = match figures.work {
        BenchWorkload::Put => "put",
        BenchWorkload::Get => "get, linearizable",
        BenchWorkload::Lock => "lock + release",
        BenchWorkload::Queue => "send + receive + ack",
    };
    let millis = |millis: f64| format!("{millis:.2}");
    vec![
        work.to_owned(),
        format!("{:.0}", figures.per_second),
        millis(figures.p50_ms),
        millis(figures.p90_ms),
        millis(figures.p99_ms),
        millis(figures.max_ms),
        figures.errors.values().sum::<usize>().to_string(),
    ]
}

/// The sub-second part of the current time, which distinguishes this run from others.
fn nanos() -> u32 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |since| since.subsec_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_computed_from_latencies() {
        let latencies = (1..=100).rev().map(Duration::from_millis).collect();
        let figures =
            BenchResult::new(BenchWorkload::Put, 4, latencies, Duration::from_secs(2), BTreeMap::new());
        assert_eq!((figures.operations, figures.clients), (100, 4));
        let all = [figures.per_second, figures.p50_ms, figures.p90_ms, figures.p99_ms, figures.max_ms];
        assert_eq!(all.map(|figure| figure.to_string()), ["50", "51", "91", "100", "100"]);
        assert_eq!(row(&figures)[..3], ["put", "50", "51.00"]);
        let none =
            BenchResult::new(BenchWorkload::Get, 1, Vec::new(), Duration::from_secs(1), BTreeMap::new());
        assert_eq!((none.operations, none.max_ms.to_string().as_str()), (0, "0"));
    }
}
