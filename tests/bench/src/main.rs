//! Coracle's benchmark tool: it measures Coracle alone, or in turn with other services.

mod access;
mod cluster;
mod compare;
mod coracle;
mod delay;
mod delivery;
mod dns;
mod etcd;
mod grpc;
mod http1;
mod instructions;
mod load;
mod measure;
mod observed;
mod overload;
mod peers;
mod plain_http;
mod processes;
mod programs;
mod protobuf;
mod record;
mod scale;
mod service;
mod table;
mod tail;
mod targets;
#[cfg(test)]
mod tests;
mod workload;
mod zookeeper;

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use crate::access::{Access, SecurityMode};
use crate::cluster::{Program, ServiceKind};
use crate::compare::{Campaign, Stage, alternate};
use crate::load::Plan;
use crate::measure::{Subject, publish};
use crate::processes::Watched;
use crate::programs::{ProgramOptions, ServiceName, existing};
use crate::record::{Machine, Record, Setting};
use crate::workload::{Connections, Shape, Work, Workload};

#[derive(Parser)]
#[command(name = "coracle-bench", version, about = "Measures Coracle, alone or beside other services")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measure one service: a running one (--url), or a cluster started for this
    Run(Run),
    /// Start clusters on this machine and measure them in turn, A B A B
    Compare(Compare),
    /// Measure throughput, latency, memory and failover beside etcd, and compare them with the performance targets
    Targets(targets::Targets),
    /// Print the results of `targets` as a Markdown table, and draw their chart
    Report(targets::report::Report),
    /// Measure tail latency at half of peak throughput during checkpoints, snapshots, compaction and a paused follower
    Tail(tail::Tail),
    /// Offer ten times the peak throughput, and measure goodput, rejections and session renewals
    Overload(overload::Overload),
    /// Compare DNS queries per second with coredns on etcd
    Dns(dns::Dns),
    /// Measure restarts, mass expiry, backups, memory and learners with large numbers of objects
    Scale(scale::Scale),
    /// Repeat one operation on a node that runs under a profiler, to count its instructions
    Instructions(instructions::Instructions),
    /// Print records (JSON lines) as a Markdown table
    Table {
        file: PathBuf,
        /// Write the table between `<!-- bench:begin -->` and `<!-- bench:end -->` in this file instead
        #[arg(long)]
        into: Option<PathBuf>,
    },
    /// Build the etcd that Coracle is compared with from its module; needs Go
    FetchPeers {
        #[arg(long)]
        cache: Option<PathBuf>,
    },
}

#[derive(Args)]
struct Run {
    /// A node of a running service; repeat it for each node. Without it a cluster is started and stopped.
    /// Coracle is sent the token in `CORACLE_TOKEN`
    #[arg(long = "url")]
    urls: Vec<String>,
    /// PIDs of the running service's servers, to measure their CPU and memory
    #[arg(long = "pid", requires = "urls", value_delimiter = ',')]
    pids: Vec<u32>,
    #[arg(long, value_enum, default_value = "coracle")]
    service: ServiceName,
    #[command(flatten)]
    load: LoadOptions,
    #[command(flatten)]
    programs: ProgramOptions,
}

#[derive(Args)]
struct Compare {
    /// Services to compare Coracle with; `coracle` means another build of it (--other)
    #[arg(value_enum, required = true, value_delimiter = ',')]
    peers: Vec<ServiceName>,
    /// Number of alternating rounds per workload
    #[arg(long, default_value_t = 3)]
    pairs: u32,
    /// The other build of Coracle
    #[arg(long, required_if_eq("peers", "coracle"))]
    other: Option<PathBuf>,
    #[command(flatten)]
    load: LoadOptions,
    #[command(flatten)]
    programs: ProgramOptions,
}

#[derive(Args)]
struct LoadOptions {
    /// Workloads to measure, each as `NAME[@CLIENTS[/NODES]]`, such as put@1,put,put@64/1
    #[arg(
        long,
        alias = "workload",
        value_delimiter = ',',
        default_value = "put@1,put,get,stale-get,mixed,cas,lock,lock-contended@8,renew,renew-many,session,watch,\
                         watch-rate@100,queue@8,queue-pairs@8,queue-deep@8,queue-batch@8,pick,publish,put@64/1"
    )]
    workloads: Vec<Work>,
    /// Default number of concurrent clients
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Length of each measurement
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Load before each measurement, in seconds
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    /// Total operations per second (open loop). The default is a closed loop, except for watch-rate and renew-many
    #[arg(long)]
    rate: Option<f64>,
    #[command(flatten)]
    sizes: Sizes,
    /// Sessions of renew-many: each is renewed every 5 s
    #[arg(long, default_value_t = 100_000)]
    sessions: u32,
    /// HTTP/2 connections per etcd node, shared by the clients, or `each` for one per client. Several values are
    /// measured in turn
    #[arg(long, value_delimiter = ',', default_value = "2,each")]
    connections: Vec<Connections>,
    /// Also show the CPU time and the sleeps of the servers' threads, per operation
    #[arg(long)]
    threads: bool,
    /// Add the records to this file, as JSON lines
    #[arg(long)]
    json: Option<PathBuf>,
}

/// The data sizes, which are the same for every service.
#[derive(Args)]
struct Sizes {
    #[arg(long, default_value_t = 10_000)]
    keys: u32,
    /// Size of the values, in bytes
    #[arg(long, default_value_t = 256)]
    value_size: usize,
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let cli = Cli::parse();
    let runtime = if matches!(cli.command, Command::Scale(_)) {
        // Its bulk work must not delay the background clients whose latency it reports.
        tokio::runtime::Runtime::new()?
    } else {
        // One thread: the generator shares the machine with the servers, and more threads would only cost more.
        tokio::runtime::Builder::new_current_thread().enable_all().build()?
    };
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async {
        // On a signal, dropping the work stops every process that it started, as on a normal exit.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            done = dispatch(cli.command) => done,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}

async fn dispatch(command: Command) -> Result<()> {
    match command {
        Command::Run(run) if run.urls.is_empty() => {
            let program = run.programs.program(run.service, &run.load.connections)?;
            run_clusters(&[program], &run.load, &run.programs, 1).await
        }
        Command::Run(run) => run_against(run).await,
        Command::Compare(compare) => {
            let mut ours = compare.programs.program(ServiceName::Coracle, &[])?;
            let mut programs = Vec::new();
            for peer in compare.peers {
                let mut theirs = compare.programs.program(peer, &compare.load.connections)?;
                if let Some(other) = compare.other.as_ref().filter(|_| peer == ServiceName::Coracle) {
                    "this build".clone_into(&mut ours.title);
                    "other build".clone_into(&mut theirs.title);
                    theirs.path = existing(other)?;
                }
                programs.push(theirs);
            }

            programs.insert(0, ours);
            run_clusters(&programs, &compare.load, &compare.programs, compare.pairs).await
        }
        Command::Targets(options) => targets::run(options).await,
        Command::Report(options) => targets::report::run(&options),
        Command::Tail(options) => tail::run(options).await,
        Command::Dns(options) => dns::run(options).await,
        Command::Overload(options) => overload::run(options).await,
        Command::Scale(options) => scale::run(options).await,
        Command::Instructions(options) => instructions::run(options).await,
        Command::Table { file, into } => print_table(&file, into.as_deref()),
        Command::FetchPeers { cache } => {
            println!("{}", peers::fetch(&cache.unwrap_or_else(peers::cache), peers::go)?.display());
            Ok(())
        }
    }
}

fn print_table(file: &Path, into: Option<&Path>) -> Result<()> {
    let lines = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
    table::print_or_insert(&table::render(&table::parse(&lines)?), into, "bench")
}

async fn run_clusters(
    programs: &[Program],
    load: &LoadOptions,
    options: &ProgramOptions,
    pairs: u32,
) -> Result<()> {
    let directory = options.directory()?;
    let threads = load.threads;
    let stages = load.stages(options.nodes)?;
    let campaign = Campaign { pairs, threads, directory: directory.path(), stages };
    let records = alternate(programs, &campaign, load.file()?).await?;
    println!("\n{}", table::render(&records));
    let errors: u64 = records.iter().map(Record::error_count).sum();
    if errors > 0 {
        eprintln!("warning: {errors} operations failed; they are excluded from the results above");
    }
    options.kept(directory.path());
    Ok(())
}

fn seconds(name: &str, value: f64) -> Result<Duration> {
    Duration::try_from_secs_f64(value).with_context(|| format!("--{name} is not a duration value={value}"))
}

async fn run_against(run: Run) -> Result<()> {
    let hosts: Vec<String> = run.urls.iter().map(|url| host(url)).collect::<Result<_>>()?;
    let kind = run.service.kind();
    ensure!(
        run.service.door() == SecurityMode::Plain,
        "--service closed and --service tls cannot be used with --url"
    );

    if let Ok(token) = std::env::var("CORACLE_TOKEN")
        && kind == ServiceKind::Coracle
        && !token.is_empty()
    {
        Access::token(&token)?.use_at(&hosts);
    }

    let connections = *run.load.connections.first().context("no connections")?;
    let setting = Setting {
        campaign: record::now(),
        commit: record::commit(),
        machine: Machine::describe(None)?,
        service: run.service.title().to_owned(),
        version: "a running service".to_owned(),
        nodes: hosts.len(),
    };
    let watched = Watched { servers: run.pids, bystanders: Vec::new(), threads: run.load.threads };
    let mut subject = Subject::new(kind, connections, hosts, watched, setting);

    let mut file = run.load.file()?;
    for stage in run.load.stages(subject.hosts.len())? {
        ensure!(stage.nodes == subject.hosts.len(), "the running service has {} nodes", subject.hosts.len());
        for plan in &stage.plans {
            publish(&subject.measure(plan, 1).await?, file.as_mut())?;
        }
    }
    Ok(())
}

impl LoadOptions {
    /// Groups the workloads by cluster size, in the requested order.
    fn stages(&self, nodes: usize) -> Result<Vec<Stage>> {
        let warmup = seconds("warmup", self.warmup)?;
        let window = seconds("seconds", self.seconds)?;
        let mut stages: Vec<Stage> = Vec::new();
        for work in &self.workloads {
            let workload = work.workload;
            let shape = Shape {
                clients: work.clients.unwrap_or(self.clients),
                keys: self.sizes.keys,
                value_bytes: self.sizes.value_size,
                sessions: self.sessions,
            };
            let rate = self.rate.filter(|_| workload != Workload::LockContended);
            let rate = rate.or_else(|| workload.own_rate(shape));
            let plan = Plan { workload, shape, warmup, window, rate };
            load::check(&plan)?;
            let nodes = work.nodes.unwrap_or(nodes);
            match stages.iter_mut().find(|stage| stage.nodes == nodes) {
                Some(stage) => stage.plans.push(plan),
                None => stages.push(Stage { nodes, plans: vec![plan] }),
            }
        }
        Ok(stages)
    }

    fn file(&self) -> Result<Option<File>> {
        self.json.as_deref().map(appended).transpose()
    }
}

fn appended(path: &Path) -> Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .with_context(|| format!("open {}", path.display()))
}

/// `host:port` of a plain URL, or of text that is just that.
fn host(url: &str) -> Result<String> {
    ensure!(
        !url.starts_with("https://"),
        "https URLs are not supported; use --service tls without --url to measure TLS url={url}"
    );
    let host = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
    ensure!(
        host.contains(':') && !host.contains('/'),
        "invalid node URL; expected http://HOST:PORT url={url}"
    );
    Ok(host.to_owned())
}
