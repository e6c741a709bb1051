//! Measures Coracle as a replacement for etcd. One gRPC client makes the same calls to both, alternately.

pub mod targets;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use tokio::time::timeout;

use self::targets::{Row, Side};
use crate::cluster::{Cluster, Program, ServiceKind};
use crate::etcd::Etcd;
use crate::load::{self, Plan};
use crate::measure::{Subject, publish};
use crate::processes::Watched;
use crate::record::{Machine, Record, Setting, commit, now};
use crate::workload::{Connections, InitialData, Shape, Workload};
use crate::{ProgramOptions, ServiceName, Sizes, appended, compare, seconds};

#[derive(Args)]
pub struct AsEtcd {
    /// What to measure
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "put,range,txn,keep-alive,watch,memory,put-cost,get-cost"
    )]
    rows: Vec<Row>,
    /// Number of rounds per workload and service
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each measurement
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Load before each measurement, in seconds
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    /// Concurrent clients; the watch row uses one watch per node instead
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// HTTP/2 connections per node, shared by the clients, or `each` for one per client, as with HTTP/1.1
    #[arg(long, default_value = "each")]
    connections: Connections,
    /// Number of keys that the memory row writes to new clusters
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    stored: u32,
    #[command(flatten)]
    sizes: Sizes,
    /// Also show the CPU time and the sleeps of the servers' threads, per operation
    #[arg(long)]
    threads: bool,
    /// Add the records of the loads to this file, as JSON lines
    #[arg(long)]
    json: Option<PathBuf>,
    #[command(flatten)]
    programs: ProgramOptions,
}

const WATCHED_WRITES_PER_SECOND: f64 = 1000.0;
/// A server that writes fewer keys a second than this is taken to hang.
const FILLING_PER_SECOND_MIN: u32 = 100;
const FILLING_TIME_MIN: Duration = Duration::from_mins(1);

pub async fn run(options: AsEtcd) -> Result<()> {
    ensure!(options.connections != Connections::Gateway, "this measures gRPC, not the JSON gateway");
    let plans = options.plans()?;
    let ours = options.programs.program(ServiceName::Coracle, &[])?;
    let theirs = options.programs.program(ServiceName::Etcd, &[])?;
    let file = options.json.as_deref().map(appended).transpose()?;
    let directory = options.programs.directory()?;
    let machine = Machine::describe(Some(directory.path()))?;
    compare::warn_of_memory(&machine);
    let (service, version, nodes) = (String::new(), String::new(), options.programs.nodes);
    let setting = Setting { campaign: now(), commit: commit(), machine, service, version, nodes };
    let heading = options.heading(&setting, &format!("{}, {}", ours.version()?, theirs.version()?));

    let mut stored = None;
    if options.rows.contains(&Row::Memory) {
        let ours = options.memory(&ours, &directory.path().join("coracle-memory")).await?;
        let theirs = options.memory(&theirs, &directory.path().join("etcd-memory")).await?;
        stored = Some(targets::MemoryAfterFill { keys: options.stored, peak_mib: [ours, theirs] });
    }
    let mut records = Vec::new();
    if !plans.is_empty() {
        records = options.loads([&ours, &theirs], &plans, &setting, directory.path(), file).await?;
    }
    println!("\n{heading}\n\n{}", targets::render(&options.rows, &records, stored));
    options.programs.kept(directory.path());
    let errors: u64 = records.iter().map(Record::error_count).sum();
    ensure!(errors == 0, "calls failed or returned wrong results count={errors}");
    Ok(())
}

impl AsEtcd {
    /// Plans each workload once, however many rows use it.
    fn plans(&self) -> Result<Vec<Plan>> {
        let (warmup, window) = (seconds("warmup", self.warmup)?, seconds("seconds", self.seconds)?);
        let plan = Plan { workload: Workload::Put, shape: self.shape(), warmup, window, rate: None };
        load::check(&plan)?;
        let mut plans: Vec<Plan> = Vec::new();
        for (workload, _) in self.rows.iter().filter_map(|row| row.load()) {
            let mut plan = Plan { workload, ..plan };
            if workload == Workload::WatchRate {
                (plan.shape.clients, plan.rate) = (self.programs.nodes, Some(WATCHED_WRITES_PER_SECOND));
            }
            if plans.iter().all(|other| other.workload != workload) {
                plans.push(plan);
            }
        }
        Ok(plans)
    }

    const fn shape(&self) -> Shape {
        Shape {
            clients: self.clients,
            keys: self.sizes.keys,
            value_bytes: self.sizes.value_size,
            sessions: 1,
        }
    }

    /// Starts a cluster, writes `keys` keys over gRPC and reads them back.
    async fn filled(&self, program: &Program, keys: u32, directory: &Path) -> Result<Cluster> {
        let cluster = program.start(self.programs.nodes, directory).await?;
        let shape = Shape { keys, ..self.shape() };
        let filling = async {
            let service = Etcd::open(&cluster.hosts(), shape, self.connections).await?;
            load::prepare(&service, InitialData::Keys, shape).await
        };
        let time_limit = FILLING_TIME_MIN + Duration::from_secs((keys / FILLING_PER_SECOND_MIN).into());
        let filled =
            timeout(time_limit, filling).await.with_context(|| format!("timed out after {time_limit:?}"));
        filled.flatten().with_context(|| format!("write {keys} keys to {} by gRPC", program.title))?;
        Ok(cluster)
    }

    /// The peak memory of the largest node after a fixed amount of work.
    async fn memory(&self, program: &Program, directory: &Path) -> Result<u64> {
        let cluster = self.filled(program, self.stored, directory).await?;
        let peaks = Watched { servers: cluster.pids(), ..Watched::default() }.peak_rss_mib()?;
        eprintln!("{:<19} {} keys written and read back, rss {peaks:?} MiB", program.title, self.stored);
        peaks.into_iter().max().context("the cluster has no nodes")
    }

    async fn loads(
        &self,
        [ours, theirs]: [&Program; 2],
        plans: &[Plan],
        setting: &Setting,
        directory: &Path,
        mut file: Option<File>,
    ) -> Result<Vec<Record>> {
        let coracle = self.filled(ours, self.sizes.keys, &directory.join("coracle")).await?;
        let etcd = self.filled(theirs, self.sizes.keys, &directory.join("etcd")).await?;
        let mut subjects = Vec::new();
        for (side, client, program, [cluster, other]) in [
            (Side::Grpc, ServiceKind::Etcd, ours, [&coracle, &etcd]),
            (Side::Http, ServiceKind::Coracle, ours, [&coracle, &etcd]),
            (Side::Etcd, ServiceKind::Etcd, theirs, [&etcd, &coracle]),
        ] {
            let watched =
                Watched { servers: cluster.pids(), bystanders: other.pids(), threads: self.threads };
            let (service, version) = (side.title().to_owned(), program.version()?);
            let setting = Setting { service, version, ..setting.clone() };
            subjects.push((side, Subject::new(client, self.connections, cluster.hosts(), watched, setting)));
        }
        let mut records = Vec::new();
        for plan in plans {
            for round in 1..=self.rounds {
                for (side, subject) in &mut subjects {
                    if self.rows.iter().any(|row| row.needs(plan.workload, *side)) {
                        let record = subject.measure(plan, round).await;
                        let record =
                            record.with_context(|| format!("{}: {}", side.title(), plan.workload.name()))?;
                        publish(&record, file.as_mut())?;
                        records.push(record);
                    }
                }
            }
        }
        Ok(records)
    }

    fn heading(&self, setting: &Setting, versions: &str) -> String {
        let Self { rounds, seconds, warmup, clients, connections, .. } = self;
        let Setting { campaign, commit, nodes, .. } = setting;
        let Machine { cpu, cores, memory_gib, kernel, filesystem } = &setting.machine;
        let (keys, bytes) = (self.sizes.keys, self.sizes.value_size);
        format!(
            "Measured {campaign}; commit {commit}; {versions}.\n\n\
             - Machine: {cpu}, {cores} cores shared with the load generator, {memory_gib} GiB, Linux {kernel}, {filesystem}.\n\
             - Setup: {nodes} nodes, {clients} gRPC clients with {connections}, {keys} keys of {bytes} B.\n\
             - Method: {rounds} rounds of {seconds} s after {warmup} s of warm-up. Values are medians; ratios are median (min … max)."
        )
    }
}
