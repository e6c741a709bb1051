//! Measures Coracle beside etcd on every row that has a performance target.

pub mod chart;
mod failover;
mod history;
mod pair;
pub mod report;
pub mod row;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::pair::Pair;
use self::report::{Outcome, Results};
use self::row::{Group, Row};
use crate::cluster::{Cluster, Program};
use crate::coracle::Coracle;
use crate::delay::Delay;
use crate::load::{self, Plan};
use crate::processes::{ToF64, rss_kib};
use crate::record::{Machine, Setting, commit, now};
use crate::workload::{Connections, InitialData, Shape, Workload};
use crate::{ProgramOptions, ServiceName, Sizes, compare, seconds};

#[derive(Args)]
pub struct Targets {
    /// Rows to measure [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Number of rounds per row and service. A round of a failover row has three failovers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each round. The rounds of put-tail are five times as long, and those of default-put-tail ten times
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Load before each round, in seconds
    #[arg(long, default_value_t = 0.5)]
    warmup: f64,
    /// HTTP/2 connections per node, shared by the gRPC clients, or `each` for one per client
    #[arg(long, default_value = "2")]
    connections: Connections,
    /// Number of keys or messages in the rows that measure a large state
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(3..))]
    stored: u32,
    /// Number of writes after the revision that old-pages and resumed-watches read
    #[arg(long, default_value_t = 200_000)]
    overwrites: usize,
    #[command(flatten)]
    sizes: Sizes,
    /// Also show the CPU time and the sleeps of the servers' threads, per operation
    #[arg(long)]
    threads: bool,
    /// Write the results to this file, for the command `report`
    #[arg(long)]
    json: Option<PathBuf>,
    #[command(flatten)]
    programs: ProgramOptions,
}

const CLIENTS: usize = 64;
/// With their defaults, neither service would compact within a run, and Coracle would rarely write a checkpoint.
const CORACLE_FLAGS: [&str; 2] = ["--checkpoint-bytes=16MiB", "--history-count=50000"];
const ETCD_FLAGS: [&str; 1] = ["--auto-compaction-retention=10s"];
/// How long new clusters take puts before the first round, so that their history is full.
const PRELOAD: Duration = Duration::from_secs(8);
/// How long a node is idle before its memory is read, so that a checkpoint in progress can end.
const REST: Duration = Duration::from_secs(2);

pub async fn run(mut options: Targets) -> Result<()> {
    load::check(&options.plan()?)?;
    let selected = |row: &Row| options.rows.is_empty() || options.rows.contains(row);
    options.rows = Row::value_variants().iter().copied().filter(selected).collect();
    let programs = [
        options.program(ServiceName::Coracle, &CORACLE_FLAGS)?,
        options.program(ServiceName::Etcd, &ETCD_FLAGS)?,
    ];
    let directory = options.programs.directory()?;
    let machine = Machine::describe(Some(directory.path()))?;
    compare::warn_of_memory(&machine);
    let service = String::new();
    let version = String::new();
    let nodes = options.programs.nodes;
    let setting = Setting { campaign: now(), commit: commit(), machine, service, version, nodes };

    let mut outcomes = failover::measure(&options).await?;
    for (name, delay) in [("disk", Some(Delay::Disk)), ("network", Some(Delay::Network)), ("large", None)] {
        let mut rows = options.rows_of(Group::Defaults(delay)).peekable();
        if rows.peek().is_some() {
            let programs = options.default_programs(delay)?;
            let mut pair = Pair::start(&programs, &setting, &options, &directory.path().join(name)).await?;
            outcomes.extend(pair.measure(rows, options.plan()?, options.rounds).await?);
        }
    }
    if options.rows_of(Group::Load).next().is_some() {
        let pair = Pair::start(&programs, &setting, &options, &directory.path().join("load")).await?;
        outcomes.extend(options.under_load(pair).await?);
    }
    if options.rows_of(Group::Keys).next().is_some() {
        let pair = Pair::start(&programs, &setting, &options, &directory.path().join("keys")).await?;
        outcomes.extend(options.with_many_keys(pair).await?);
    }
    if options.rows_of(Group::DefaultKeys).next().is_some() {
        let programs = options.default_programs(None)?;
        let pair = Pair::start(&programs, &setting, &options, &directory.path().join("default-keys")).await?;
        outcomes.extend(options.with_default_flags(pair).await?);
    }
    if options.rows.contains(&Row::MessageBytes) {
        outcomes.push(options.with_many_messages(&programs[0], &directory.path().join("messages")).await?);
    }
    if options.rows_of(Group::History).next().is_some() {
        outcomes.extend(history::measure(&options, &directory.path().join("history")).await?);
    }
    outcomes.retain(|outcome| options.rows.contains(&outcome.row));
    outcomes.sort_by_key(|outcome| outcome.row);
    let method = options.method(&setting, &programs)?;
    let results = Results { method, stored: options.stored, outcomes };
    println!("\n{}{}", results.table(), results.targets());
    if let Some(path) = &options.json {
        let text = serde_json::to_string_pretty(&results)? + "\n";
        std::fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
    }
    options.programs.kept(directory.path());
    let invalid = results.outcomes.iter().filter(|outcome| outcome.invalid.is_some()).count();
    ensure!(invalid == 0, "some rows are invalid; see the table count={invalid}");
    Ok(())
}

impl Targets {
    /// The program with `flags`, except for those that the command line sets.
    fn program(&self, service: ServiceName, flags: &[&str]) -> Result<Program> {
        let mut program = self.programs.program(service, &[])?;
        for flag in flags {
            let name = flag.split('=').next();
            if program.arguments.iter().all(|given| given.split('=').next() != name) {
                program.arguments.push((*flag).to_owned());
            }
        }
        Ok(program)
    }

    /// Coracle and etcd with their default flags.
    fn default_programs(&self, delay: Option<Delay>) -> Result<[Program; 2]> {
        let program = |service| anyhow::Ok(Program { delay, ..self.program(service, &[])? });
        Ok([program(ServiceName::Coracle)?, program(ServiceName::Etcd)?])
    }

    fn rows_of(&self, group: Group) -> impl Iterator<Item = Row> {
        self.rows.iter().copied().filter(move |row| row.group() == group)
    }

    /// The put workload, from which the plans of all rows are derived.
    fn plan(&self) -> Result<Plan> {
        let warmup = seconds("warmup", self.warmup)?;
        let window = seconds("seconds", self.seconds)?;
        let keys = self.sizes.keys;
        let value_bytes = self.sizes.value_size;
        let shape = Shape { clients: CLIENTS, keys, value_bytes, sessions: 1 };
        Ok(Plan { workload: Workload::Put, shape, warmup, window, rate: None })
    }

    async fn under_load(&self, mut pair: Pair) -> Result<Vec<Outcome>> {
        let plan = self.plan()?;
        pair.preload(&Plan { window: PRELOAD, ..plan }).await?;
        let mut outcomes = pair.measure(self.rows_of(Group::Load), plan, self.rounds).await?;
        outcomes.push(pair.peak_memory(Row::LoadMemory)?);
        Ok(outcomes)
    }

    async fn with_many_keys(&self, mut pair: Pair) -> Result<Vec<Outcome>> {
        let mut plan = self.plan()?;
        let mut bytes = Vec::new();
        for cluster in &pair.clusters {
            let fill = async |first, keys| {
                let shape = Shape { keys, ..plan.shape };
                let service = crate::etcd::Etcd::open(&cluster.hosts(), shape, self.connections).await?;
                load::prepare_from(&service, InitialData::Keys, shape, first).await
            };
            bytes.push(vec![self.bytes_per_item(cluster, fill).await?]);
        }
        let etcd = bytes.remove(1);
        let coracle = bytes.remove(0);
        let mut outcomes =
            vec![Outcome::new(Row::KeyBytes, coracle, etcd), pair.peak_memory(Row::KeysMemory)?];
        plan.shape.keys = self.stored;
        outcomes.extend(pair.measure(self.rows_of(Group::Keys), plan, self.rounds).await?);
        Ok(outcomes)
    }

    async fn with_default_flags(&self, mut pair: Pair) -> Result<Vec<Outcome>> {
        let mut plan = self.plan()?;
        plan.shape.keys = self.stored;
        for cluster in &pair.clusters {
            let service = crate::etcd::Etcd::open(&cluster.hosts(), plan.shape, self.connections).await?;
            load::prepare_from(&service, InitialData::Keys, plan.shape, 0).await?;
        }
        pair.measure(self.rows_of(Group::DefaultKeys), plan, self.rounds).await
    }

    async fn with_many_messages(&self, program: &Program, directory: &Path) -> Result<Outcome> {
        let cluster = program.start(self.programs.nodes, directory).await?;
        let plan = self.plan()?;
        let fill = async |first, keys| {
            let shape = Shape { keys, ..plan.shape };
            let service = Coracle::new(&cluster.hosts(), shape);
            load::prepare_from(&service, InitialData::Messages, shape, first).await
        };
        Ok(Outcome::new(Row::MessageBytes, vec![self.bytes_per_item(&cluster, fill).await?], Vec::new()))
    }

    /// The mean growth of a node's resident memory per item. The first third of the items only fills the caches.
    /// `fill` writes the items from its first argument up to its second.
    async fn bytes_per_item(
        &self,
        cluster: &Cluster,
        fill: impl AsyncFn(u32, u32) -> Result<()>,
    ) -> Result<f64> {
        let third = self.stored / 3;
        let mut kib = Vec::new();
        for (first, end) in [(0, third), (third, self.stored)] {
            // A server that writes fewer than 100 items per second is considered to hang.
            let limit = Duration::from_mins(1) + Duration::from_millis(10) * (end - first);
            let filled = tokio::time::timeout(limit, fill(first, end)).await;
            filled.with_context(|| format!("writing timed out after {limit:?}"))??;
            tokio::time::sleep(REST).await;
            let resident = cluster.pids().into_iter().map(rss_kib).collect::<Result<Vec<_>>>()?;
            eprintln!("{:?} holds {end} items, rss {resident:?} KiB", cluster.kind);
            kib.push(resident.iter().sum::<u64>().to_f64() / (resident.len() as u64).to_f64());
        }
        Ok((kib[1] - kib[0]) * 1024.0 / f64::from(self.stored - third))
    }

    fn method(&self, setting: &Setting, [ours, theirs]: &[Program; 2]) -> Result<String> {
        let Self { rounds, seconds, warmup, connections, .. } = self;
        let Setting { campaign, nodes, .. } = setting;
        let Machine { cpu, cores, memory_gib, kernel, filesystem } = &setting.machine;
        let keys = crate::table::grouped(self.sizes.keys.into());
        let bytes = self.sizes.value_size;
        Ok(format!(
            "Measured {date}; {}, {}.\n\n\
             - Machine: {cpu}, {cores} cores shared with the load generator, {memory_gib} GiB, Linux {kernel}, {filesystem}.\n\
             - Setup: {nodes} nodes, {keys} keys of {bytes} B and {CLIENTS} clients, unless a row says otherwise. gRPC uses {connections}.\n\
             - Flags: `{}` for Coracle, and `{}` for etcd. The rows for old history, 12 clients and failover use the defaults.\n\
             - Method: {rounds} alternating rounds of {seconds} s, each after {warmup} s of warm-up, or {failovers} failovers. Values are medians, and ratios are median (min … max).",
            ours.version()?,
            theirs.version()?,
            ours.arguments.join(" "),
            theirs.arguments.join(" "),
            failovers = rounds * failover::FAILOVERS_PER_ROUND,
            date = campaign.split('T').next().unwrap_or_default(),
        ))
    }
}
