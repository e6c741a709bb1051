//! Tests for the table and the chart of the comparison with etcd.

use super::tables::record;
use crate::record::Record;
use crate::targets::chart;
use crate::targets::report::{Outcome, Results};
use crate::targets::row::Row;

fn measured(service: &str, per_second: f64) -> Record {
    serde_json::from_str(&record("2026-01-01", service, 1, per_second)).unwrap()
}

fn results(outcomes: Vec<Outcome>) -> Results {
    let results = Results { method: String::new(), stored: 300_000, outcomes };
    serde_json::from_str(&serde_json::to_string(&results).unwrap()).unwrap()
}

fn lines(table: &str) -> Vec<&str> {
    table.lines().filter(|line| line.starts_with('|')).skip(2).collect()
}

#[test]
fn measurements_and_targets_have_separate_tables() {
    let results = results(vec![
        Outcome::new(Row::HttpPut, vec![30_000.0, 40_000.0, 5_000.0], vec![10_000.0, 10_000.0, 1_000.0]),
        Outcome::new(Row::GrpcGet, vec![290.0], vec![100.0]),
        Outcome::new(Row::Watch, vec![3000.0], vec![10_000.0]),
        Outcome::new(Row::KeysMemory, vec![120.0], vec![200.0]),
        Outcome::new(Row::KeyBytes, vec![460.0], vec![920.0]),
        Outcome::new(Row::MessageBytes, vec![650.0], Vec::new()),
        Outcome::new(Row::DistantGet, vec![1.4], vec![2.8]),
        Outcome::new(Row::Failover, vec![0.024], vec![1.2]),
        Outcome::new(Row::SilentLeader, vec![1.5], vec![1.2]),
    ]);
    assert_eq!(
        lines(&results.table()),
        [
            "| HTTP put | 30 000/s | 10 000/s | 4.00 (3.00 … 5.00) |",
            "| gRPC linearizable get | 290/s | 100/s | 2.90 |",
            "| p99 of watch delivery, 100 watchers, 200 writes/s | 3.00 ms | 10.00 ms | 0.30 |",
            "| Peak memory with 300 000 keys | 120 MiB | 200 MiB | 0.60 |",
            "| Memory per key | 460 B | 920 B | 0.50 |",
            "| Memory per queued message | 650 B | – | – |",
            "| Median get, 12 clients, 20 ms between members | 1.40 round trips | 2.80 round trips | 0.50 |",
            "| Failover after kill -9 | 24 ms | 1 200 ms | 0.02 |",
            "| Failover from a silent leader | 1 500 ms | 1 200 ms | 1.25 |",
        ]
    );
    assert_eq!(
        lines(&results.targets()),
        [
            "| HTTP put | 4.00 | ≥ 4 | met |",
            "| gRPC linearizable get | 2.90 | ≥ 3 | missed |",
            "| p99 of watch delivery, 100 watchers, 200 writes/s | 0.30 | ≤ 0.6 | met |",
            "| Peak memory with 300 000 keys | 0.60 | ≤ 0.5 | missed |",
            "| Memory per key | 460 B | ≤ 450 B | missed |",
            "| Memory per queued message | 650 B | ≤ 700 B | met |",
            "| Median get, 12 clients, 20 ms between members | 1.40 round trips | ≤ 1.3 | missed |",
            "| Failover after kill -9 | 0.02 | ≤ 0.25 | met |",
        ]
    );
}

#[test]
fn each_row_takes_its_own_value_from_a_round() {
    let record = measured("etcd", 123.0);
    let shown = [Row::GrpcTxn, Row::Watch, Row::PutTail].map(|row| row.with_unit(row.value(&record)));
    assert_eq!(shown, ["123/s", "9.00 ms", "9.50 ms"]);
}

#[test]
fn one_bad_round_invalidates_a_row() {
    let good = measured("Coracle", 900.0);
    let reason = |bad: Record| {
        let mut outcome = Outcome::new(Row::Watch, Vec::new(), Vec::new());
        outcome.add_round(&good, &bad);
        outcome.add_round(&good, &good);
        let table = results(vec![outcome]).table();
        lines(&table)[0].split_once("**invalid**: ").map(|(_, reason)| reason.to_owned())
    };
    let etcd = || measured("etcd", 2000.0);
    assert_eq!(reason(Record { clients: 2, rate: Some(1000.0), ..etcd() }), None);
    assert_eq!(
        reason(Record { clients: 3, rate: Some(1000.0), ..etcd() }).unwrap(),
        "etcd did not sustain the target rate |"
    );
    assert_eq!(reason(Record { operations: 0, ..etcd() }).unwrap(), "etcd completed no operations |");
    let errors = [("a key is gone".to_owned(), 1)].into();
    assert_eq!(reason(Record { errors, ..etcd() }).unwrap(), "etcd: a key is gone |");
}

#[test]
fn latency_below_the_added_delay_is_invalid() {
    for (row, p50, is_valid) in [
        (Row::DistantGet, 19_000, false),
        (Row::DistantGet, 21_000, true),
        (Row::SlowDiskPut, 1900, false),
        (Row::SlowDiskPut, 2100, true),
    ] {
        let mut outcome = Outcome::new(row, Vec::new(), Vec::new());
        let mut record = measured("etcd", 1.0);
        record.latency_us.p50 = p50;
        outcome.add_round(&record, &record);
        assert_eq!(outcome.invalid.is_none(), is_valid, "{row:?} {p50}");
    }
}

#[test]
fn writes_without_background_work_are_invalid() {
    let reason = |row, has_run| {
        let mut outcome = Outcome::new(row, vec![1.0], vec![1.0]);
        outcome.check_background_work(has_run);
        outcome.invalid
    };
    assert_eq!(reason(Row::HttpPut, [true, true]), None);
    assert_eq!(reason(Row::HttpGet, [false, false]), None);
    assert!(reason(Row::PutTail, [false, true]).unwrap().starts_with("no checkpoint"));
    assert!(reason(Row::GrpcTxn, [true, false]).unwrap().starts_with("no compaction"));
}

#[test]
fn chart_cuts_off_a_large_factor() {
    let svg = chart::svg(&results(vec![
        Outcome::new(Row::SlowDiskPut, vec![400.0], vec![100.0]),
        Outcome::new(Row::Failover, vec![0.02], vec![1.0]),
        Outcome::new(Row::SilentLeader, vec![2.0], vec![1.0]),
    ]));
    for expected in [r#"width="205""#, r#"width="410""#, ">50.0×<", ">0.5×<"] {
        assert!(svg.contains(expected), "{expected} in {svg}");
    }
}

#[test]
fn chart_inverts_latency_and_omits_invalid_rows() {
    let svg = chart::svg(&results(vec![
        Outcome::new(Row::HttpPut, vec![400.0], vec![100.0]),
        Outcome { invalid: Some("failed".to_owned()), ..Outcome::new(Row::GrpcPut, vec![9.0], vec![1.0]) },
        Outcome::new(Row::Watch, vec![1000.0], vec![2000.0]),
        Outcome::new(Row::MessageBytes, vec![650.0], Vec::new()),
    ]));
    for expected in [r#"width="410""#, ">4.0×<", r#"width="205""#, ">2.0×<"] {
        assert!(svg.contains(expected), "{expected} in {svg}");
    }
    assert_eq!(svg.matches('×').count(), 2, "{svg}");
}
