//! Measures what many schedules cost, and how punctually their messages reach a waiting worker.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::coracle::post;
use crate::http1::{Connection, Request};
use crate::processes::process_cpu;
use crate::{ProgramOptions, ServiceName};

#[derive(Args)]
pub struct Schedules {
    /// Number of hourly cron schedules, which are spread over the seconds of an hour
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(3_600..))]
    count: u32,
    /// Length of the measurement
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(2..))]
    seconds: u64,
    #[command(flatten)]
    programs: ProgramOptions,
}

const CREATORS: u32 = 64;

pub async fn run(options: Schedules) -> Result<()> {
    let directory = options.programs.directory()?;
    let program = options.programs.program(ServiceName::Coracle, &[])?;
    let cluster = program.start(options.programs.nodes, directory.path()).await?;
    let hosts = cluster.hosts();
    futures::future::try_join_all((0..CREATORS).map(|first| create(&hosts[0], first, options.count))).await?;

    let mut worker = Connection::dial(&hosts[0]).await?;
    post(&mut worker, format_args!("/v1/queues/runs/purge"), b"").await?;
    let cpu = || cluster.pids().into_iter().map(process_cpu).collect::<Result<Vec<_>>>();
    let before = cpu()?;
    let began = Instant::now();
    let mut delays = Vec::new();
    while began.elapsed() < Duration::from_secs(options.seconds) {
        let path = format_args!("/v1/queues/runs/receive?max=100&ack=true&wait=5s");
        let received: Value = serde_json::from_slice(post(&mut worker, path, b"").await?)?;
        let now = Timestamp::now().as_millisecond();
        for message in received["items"].as_array().context("no items")? {
            let due: Timestamp =
                message["headers"]["schedule-time"].as_str().context("no due time")?.parse()?;
            delays.push(now - due.as_millisecond());
        }
    }
    let busiest = cpu()?.into_iter().zip(before).map(|(after, before)| after.saturating_sub(before)).max();
    let share = 100.0 * busiest.unwrap_or_default().div_duration_f64(began.elapsed());
    ensure!(!delays.is_empty(), "no schedule fired");
    delays.sort_unstable();
    let [median, p99] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
    println!("{} of {} schedules fired in {} s", delays.len(), options.count, options.seconds);
    println!("the busiest node used {share:.1} % of a core (target: under 5 %)");
    println!(
        "a worker had the message after {median} ms at the median (target: under 100 ms), and {p99} ms at p99"
    );
    Ok(())
}

async fn create(host: &str, first: u32, count: u32) -> Result<()> {
    let mut connection = Connection::dial(host).await?;
    for number in (first..count).step_by(CREATORS as usize) {
        let cron = format!("{} {} * * * *", number % 60, number / 60 % 60);
        let body = json!({ "cron": cron, "zone": "Europe/Berlin", "queue": "runs" }).to_string();
        let path = format_args!("/v1/schedules/job-{number}");
        let request = Request { method: "PUT", path, headers: format_args!(""), body: body.as_bytes() };
        let status = connection.call(request).await?.status;
        ensure!(status == 201, "creating a schedule returned status {status}");
    }
    Ok(())
}
