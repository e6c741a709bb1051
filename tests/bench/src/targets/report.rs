//! The results of a comparison with etcd, and their tables.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use serde::{Deserialize, Serialize};

use super::chart;
use super::row::{Group, Row, Target};
use crate::delay::{self, Delay};
use crate::processes::ToF64;
use crate::record::Record;
use crate::table::{self, largest, median, smallest};

#[derive(Args)]
pub struct Report {
    /// The file that `targets --json` wrote
    file: PathBuf,
    /// Write the measurements between `<!-- measurements:begin -->` and `<!-- measurements:end -->` in this file instead
    #[arg(long)]
    into: Option<PathBuf>,
    /// Write the targets between `<!-- targets:begin -->` and `<!-- targets:end -->` in this file instead
    #[arg(long)]
    targets_into: Option<PathBuf>,
    /// Also write a bar chart to this file, as SVG
    #[arg(long)]
    chart: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
pub struct Results {
    /// The versions, the machine and the settings, as Markdown.
    pub method: String,
    /// The number of keys in the rows that measure a large state.
    pub stored: u32,
    pub outcomes: Vec<Outcome>,
}

/// The values of one row, one per round.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    pub row: Row,
    pub coracle: Vec<f64>,
    /// Empty if etcd has no equivalent.
    pub etcd: Vec<f64>,
    /// The largest share of the machine that the hypervisor and other processes took in a round, in percent.
    pub noise: f64,
    /// Why the values cannot be used.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub invalid: Option<String>,
}

/// A round is invalid if the writers achieve less than this fraction of their target rate.
const SHARE_OF_RATE_MIN: f64 = 0.9;

pub fn run(Report { file, into, targets_into, chart }: &Report) -> Result<()> {
    let text = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
    let results: Results =
        serde_json::from_str(&text).with_context(|| format!("parse {}", file.display()))?;
    table::print_or_insert(&results.table(), into.as_deref(), "measurements")?;
    table::print_or_insert(&results.targets(), targets_into.as_deref(), "targets")?;
    let write = |path: &Path| {
        std::fs::write(path, chart::svg(&results)).with_context(|| format!("write {}", path.display()))
    };
    chart.as_deref().map_or(Ok(()), write)
}

impl Outcome {
    pub const fn new(row: Row, coracle: Vec<f64>, etcd: Vec<f64>) -> Self {
        Self { row, coracle, etcd, noise: 0.0, invalid: None }
    }

    pub fn add_round(&mut self, coracle: &Record, etcd: &Record) {
        self.coracle.push(self.row.value(coracle));
        self.etcd.push(self.row.value(etcd));
        for record in [coracle, etcd] {
            self.noise = self.noise.max(record.noise.steal + record.noise.foreign);
            self.invalid = self.invalid.take().or_else(|| invalid_reason(self.row, record));
        }
    }

    /// Invalidates a row of writes that was not measured in steady state.
    pub fn check_background_work(&mut self, [checkpointed, compacted]: [bool; 2]) {
        if self.row.needs_background_work() && !(checkpointed && compacted) {
            let missing = if checkpointed { "compaction" } else { "checkpoint" };
            self.invalid.get_or_insert_with(|| format!("no {missing} ran; increase --seconds"));
        }
    }

    /// Coracle ÷ etcd in each round.
    pub fn ratios(&self) -> Vec<f64> {
        self.coracle.iter().zip(&self.etcd).map(|(ours, theirs)| ours / theirs).collect()
    }

    /// The values of Coracle and etcd, and their ratio.
    fn cells(&self) -> [String; 3] {
        let ratios = self.ratios();
        let ratio = median(&ratios);
        [
            self.row.with_unit(median(&self.coracle)),
            if self.etcd.is_empty() { "–".to_owned() } else { self.row.with_unit(median(&self.etcd)) },
            match (&self.invalid, ratios.len()) {
                (Some(reason), _) => format!("**invalid**: {reason}"),
                (None, 0) => "–".to_owned(),
                (None, 1) => format!("{ratio:.2}"),
                (None, _) => format!("{ratio:.2} ({:.2} … {:.2})", smallest(&ratios), largest(&ratios)),
            },
        ]
    }

    /// The measured value, its target and the result.
    fn target_cells(&self) -> Option<String> {
        let ratio = median(&self.ratios());
        let ours = median(&self.coracle);
        let (cells, is_met) = match self.row.target() {
            Target::AtLeast(bound) => (format!("{ratio:.2} | ≥ {bound}"), ratio >= bound),
            Target::AtMost(bound) => (format!("{ratio:.2} | ≤ {bound}"), ratio <= bound),
            Target::Bytes(bound) => (format!("{} | ≤ {bound} B", self.row.with_unit(ours)), ours <= bound),
            Target::RoundTrips(bound) => (format!("{} | ≤ {bound}", self.row.with_unit(ours)), ours <= bound),
            Target::None { .. } => return None,
        };
        let result = match self.invalid {
            Some(_) => "**invalid**",
            None if is_met => "met",
            None => "missed",
        };
        Some(format!("{cells} | {result}"))
    }
}

fn invalid_reason(row: Row, record: &Record) -> Option<String> {
    let service = &record.service;
    // Every watch receives every write.
    let target_rate = record.rate.map_or(0.0, |rate| rate * (record.clients as u64).to_f64());
    let delay_us = match row.group() {
        Group::Defaults(Some(Delay::Network)) => delay::ROUND_TRIP.as_micros(),
        Group::Defaults(Some(Delay::Disk)) => delay::FSYNC.as_micros(),
        _ => 0,
    };
    if let Some(error) = record.errors.keys().next() {
        Some(format!("{service}: {error}"))
    } else if record.operations == 0 {
        Some(format!("{service} completed no operations"))
    } else if u128::from(record.latency_us.p50) < delay_us {
        Some(format!("{service} responded faster than the added delay"))
    } else {
        (record.per_second < target_rate * SHARE_OF_RATE_MIN)
            .then(|| format!("{service} did not sustain the target rate"))
    }
}

impl Results {
    /// The method and the table, as Markdown.
    pub fn table(&self) -> String {
        let noise = self.outcomes.iter().map(|outcome| outcome.noise).fold(0.0, f64::max);
        let mut text = format!(
            "{}\n- CPU noise: the hypervisor and other processes took at most {noise:.0} % in a round.\n\n\
             | Measurement | Coracle | etcd | Coracle ÷ etcd |\n|---|--:|--:|---|\n",
            self.method
        );
        for outcome in &self.outcomes {
            writeln!(text, "| {} | {} |", outcome.row.title(self.stored), outcome.cells().join(" | "))
                .expect("writing to a String cannot fail");
        }
        text
    }

    /// The comparison of each row with its target, as Markdown.
    pub fn targets(&self) -> String {
        let mut text = "\n| Measurement | Measured | Target | Result |\n|---|--:|---|---|\n".to_owned();
        for outcome in &self.outcomes {
            let Some(cells) = outcome.target_cells() else { continue };
            writeln!(text, "| {} | {cells} |", outcome.row.title(self.stored))
                .expect("writing to a String cannot fail");
        }
        text
    }
}
