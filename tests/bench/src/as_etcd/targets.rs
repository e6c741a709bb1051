//! Coracle's performance targets as a replacement for etcd, and the table that compares measurements with them.

use std::fmt::Write;

use clap::ValueEnum;

use crate::processes::ToF64;
use crate::record::Record;
use crate::table::{grouped, largest, median, millis, ratios, smallest};
use crate::workload::Workload;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// Put throughput
    Put,
    /// Throughput of linearizable single-key ranges
    Range,
    /// Throughput of Kubernetes-style transactions
    Txn,
    /// Keep-alive throughput, with one stream per client
    KeepAlive,
    /// The p99 from write to event, under 1 000 writes a second
    Watch,
    /// Peak resident memory of the largest node
    Memory,
    /// CPU per put over gRPC, compared with HTTP/1.1
    PutCost,
    /// CPU per linearizable get over gRPC, compared with HTTP/1.1
    GetCost,
}

/// The service and protocol being measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Grpc,
    Http,
    Etcd,
}

/// The peak memory of Coracle and of etcd, in that order, after writing a number of keys.
#[derive(Clone, Copy)]
pub struct MemoryAfterFill {
    pub keys: u32,
    pub peak_mib: [u64; 2],
}

/// A bound on Coracle's gRPC result divided by the baseline.
#[derive(Clone, Copy)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
    Less,
}

struct ComparisonRow {
    title: String,
    values: [String; 2],
    other: Side,
    ratios: Vec<f64>,
    target: Target,
    /// Why the ratio is invalid, if it is.
    void: Option<String>,
}

/// A measurement is invalid if the writers achieve less than this fraction of their target rate.
const SHARE_OF_RATE_MIN: f64 = 0.9;

impl Side {
    pub const fn title(self) -> &'static str {
        match self {
            Self::Grpc => "Coracle by gRPC",
            Self::Http => "Coracle by HTTP/1.1",
            Self::Etcd => "etcd",
        }
    }
}

impl Row {
    /// The row's workload, and the baseline with which Coracle over gRPC is compared.
    pub const fn load(self) -> Option<(Workload, Side)> {
        match self {
            Self::Put => Some((Workload::Put, Side::Etcd)),
            Self::Range => Some((Workload::Get, Side::Etcd)),
            Self::Txn => Some((Workload::Update, Side::Etcd)),
            Self::KeepAlive => Some((Workload::Renew, Side::Etcd)),
            Self::Watch => Some((Workload::WatchRate, Side::Etcd)),
            Self::Memory => None,
            Self::PutCost => Some((Workload::Put, Side::Http)),
            Self::GetCost => Some((Workload::Get, Side::Http)),
        }
    }

    pub fn needs(self, workload: Workload, side: Side) -> bool {
        self.load().is_some_and(|(own, other)| own == workload && [Side::Grpc, other].contains(&side))
    }

    const fn target(self) -> (&'static str, Target) {
        match self {
            Self::Put => ("put", Target::AtLeast(3.0)),
            Self::Range => ("linearizable range", Target::AtLeast(3.0)),
            Self::Txn => ("Kubernetes-style transaction", Target::AtLeast(3.0)),
            Self::KeepAlive => ("lease keep-alives", Target::AtLeast(2.0)),
            Self::Watch => ("watch p99 latency at 1 000 writes/s", Target::AtMost(0.5)),
            Self::Memory => ("peak memory per node", Target::Less),
            Self::PutCost => ("CPU per put", Target::AtMost(1.4)),
            Self::GetCost => ("CPU per get", Target::AtMost(1.4)),
        }
    }

    fn value(self, record: &Record) -> Option<f64> {
        match self {
            Self::Put | Self::Range | Self::Txn | Self::KeepAlive => Some(record.per_second),
            Self::Watch => Some(record.latency_us.p99.to_f64()),
            Self::Memory => record.peak_rss_mib.iter().max().map(|mib| mib.to_f64()),
            Self::PutCost | Self::GetCost => record.server_cpu_us,
        }
    }

    fn shown(self, value: f64) -> String {
        match self {
            Self::Put | Self::Range | Self::Txn | Self::KeepAlive => format!("{}/s", grouped(value)),
            Self::Watch => millis(value),
            Self::Memory => format!("{} MiB", grouped(value)),
            Self::PutCost | Self::GetCost => format!("{value:.1} µs"),
        }
    }

    fn line(self, records: &[Record], workload: Workload, other: Side) -> ComparisonRow {
        let sides = [Side::Grpc.title(), other.title()];
        let own = |record: &&Record| record.workload == workload && sides.contains(&record.service.as_str());
        let records: Vec<&Record> = records.iter().filter(own).collect();
        let values = sides.map(|side| {
            let of_side = records.iter().filter(|record| record.service == side);
            self.shown(median(&of_side.filter_map(|record| self.value(record)).collect::<Vec<_>>()))
        });
        let ratios = ratios(&records, sides[0], sides[1], |record| self.value(record));
        let (title, target) = self.target();
        let void = records.iter().find_map(|record| invalid_reason(record));
        ComparisonRow { title: title.to_owned(), values, other, ratios, target, void }
    }
}

/// The memory rows: after identical work, and after the shared workloads, in which the faster service has written more.
fn memory(rows: &[Row], records: &[Record], stored: Option<MemoryAfterFill>) -> Vec<ComparisonRow> {
    let (title, target) = Row::Memory.target();
    let line = |when: &str, [ours, theirs]: [f64; 2]| ComparisonRow {
        title: format!("{title}, {when}"),
        values: [ours, theirs].map(|mib| Row::Memory.shown(mib)),
        other: Side::Etcd,
        ratios: vec![ours / theirs],
        target,
        void: None,
    };
    let mut lines = Vec::new();
    if let Some(MemoryAfterFill { keys, peak_mib }) = stored {
        lines.push(line(&format!("{} keys written", grouped(keys.into())), peak_mib.map(ToF64::to_f64)));
    }
    if rows.iter().any(|row| row.load().is_some_and(|(_, other)| other == Side::Etcd)) {
        let peaks = [Side::Grpc, Side::Etcd].map(|side| {
            let of_side = records.iter().filter(|record| record.service == side.title());
            largest(&of_side.filter_map(|record| Row::Memory.value(record)).collect::<Vec<_>>())
        });
        lines.push(line("under load", peaks));
    }
    lines
}

fn invalid_reason(record: &Record) -> Option<String> {
    let service = &record.service;
    // Every watch receives every write.
    let target_rate = record.rate.map_or(0.0, |rate| rate * (record.clients as u64).to_f64());
    if let Some(error) = record.errors.keys().next() {
        Some(format!("{service}: {error}"))
    } else if record.operations == 0 {
        Some(format!("{service} completed no operations"))
    } else {
        (record.per_second < target_rate * SHARE_OF_RATE_MIN)
            .then(|| format!("{service} did not sustain the target rate"))
    }
}

pub fn render(rows: &[Row], records: &[Record], stored: Option<MemoryAfterFill>) -> String {
    let mut text = format!("| Workload | {} | Baseline | Ratio | Target | Result |\n", Side::Grpc.title());
    text.push_str("|---|---|---|---|---|---|\n");
    let lines = rows.iter().flat_map(|row| match row.load() {
        Some((workload, other)) => vec![row.line(records, workload, other)],
        None => memory(rows, records, stored),
    });
    for ComparisonRow { title, values: [ours, theirs], other, ratios, target, void } in lines {
        let ratio = median(&ratios);
        let spread = match ratios[..] {
            [] | [_] => String::new(),
            _ => format!(" ({:.2} … {:.2})", smallest(&ratios), largest(&ratios)),
        };
        let (target, reached) = match target {
            Target::AtLeast(bound) => (format!("≥ {bound}"), ratio >= bound),
            Target::AtMost(bound) => (format!("≤ {bound}"), ratio <= bound),
            Target::Less => ("< 1".to_owned(), ratio < 1.0),
        };
        let verdict = match void {
            Some(why) => format!("**invalid**: {why}"),
            None if reached => "met".to_owned(),
            None => "**missed**".to_owned(),
        };
        let other = other.title();
        writeln!(
            text,
            "| {title} | {ours} | {other}: {theirs} | {ratio:.2}{spread} | {target} | {verdict} |"
        )
        .expect("writing to a String cannot fail");
    }
    if !records.is_empty() {
        let most = |of: fn(&Record) -> f64| largest(&records.iter().map(of).collect::<Vec<_>>());
        let (steal, foreign) = (most(|record| record.noise.steal), most(|record| record.noise.foreign));
        writeln!(text, "\nCPU noise: up to {steal:.0} % steal and {foreign:.0} % other processes.")
            .expect("writing to a String cannot fail");
    }
    text
}
