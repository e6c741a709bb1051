//! Tests for the `as-etcd` results table.

use super::tables::record;
use crate::as_etcd::targets::{MemoryAfterFill, Row, Side, render};
use crate::record::Record;
use crate::workload::Workload;

fn measured(workload: Workload, side: Side, round: u32, per_second: f64) -> Record {
    let record = serde_json::from_str(&record("2026-01-01", side.title(), round, per_second)).unwrap();
    Record { workload, ..record }
}

fn pair(workload: Workload, [ours, theirs]: [f64; 2]) -> Vec<Record> {
    vec![measured(workload, Side::Grpc, 1, ours), measured(workload, Side::Etcd, 1, theirs)]
}

fn lines(rows: &[Row], records: &[Record], stored: Option<MemoryAfterFill>) -> Vec<String> {
    render(rows, records, stored)
        .lines()
        .skip(2)
        .filter(|line| line.starts_with('|'))
        .map(str::to_owned)
        .collect()
}

#[test]
fn throughput_is_compared_with_targets() {
    let mut records = Vec::new();
    for (round, ours, theirs) in [(1, 20_000.0, 10_000.0), (2, 30_000.0, 10_000.0), (3, 4_000.0, 1_000.0)] {
        records.push(measured(Workload::Put, Side::Grpc, round, ours));
        records.push(measured(Workload::Put, Side::Http, round, 1.0));
        records.push(measured(Workload::Put, Side::Etcd, round, theirs));
    }
    records.extend(pair(Workload::Get, [290.0, 100.0]));
    records.extend(pair(Workload::Update, [400.0, 100.0]));
    records.extend(pair(Workload::Renew, [250.0, 100.0]));
    assert_eq!(
        lines(&[Row::Put, Row::Range, Row::Txn, Row::KeepAlive], &records, None),
        [
            "| put | 20 000/s | etcd: 10 000/s | 3.00 (2.00 … 4.00) | ≥ 3 | met |",
            "| linearizable range | 290/s | etcd: 100/s | 2.90 | ≥ 3 | **missed** |",
            "| Kubernetes-style transaction | 400/s | etcd: 100/s | 4.00 | ≥ 3 | met |",
            "| lease keep-alives | 250/s | etcd: 100/s | 2.50 | ≥ 2 | met |",
        ]
    );
}

#[test]
fn grpc_cpu_is_compared_with_http() {
    let mut records = Vec::new();
    for (workload, cost) in [(Workload::Put, 60.0), (Workload::Get, 75.0)] {
        records.push(Record { server_cpu_us: Some(cost), ..measured(workload, Side::Grpc, 1, 1.0) });
        records.push(measured(workload, Side::Http, 1, 1.0));
        records.push(Record { server_cpu_us: Some(500.0), ..measured(workload, Side::Etcd, 1, 1.0) });
    }
    assert_eq!(
        lines(&[Row::PutCost, Row::GetCost], &records, None),
        [
            "| CPU per put | 60.0 µs | Coracle by HTTP/1.1: 50.0 µs | 1.20 | ≤ 1.4 | met |",
            "| CPU per get | 75.0 µs | Coracle by HTTP/1.1: 50.0 µs | 1.50 | ≤ 1.4 | **missed** |",
        ]
    );
}

#[test]
fn watch_row_requires_the_target_rate() {
    let mut records = pair(Workload::WatchRate, [3000.0, 2990.0]);
    for record in &mut records {
        (record.clients, record.rate) = (3, Some(1000.0));
    }
    records[0].latency_us.p99 = 3000;
    assert_eq!(
        lines(&[Row::Watch], &records, None),
        ["| watch p99 latency at 1 000 writes/s | 3.00 ms | etcd: 9.00 ms | 0.33 | ≤ 0.5 | met |"]
    );
    records[1].per_second = 2000.0;
    assert!(
        lines(&[Row::Watch], &records, None)[0]
            .ends_with("| **invalid**: etcd did not sustain the target rate |")
    );
}

#[test]
fn errors_or_no_operations_invalidate_a_row() {
    let mut records = pair(Workload::Put, [900.0, 100.0]);
    records[1].operations = 0;
    assert!(lines(&[Row::Put], &records, None)[0].ends_with("| **invalid**: etcd completed no operations |"));
    records[0].errors.insert("a key is gone".to_owned(), 1);
    assert!(
        lines(&[Row::Put], &records, None)[0].ends_with("| **invalid**: Coracle by gRPC: a key is gone |")
    );
}

#[test]
fn memory_rows_use_the_largest_node() {
    let stored = Some(MemoryAfterFill { keys: 100_000, peak_mib: [80, 160] });
    let written =
        "| peak memory per node, 100 000 keys written | 80 MiB | etcd: 160 MiB | 0.50 | < 1 | met |";
    assert_eq!(lines(&[Row::Memory], &[], stored), [written]);
    let mut records = pair(Workload::Put, [900.0, 100.0]);
    records.extend(pair(Workload::Get, [900.0, 100.0]));
    records[2].peak_rss_mib = vec![60, 100, 70];
    assert_eq!(
        lines(&[Row::Memory, Row::Put, Row::Range], &records, stored)[..2],
        [written, "| peak memory per node, under load | 100 MiB | etcd: 50 MiB | 2.00 | < 1 | **missed** |"]
    );
}

#[test]
fn row_measures_only_the_sides_it_needs() {
    let sides =
        |row: Row, workload| [Side::Grpc, Side::Http, Side::Etcd].map(|side| row.needs(workload, side));
    assert_eq!(sides(Row::Put, Workload::Put), [true, false, true]);
    assert_eq!(sides(Row::PutCost, Workload::Put), [true, true, false]);
    assert_eq!(sides(Row::GetCost, Workload::Put), [false; 3]);
    assert_eq!(sides(Row::Memory, Workload::Put), [false; 3]);
}
