//! Runs short versions of the measurements with many keys and many sessions. `coracle-bench scale` runs the long ones.

use std::time::Duration;

use coracle_tests::key_dataset::KeyDataset;
use coracle_tests::mass_expiry::MassExpiry;

#[tokio::test(flavor = "multi_thread")]
async fn twenty_thousand_keys_survive_a_kill() {
    let figures =
        KeyDataset { keys: 20_000, bytes: 256 }.measure().await.unwrap_or_else(|error| panic!("{error:#}"));
    println!("{figures}");
    assert!(figures.ready < Duration::from_secs(20), "{figures}");
    assert!(figures.resident_after < 512 << 20, "{figures}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mass_expiry_runs_in_batches_and_loses_no_renewed_session() {
    let mass = MassExpiry { sessions: 3_000, within: Duration::from_secs(30) };
    let figures = mass.measure().await.unwrap_or_else(|error| panic!("{error:#}"));
    println!("{figures}");
    // `measure` checks the batch size and the renewed sessions. Latencies are only printed, because the machine may be
    // busy. This checks that other clients made requests during the measurement.
    assert!(figures.asked >= 20, "{figures}");
}
