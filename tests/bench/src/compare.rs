//! Compares clusters on one machine by measuring them alternately: A B A B.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::cluster::{Cluster, Program, ServiceKind};
use crate::load::Plan;
use crate::measure::{Subject, publish};
use crate::processes::Watched;
use crate::record::{Machine, Record, Setting, commit, now};
use crate::workload::{Shape, Workload};

/// Warm-up time for the JIT compiler. Until then, ZooKeeper is several times slower.
const JAVA_WARMUP: Duration = Duration::from_secs(15);

/// The settings of a comparison, or of a run on clusters that the benchmark starts.
pub struct Campaign<'a> {
    pub pairs: u32,
    pub threads: bool,
    pub directory: &'a Path,
    pub stages: Vec<Stage>,
}

/// What is measured on clusters of one size.
pub struct Stage {
    pub nodes: usize,
    pub plans: Vec<Plan>,
}

/// For each stage, starts a cluster of each applicable program, measures every plan on each in turn, and stops them.
pub async fn alternate(
    programs: &[Program],
    campaign: &Campaign<'_>,
    mut file: Option<File>,
) -> Result<Vec<Record>> {
    let machine = Machine::describe(Some(campaign.directory))?;
    warn_of_memory(&machine);
    let name = now();
    let commit = commit();
    let mut records = Vec::new();
    for stage in &campaign.stages {
        let setting = Setting {
            campaign: name.clone(),
            commit: commit.clone(),
            machine: machine.clone(),
            service: String::new(),
            version: String::new(),
            nodes: stage.nodes,
        };
        records.extend(perform(programs, campaign, stage, &setting, file.as_mut()).await?);
    }
    Ok(records)
}

pub fn warn_of_memory(machine: &Machine) {
    if matches!(machine.filesystem.as_str(), "tmpfs" | "ramfs") {
        eprintln!(
            "warning: the data directory is in memory ({}), where fsync is free; set --dir to a disk",
            machine.filesystem
        );
    }
}

async fn perform(
    programs: &[Program],
    campaign: &Campaign<'_>,
    stage: &Stage,
    setting: &Setting,
    mut file: Option<&mut File>,
) -> Result<Vec<Record>> {
    let busy = |program: &&Program| stage.plans.iter().any(|plan| program.kind.supports(plan.workload));
    let mut clusters: Vec<(&Program, Cluster)> = Vec::new();
    for (number, program) in programs.iter().enumerate().filter(|(_, program)| busy(program)) {
        let data = campaign.directory.join(format!("{number}-{}", stage.nodes));
        clusters.push((program, program.start(stage.nodes, &data).await?));
    }

    let mut subjects: Vec<Subject> = Vec::new();
    for (number, (program, cluster)) in clusters.iter().enumerate() {
        let others = clusters.iter().enumerate().filter(|(other, _)| *other != number);
        let watched = Watched {
            servers: cluster.pids(),
            bystanders: others.flat_map(|(_, (_, cluster))| cluster.pids()).collect(),
            threads: campaign.threads,
        };

        let version = program.version()?;
        for &connections in program.connections() {
            let service = program.side(connections);
            let version = version.clone();
            let setting = Setting { service, version, ..setting.clone() };
            subjects.push(Subject::new(program.kind, connections, cluster.hosts(), watched.clone(), setting));
        }
    }

    for subject in subjects.iter_mut().filter(|subject| subject.kind == ServiceKind::ZooKeeper) {
        let shape = Shape { clients: 64, keys: 10_000, value_bytes: 256, sessions: 1 };
        let workload = Workload::Mixed;
        let warmup = Duration::ZERO;
        let window = JAVA_WARMUP;
        subject.measure(&Plan { workload, shape, warmup, window, rate: None }, 0).await?;
    }

    let mut records = Vec::new();
    for plan in &stage.plans {
        for pair in 1..=campaign.pairs {
            for subject in subjects.iter_mut().filter(|subject| subject.does(plan)) {
                let record = subject.measure(plan, pair).await?;
                publish(&record, file.as_deref_mut())?;
                records.push(record);
            }
        }
    }
    Ok(records)
}
