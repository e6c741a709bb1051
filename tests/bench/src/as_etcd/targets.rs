//! What Coracle has to reach in the place of etcd, and the table that holds measurements against it.

use std::fmt::Write;

use clap::ValueEnum;

use crate::processes::ToF64;
use crate::record::Record;
use crate::table::{grouped, largest, median, millis, ratios, smallest};
use crate::workload::Workload;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// Puts a second
    Put,
    /// Linearizable ranges of one key a second
    Range,
    /// Transactions a second, as Kubernetes sends them
    Txn,
    /// Keep-alives a second, each client's on its stream
    KeepAlive,
    /// The p99 from write to event, under 1 000 writes a second
    Watch,
    /// Peak resident memory of the largest node
    Memory,
    /// Processor time of a put by gRPC, beside one by HTTP/1.1
    PutCost,
    /// The same of a linearizable get
    GetCost,
}

/// Who is asked, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Grpc,
    Http,
    Etcd,
}

/// Peak memory with so many keys written: Coracle's, then etcd's.
#[derive(Clone, Copy)]
pub struct Stored {
    pub keys: u32,
    pub peak_mib: [u64; 2],
}

/// For Coracle's value by gRPC, divided by the other.
#[derive(Clone, Copy)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
    Less,
}

struct Line {
    title: String,
    values: [String; 2],
    other: Side,
    ratios: Vec<f64>,
    target: Target,
    /// Why the ratio says nothing.
    void: Option<String>,
}

/// Writers that fall further behind their rate than this have measured another load.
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
    /// The load that it looks at, and who does it beside Coracle by gRPC.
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
            Self::Txn => ("transaction as Kubernetes sends it", Target::AtLeast(3.0)),
            Self::KeepAlive => ("lease keep-alives", Target::AtLeast(2.0)),
            Self::Watch => ("p99 of a watch under 1 000 writes a second", Target::AtMost(0.5)),
            Self::Memory => ("memory of a node", Target::Less),
            Self::PutCost => ("processor time of a put", Target::AtMost(1.4)),
            Self::GetCost => ("processor time of a get", Target::AtMost(1.4)),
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

    fn line(self, records: &[Record], workload: Workload, other: Side) -> Line {
        let sides = [Side::Grpc.title(), other.title()];
        let own = |record: &&Record| record.workload == workload && sides.contains(&record.service.as_str());
        let records: Vec<&Record> = records.iter().filter(own).collect();
        let values = sides.map(|side| {
            let of_side = records.iter().filter(|record| record.service == side);
            self.shown(median(&of_side.filter_map(|record| self.value(record)).collect::<Vec<_>>()))
        });
        let ratios = ratios(&records, sides[0], sides[1], |record| self.value(record));
        let (title, target) = self.target();
        let void = records.iter().find_map(|record| flaw(record));
        Line { title: title.to_owned(), values, other, ratios, target, void }
    }
}

/// After the same work on both sides; and after the loads that both had, in which the faster has written more.
fn memory(rows: &[Row], records: &[Record], stored: Option<Stored>) -> Vec<Line> {
    let (title, target) = Row::Memory.target();
    let line = |when: &str, [ours, theirs]: [f64; 2]| Line {
        title: format!("{title}, {when}"),
        values: [ours, theirs].map(|mib| Row::Memory.shown(mib)),
        other: Side::Etcd,
        ratios: vec![ours / theirs],
        target,
        void: None,
    };
    let mut lines = Vec::new();
    if let Some(Stored { keys, peak_mib }) = stored {
        lines.push(line(&format!("{} keys written", grouped(keys.into())), peak_mib.map(ToF64::to_f64)));
    }
    if rows.iter().any(|row| row.load().is_some_and(|(_, other)| other == Side::Etcd)) {
        let peaks = [Side::Grpc, Side::Etcd].map(|side| {
            let of_side = records.iter().filter(|record| record.service == side.title());
            largest(&of_side.filter_map(|record| Row::Memory.value(record)).collect::<Vec<_>>())
        });
        lines.push(line("under the loads", peaks));
    }
    lines
}

fn flaw(record: &Record) -> Option<String> {
    let service = &record.service;
    // Each write is told to each watch.
    let asked = record.rate.map_or(0.0, |rate| rate * (record.clients as u64).to_f64());
    if let Some(error) = record.errors.keys().next() {
        Some(format!("{service}: {error}"))
    } else if record.operations == 0 {
        Some(format!("{service} answered nothing"))
    } else {
        (record.per_second < asked * SHARE_OF_RATE_MIN).then(|| format!("{service} fell behind the rate"))
    }
}

pub fn render(rows: &[Row], records: &[Record], stored: Option<Stored>) -> String {
    let mut text = format!("| work | {} | beside | ratio | target | |\n", Side::Grpc.title());
    text.push_str("|---|---|---|---|---|---|\n");
    let lines = rows.iter().flat_map(|row| match row.load() {
        Some((workload, other)) => vec![row.line(records, workload, other)],
        None => memory(rows, records, stored),
    });
    for Line { title, values: [ours, theirs], other, ratios, target, void } in lines {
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
            Some(why) => format!("**void**: {why}"),
            None if reached => "reached".to_owned(),
            None => "**not reached**".to_owned(),
        };
        let other = other.title();
        writeln!(
            text,
            "| {title} | {ours} | {other}: {theirs} | {ratio:.2}{spread} | {target} | {verdict} |"
        )
        .expect("a string takes any text");
    }
    if !records.is_empty() {
        let most = |of: fn(&Record) -> f64| largest(&records.iter().map(of).collect::<Vec<_>>());
        let (steal, foreign) = (most(|record| record.noise.steal), most(|record| record.noise.foreign));
        writeln!(
            text,
            "\nOf the machine the hypervisor took up to {steal:.0} %, other programs {foreign:.0} %."
        )
        .expect("a string takes any text");
    }
    text
}
