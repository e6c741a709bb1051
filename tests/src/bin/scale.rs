//! Runs measurements that take too long for the regular tests.
//!
//! `scale keys --count 1000000 --size 256` measures a node's restart time and memory with that many keys.
//!
//! `scale sessions --count 100000 --within 120` lets that many sessions expire together, that many seconds from now.
//!
//! `scale backup --bytes 1073741824 --size 1024` measures the duration of a backup and its effect on other clients.
//!
//! `scale rejoin --count 20` kills the leader that many times, and measures its time to rejoin.
//!
//! `scale memory --count 50000` and `scale learner --count 40000` produce the figures in `docs/operations/sizing.md`.

use std::time::Duration;

use anyhow::{Result, bail};
use coracle_tests::backup::BackupBenchmark;
use coracle_tests::key_dataset::KeyDataset;
use coracle_tests::mass_expiry::MassExpiry;
use coracle_tests::{failover, sizing};

const USAGE: &str = "usage: scale keys [--count N] [--size BYTES]\n       scale sessions [--count N] [--within SECONDS]\n       \
                     scale backup [--bytes N] [--size BYTES]\n       scale rejoin|memory|learner [--count N]\n\
                     The node is CORACLE_BIN, or the one beside this program.";

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let what = arguments.next().unwrap_or_default();
    let mut volume = KeyDataset { keys: 1_000_000, bytes: 256 };
    let mut mass = MassExpiry { sessions: 100_000, within: Duration::from_mins(2) };
    let mut backup = BackupBenchmark { bytes: 1 << 30, size: 1024 };
    let mut count = None;
    while let Some(name) = arguments.next() {
        let Some(value) = arguments.next().and_then(|value| value.parse().ok()) else { bail!(USAGE) };
        match (what.as_str(), name.as_str()) {
            ("keys", "--count") => volume.keys = value,
            ("keys", "--size") => volume.bytes = value,
            ("sessions", "--count") => mass.sessions = value,
            ("sessions", "--within") => mass.within = Duration::from_secs(value as u64),
            ("backup", "--bytes") => backup.bytes = value,
            ("backup", "--size") => backup.size = value,
            ("rejoin" | "memory" | "learner", "--count") if value > 0 => {
                count = Some(u32::try_from(value)?);
            }
            _ => bail!(USAGE),
        }
    }
    match what.as_str() {
        "keys" => println!("{} keys of {} bytes: {}", volume.keys, volume.bytes, volume.measure().await?),
        "sessions" => println!("{} sessions: {}", mass.sessions, mass.measure().await?),
        "backup" => {
            let figures = backup.measure().await?;
            println!("{} keys of {} bytes: {figures}", backup.keys(), backup.size);
        }
        "rejoin" => println!("{}", failover::measure_rejoin(count.unwrap_or(20)).await?),
        "memory" => print!("{}", sizing::memory::measure(count.unwrap_or(50_000)).await?),
        "learner" => print!("{}", sizing::learner::measure(count.unwrap_or(40_000)).await?),
        _ => bail!(USAGE),
    }
    Ok(())
}
