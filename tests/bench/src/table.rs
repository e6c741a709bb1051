//! Renders records as Markdown, for the terminal and for tests/bench/results/etcd.md.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};

use crate::processes::ToF64;
use crate::record::Record;
use crate::workload::Workload;

/// One line of the table: work that is the same on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    workload: Workload,
    nodes: Reverse<usize>,
    clients: usize,
    value_bytes: usize,
    sessions: Option<u32>,
    /// In thousandths, so that it can be compared.
    rate: Option<u64>,
}

/// Prints `report`, or writes it between the markers called `name` in the document `into`.
pub fn print_or_insert(report: &str, into: Option<&Path>, name: &str) -> Result<()> {
    let Some(path) = into else {
        print!("{report}");
        return Ok(());
    };
    let document = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let text = replace_in(&document, name, report);
    let text = text.with_context(|| format!("put the table into {}", path.display()))?;
    std::fs::write(path, text).with_context(|| format!("write {}", path.display()))
}

/// Returns the document with `report` in place of the text between `<!-- NAME:begin -->` and `<!-- NAME:end -->`.
pub fn replace_in(document: &str, name: &str, report: &str) -> Result<String> {
    let begin = format!("<!-- {name}:begin -->");
    let end = format!("<!-- {name}:end -->");
    let (before, rest) = document.split_once(&begin).with_context(|| format!("no line {begin}"))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("no line {end} after {begin}"))?;
    Ok(format!("{before}{begin}\n{report}{end}{after}"))
}

pub fn parse(lines: &str) -> Result<Vec<Record>> {
    let numbered = lines.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    numbered
        .map(|(number, line)| serde_json::from_str(line).with_context(|| format!("line {}", number + 1)))
        .collect()
}

/// Renders the report. Each row uses only its latest campaign.
pub fn render(records: &[Record]) -> String {
    let mut rows: BTreeMap<Row, Vec<&Record>> = BTreeMap::new();
    for record in records {
        rows.entry(Row::of(record)).or_default().push(record);
    }
    for row in rows.values_mut() {
        let newest = row.iter().map(|record| record.campaign.clone()).max().unwrap_or_default();
        row.retain(|record| record.campaign == newest);
    }
    let used: Vec<&Record> = rows.values().flatten().copied().collect();
    let Some(first) = used.first() else { return "No records.\n".to_owned() };
    let services = services(&used);

    let mut text = heading(&used, first);
    text.push_str("| Workload |");
    for service in &services {
        write!(text, " {service} |").expect("writing to a String cannot fail");
    }
    let (ours, others) = services.split_first().expect("a record has a service");
    for theirs in others {
        write!(text, " {ours} ÷ {theirs} |").expect("writing to a String cannot fail");
    }
    let columns = 2 * services.len();
    writeln!(text, "\n|{}", "---|".repeat(columns)).expect("writing to a String cannot fail");
    for (row, records) in &rows {
        write!(text, "| {} |", row.title(&rows)).expect("writing to a String cannot fail");
        for service in &services {
            let side: Vec<&Record> =
                records.iter().copied().filter(|record| record.service == *service).collect();
            write!(text, " {} |", cell(&side)).expect("writing to a String cannot fail");
        }
        for theirs in others {
            // At a fixed rate the throughput is equal, so compare latency.
            let (label, main) = match row.rate {
                Some(_) => {
                    ("p99 ", ratios(records, theirs, ours, |record| Some(record.latency_us.p99.to_f64())))
                }
                None => ("", ratios(records, ours, theirs, |record| Some(record.per_second))),
            };
            let cpu = ratios(records, theirs, ours, |record| record.server_cpu_us);
            write!(text, " {} |", ratio_cell(label, &main, &cpu)).expect("writing to a String cannot fail");
        }
        text.push('\n');
    }
    text
}

/// The services in the order in which they first ran.
fn services<'a>(records: &[&'a Record]) -> Vec<&'a str> {
    let mut services = Vec::new();
    let mut in_time: Vec<&&Record> = records.iter().collect();
    in_time.sort_by(|a, b| a.date.cmp(&b.date));
    for record in in_time {
        if !services.contains(&record.service.as_str()) {
            services.push(&record.service);
        }
    }
    services
}

fn heading(records: &[&Record], first: &Record) -> String {
    let set = |of: fn(&Record) -> String| {
        records
            .iter()
            .map(|record| of(record))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect::<Vec<_>>()
            .join(", ")
    };
    let machine = &first.machine;
    let noise = |of: fn(&Record) -> f64| {
        let values: Vec<f64> = records.iter().map(|record| of(record)).collect();
        format!("{:.0} % ({:.0} … {:.0})", median(&values), smallest(&values), largest(&values))
    };
    format!(
        "Measured {dates}; commit {commits}; {versions}.\n\n\
         - Machine: {cpu}, {cores} cores shared with the load generator, {memory} GiB, Linux {kernel}, {filesystem}.\n\
         - Method: {pairs} rounds of {windows} s after {warmups} s of warm-up. Closed loop and 3 nodes unless a row says otherwise.\n\
         - Cells (medians): throughput, p50 / p99 latency, server + load generator CPU per operation. – means not supported.\n\
         - Ratios: median (min … max) for throughput, or for p99 latency at a target rate, then server CPU. Latency and CPU \
         ratios are inverted, so above 1 always favors the first service.\n\
         - Peak memory per node: {memory_used}.\n\
         - CPU noise: steal {steal}, other processes {foreign}.\n\n",
        dates = set(|record| record.date[..10.min(record.date.len())].to_owned()),
        cpu = machine.cpu,
        cores = machine.cores,
        memory = machine.memory_gib,
        kernel = machine.kernel,
        filesystem = if machine.filesystem.is_empty() { "unknown disk" } else { &machine.filesystem },
        commits = set(|record| record.commit.clone()),
        versions = set(|record| record.version.clone()),
        windows = set(|record| format!("{:.0}", record.window_s)),
        warmups = set(|record| record.warmup_s.to_string()),
        pairs = records.iter().map(|record| record.pair).max().unwrap_or(0),
        memory_used = memory_used(records),
        steal = noise(|record| record.noise.steal),
        foreign = noise(|record| record.noise.foreign),
    )
}

/// The peak memory of each service's largest node.
fn memory_used(records: &[&Record]) -> String {
    let mut largest: BTreeMap<&str, u64> = BTreeMap::new();
    for record in records {
        let peak = record.peak_rss_mib.iter().copied().max().unwrap_or_default();
        let so_far = largest.entry(&record.service).or_default();
        *so_far = peak.max(*so_far);
    }
    largest.iter().map(|(service, mib)| format!("{service} {mib} MiB")).collect::<Vec<_>>().join("; ")
}

fn cell(side: &[&Record]) -> String {
    if side.is_empty() {
        return "–".to_owned();
    }
    let middle = |of: &dyn Fn(&Record) -> f64| {
        let values: Vec<f64> = side.iter().map(|record| of(record)).collect();
        median(&values)
    };
    let mut text = format!(
        "{}/s, {} / {}",
        grouped(middle(&|record| record.per_second)),
        millis(middle(&|record| record.latency_us.p50.to_f64())),
        millis(middle(&|record| record.latency_us.p99.to_f64())),
    );
    if side.iter().all(|record| record.server_cpu_us.is_some()) {
        let servers = middle(&|record| record.server_cpu_us.unwrap_or_default());
        let generator = middle(&|record| record.generator_cpu_us);
        write!(text, ", {servers:.0} + {generator:.0} µs").expect("writing to a String cannot fail");
        if side.iter().any(|record| record.rate.is_some()) {
            let cores = servers * middle(&|record| record.per_second) / 1e6;
            write!(text, ", servers {cores:.2} cores").expect("writing to a String cannot fail");
        }
    }
    let errors: u64 = side.iter().map(|record| record.error_count()).sum();
    if errors > 0 {
        write!(text, ", **{errors} errors**").expect("writing to a String cannot fail");
    }
    text
}

/// One ratio for each pair that has both sides.
pub fn ratios(
    records: &[&Record],
    ours: &str,
    theirs: &str,
    of: impl Fn(&Record) -> Option<f64>,
) -> Vec<f64> {
    let find = |service: &str, pair: u32| {
        records
            .iter()
            .find(|record| record.service == service && record.pair == pair)
            .and_then(|record| of(record))
    };
    let pairs: BTreeSet<u32> = records.iter().map(|record| record.pair).collect();
    let ratio = |pair| Some(find(ours, pair)? / find(theirs, pair)?);
    pairs.into_iter().filter_map(ratio).filter(|ratio| ratio.is_finite()).collect()
}

pub fn ratio_cell(label: &str, main: &[f64], cpu: &[f64]) -> String {
    if main.is_empty() {
        return "–".to_owned();
    }
    let mut text = format!("{label}**{:.2}** ({:.2} … {:.2})", median(main), smallest(main), largest(main));
    if !cpu.is_empty() {
        write!(text, ", CPU {:.2}", median(cpu)).expect("writing to a String cannot fail");
    }
    text
}

impl Row {
    fn of(record: &Record) -> Self {
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        // The rate was validated as positive when the plan was checked.
        let rate = record.rate.map(|rate| (rate * 1000.0) as u64);
        Self {
            workload: record.workload,
            nodes: Reverse(record.nodes),
            clients: record.clients,
            value_bytes: record.value_bytes,
            sessions: record.sessions,
            rate,
        }
    }

    /// The row label. It includes the value size only if rows differ in it, and the node count only if it is not three.
    fn title(&self, rows: &BTreeMap<Self, Vec<&Record>>) -> String {
        let noun = if self.clients == 1 { "client" } else { "clients" };
        let mut title = format!("{}, {} {noun}", self.workload.title(), self.clients);
        if let Some(sessions) = self.sessions {
            write!(title, ", {} sessions", grouped(sessions.into()))
                .expect("writing to a String cannot fail");
        }
        if let Some(rate) = self.rate {
            write!(title, ", target rate {}/s", grouped(rate.to_f64() / 1000.0))
                .expect("writing to a String cannot fail");
        }
        if rows.keys().any(|row| row.value_bytes != self.value_bytes) {
            write!(title, ", {} B", self.value_bytes).expect("writing to a String cannot fail");
        }
        match self.nodes.0 {
            3 => {}
            1 => title.push_str(", 1 node"),
            nodes => write!(title, ", {nodes} nodes").expect("writing to a String cannot fail"),
        }
        title
    }
}

pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => sorted[odd / 2],
        even => f64::midpoint(sorted[even / 2 - 1], sorted[even / 2]),
    }
}

pub fn smallest(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::INFINITY, f64::min)
}

pub fn largest(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NEG_INFINITY, f64::max)
}

pub fn millis(us: f64) -> String {
    format!("{:.2} ms", us / 1000.0)
}

/// A whole number with spaces between thousands.
pub fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}
