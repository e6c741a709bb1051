//! A Coracle cluster and an etcd cluster that take the same load in turn.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::Targets;
use super::report::Outcome;
use super::row::Row;
use crate::cluster::{Cluster, Program, ServiceKind};
use crate::http1::Connection;
use crate::load::Plan;
use crate::measure::{Subject, publish};
use crate::observed;
use crate::processes::{ToF64, Watched};
use crate::record::{Record, Setting};

pub struct Pair {
    /// Coracle, then etcd.
    pub clusters: [Cluster; 2],
    http: Subject,
    grpc: Subject,
    etcd: Subject,
}

impl Pair {
    pub async fn start(
        programs: &[Program; 2],
        setting: &Setting,
        options: &Targets,
        directory: &Path,
    ) -> Result<Self> {
        let clusters = [
            programs[0].start(setting.nodes, &directory.join("coracle")).await?,
            programs[1].start(setting.nodes, &directory.join("etcd")).await?,
        ];
        let subject = |title: &str, client, own: usize| {
            let servers = clusters[own].pids();
            let bystanders = clusters[1 - own].pids();
            let watched = Watched { servers, bystanders, threads: options.threads };
            let setting = Setting { service: title.to_owned(), ..setting.clone() };
            Subject::new(client, options.connections, clusters[own].hosts(), watched, setting)
        };
        let http = subject("Coracle, HTTP", ServiceKind::Coracle, 0);
        let grpc = subject("Coracle, gRPC", ServiceKind::Etcd, 0);
        let etcd = subject("etcd", ServiceKind::Etcd, 1);
        Ok(Self { clusters, http, grpc, etcd })
    }

    /// Loads both clusters without keeping the results.
    pub async fn preload(&mut self, plan: &Plan) -> Result<()> {
        for subject in [&mut self.grpc, &mut self.etcd] {
            let record = measure_round(subject, plan, 0).await?;
            ensure!(record.errors.is_empty(), "calls failed before the first round: {:?}", record.errors);
        }
        Ok(())
    }

    /// Measures the rows that have a load.
    pub async fn measure(
        &mut self,
        rows: impl Iterator<Item = Row>,
        base: Plan,
        rounds: u32,
    ) -> Result<Vec<Outcome>> {
        let mut outcomes = Vec::new();
        for (row, plan) in rows.filter_map(|row| Some((row, row.plan(base)?))) {
            let mut outcome = Outcome::new(row, Vec::new(), Vec::new());
            let mut has_run = [false; 2];
            for round in 1..=rounds {
                let before = self.background_work().await?;
                let coracle = if row.uses_grpc() { &mut self.grpc } else { &mut self.http };
                let ours = measure_round(coracle, &plan, round).await?;
                let after = self.background_work().await?;
                has_run = std::array::from_fn(|kind| has_run[kind] || after[kind] > before[kind]);
                outcome.add_round(&ours, &measure_round(&mut self.etcd, &plan, round).await?);
            }
            outcome.check_background_work(has_run);
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    /// The peak memory of each cluster's largest node since it started.
    pub fn peak_memory(&self, row: Row) -> Result<Outcome> {
        let peak = |subject: &Subject| {
            let largest = subject.watched.peak_rss_mib()?.into_iter().max();
            anyhow::Ok(vec![largest.context("the cluster has no nodes")?.to_f64()])
        };
        Ok(Outcome::new(row, peak(&self.grpc)?, peak(&self.etcd)?))
    }

    /// Sums that grow when a Coracle node writes a checkpoint, and when it compacts its history.
    async fn background_work(&self) -> Result<[f64; 2]> {
        let mut sums = [0.0; 2];
        for host in self.clusters[0].hosts() {
            let metrics = observed::metrics(&mut Connection::dial(&host).await?).await?;
            for (sum, name) in sums.iter_mut().zip(["coracle_checkpoints_total", "coracle_compact_revision"])
            {
                *sum += metrics.get(name).with_context(|| format!("/metrics has no {name}"))?;
            }
        }
        Ok(sums)
    }
}

async fn measure_round(subject: &mut Subject, plan: &Plan, round: u32) -> Result<Record> {
    let record = subject.measure(plan, round).await;
    let record = record.with_context(|| format!("{}: {}", subject.setting.service, plan.workload.name()))?;
    publish(&record, None)?;
    Ok(record)
}
