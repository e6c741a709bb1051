//! Measures the throughput left for other clients while one principal sends several times its rate limit without
//! backing off.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, interval};

use crate::access::{self, Access};
use crate::coracle::Coracle;
use crate::http1::{Connection, Request};
use crate::load::{self, Plan};
use crate::processes::ToF64;
use crate::table::grouped;
use crate::workload::{Shape, Workload};
use crate::{ProgramOptions, ServiceName, Sizes};

#[derive(Args)]
pub struct Flood {
    /// Rate limit of the flooding principal, in requests per second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Its request rate, as a multiple of the limit
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    times: u32,
    /// Number of measurement pairs, each without and with the flood
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    #[command(flatten)]
    sizes: Sizes,
    #[command(flatten)]
    programs: ProgramOptions,
}

const CLIENTS: usize = 64;
/// The flooding principal's connections: enough to sustain its rate while some wait for the log.
const CONNECTIONS: u32 = 16;
const WARMUP: Duration = Duration::from_millis(500);
const WINDOW: Duration = Duration::from_secs(2);

pub async fn run(options: Flood) -> Result<()> {
    let directory = options.programs.directory()?;
    let program = options.programs.program(ServiceName::Coracle, &[])?;
    let cluster = program.start(options.programs.nodes, directory.path()).await?;
    let hosts = cluster.hosts();
    let role = json!({ "allow": ["read,write kv/flood"], "limits": { "rate": options.limit } });
    let greedy = access::add(&hosts[0], "greedy", &role).await?;
    access::close(&hosts).await?;

    let keys = options.sizes.keys;
    let value_bytes = options.sizes.value_size;
    let shape = Shape { clients: CLIENTS, keys, value_bytes, sessions: 1 };
    let others = async || {
        let plan = Plan { workload: Workload::Put, shape, warmup: WARMUP, window: WINDOW, rate: None };
        let tally = load::offer(&Coracle::new(&hosts, shape), plan, || {}).await?;
        anyhow::Ok(tally.latencies.len().to_f64() / tally.window.as_secs_f64())
    };
    let pause = Duration::from_secs(CONNECTIONS.into()) / (options.limit * options.times);
    let mut shares = Vec::new();
    for _ in 0..options.pairs {
        let alone = others().await?;
        let answers = FloodCounts::default();
        let began = Instant::now();
        let senders = (0..CONNECTIONS).map(|_| send(&hosts[0], &greedy, pause, &answers));
        let beside = tokio::select! {
            beside = others() => beside?,
            failed = futures::future::try_join_all(senders) => return failed.map(drop),
        };
        let rate = |count: &Cell<u64>| grouped(count.get().to_f64() / began.elapsed().as_secs_f64());
        let taken = rate(&answers.taken);
        let refused = rate(&answers.refused);
        println!(
            "{}/s without the flood, {}/s with it (flood: {taken}/s accepted, {refused}/s rejected)",
            grouped(alone),
            grouped(beside)
        );
        shares.push(100.0 * beside / alone);
    }
    shares.sort_by(f64::total_cmp);
    let [least, median, most] = [0, shares.len() / 2, shares.len() - 1].map(|place| shares[place]);
    println!(
        "other clients keep {median:.0} % of their put throughput ({least:.0} … {most:.0}; target: at least 80 %)"
    );
    Ok(())
}

#[derive(Default)]
struct FloodCounts {
    taken: Cell<u64>,
    refused: Cell<u64>,
}

/// Puts until it is dropped, and catches up when it is late.
async fn send(host: &str, access: &Access, pause: Duration, answers: &FloodCounts) -> Result<()> {
    let mut connection = Connection::dial_with(host, access.clone()).await?;
    let mut turn = interval(pause);
    loop {
        turn.tick().await;
        let path = format_args!("/v1/kv/flood");
        let headers = format_args!("");
        let count = match connection.call(Request { method: "PUT", path, headers, body: b"v" }).await?.status
        {
            200 | 201 => &answers.taken,
            429 => &answers.refused,
            status => bail!("a put by the flooding client returned status {status}"),
        };
        count.update(|count| count + 1);
    }
}
