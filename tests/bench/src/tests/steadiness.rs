//! Tests for the detection of memory growth.

use std::time::Duration;

use crate::steady::{Change, Curve};

/// Forty samples of two nodes, three seconds apart.
fn curve(mib: impl Fn(usize) -> [u64; 2]) -> Curve {
    let readings = (0..40).map(|sample| {
        let at = Duration::from_secs(3 * (sample as u64 + 1));
        (at, mib(sample).map(|mib| mib * 1024).to_vec())
    });
    Curve { samples: readings.collect() }
}

#[test]
fn growth_in_first_quarter_counts_as_flat() {
    let filling = curve(|sample| [100 + 20 * sample.min(9) as u64, 300 + (sample % 3) as u64]);
    let changes = filling.changes().unwrap();
    assert!(changes.iter().all(|change| change.flat), "{changes:?}");
    assert_eq!(changes[0], Change { second_quarter: 280.0, last_quarter: 280.0, flat: true });
    let report = filling.report().unwrap();
    assert!(
        report.contains("node 2: flat, 301 MiB in the second quarter, 301 in the last: +0.0 MiB"),
        "{report}"
    );
    assert!(report.contains("\n     3 s     100    300\n"), "{report}");
}

#[test]
fn growing_node_is_reported_with_its_rate() {
    let growing = curve(|sample| [200 + sample as u64, 300]);
    let changes = growing.changes().unwrap();
    assert_eq!(changes.iter().map(|change| change.flat).collect::<Vec<_>>(), [false, true]);
    // One MiB per three-second sample is twenty per minute.
    let report = growing.report().unwrap();
    assert!(
        report.contains(
            "node 1: grows, 214 MiB in the second quarter, 234 in the last: +20.0 MiB, +20.00 a minute"
        ),
        "{report}"
    );
}

#[test]
fn three_samples_are_too_few() {
    let mut short = curve(|_| [1, 1]);
    short.samples.truncate(3);
    assert!(short.changes().is_err());
    assert!(short.report().is_err());
}
