//! Measures restarts, mass expiry, backups and sizing with large numbers of objects.
//!
//! These run on the tests' launcher, because they restart nodes and because `tests/it` runs short versions of them.

mod bursts;
mod learner;
mod memory;
mod rejoin;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand, value_parser};
use coracle_tests::backup::BackupBenchmark;
use coracle_tests::key_dataset::KeyDataset;
use coracle_tests::mass_expiry::MassExpiry;

use crate::programs::{RELEASE_BUILD, find_coracle};

#[derive(Args)]
pub struct Scale {
    #[command(subcommand)]
    measurement: Measurement,
    /// Coracle's binary
    #[arg(long, global = true, default_value = RELEASE_BUILD)]
    coracle: PathBuf,
}

#[derive(Subcommand)]
enum Measurement {
    /// Measure a node's restart time and memory with many keys
    Keys {
        /// Number of keys
        #[arg(long, default_value_t = 1_000_000)]
        count: usize,
        /// Size of the values, in bytes
        #[arg(long, default_value_t = 256)]
        size: usize,
    },
    /// Let many sessions expire together, and measure the effect on other clients
    Sessions {
        /// Number of sessions
        #[arg(long, default_value_t = 100_000)]
        count: usize,
        /// Seconds from opening the first session until all expire
        #[arg(long, default_value_t = 120)]
        within: u64,
    },
    /// Let the deadlines of many keys pass together, and measure the latency of locks
    Deadlines {
        /// Number of keys
        #[arg(long, default_value_t = 1_000_000)]
        count: u32,
        /// Seconds from writing the first key until all expire
        #[arg(long, default_value_t = 120)]
        within: u64,
    },
    /// Let the delays of many messages end together, and measure the delay of another queue's message
    Timers {
        /// Number of messages
        #[arg(long, default_value_t = 200_000)]
        count: u32,
        /// Seconds from sending the first message until all are due
        #[arg(long, default_value_t = 30)]
        within: u64,
    },
    /// Measure the duration of a backup and a restore, and the backup's effect on other clients
    Backup {
        /// Total size of the values, in bytes
        #[arg(long, default_value_t = 1 << 30)]
        bytes: usize,
        /// Size of each value, in bytes
        #[arg(long, default_value_t = 1024)]
        size: usize,
    },
    /// Kill the leader, and measure its time to restart and catch up
    Rejoin {
        /// Number of kills
        #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
        count: u32,
    },
    /// Measure the quota usage and memory of each kind of object and connection
    Memory {
        /// Number of measured objects of each kind
        #[arg(long, default_value_t = 50_000, value_parser = value_parser!(u32).range(1..))]
        count: u32,
    },
    /// Measure the CPU time per operation on the leader and on a learner
    Learner {
        /// Number of operations of each kind
        #[arg(long, default_value_t = 40_000, value_parser = value_parser!(u32).range(1..))]
        count: u32,
    },
}

pub async fn run(options: Scale) -> Result<()> {
    coracle_tests::program::select(find_coracle(&options.coracle)?);
    match options.measurement {
        Measurement::Keys { count, size } => {
            let dataset = KeyDataset { keys: count, bytes: size };
            println!("{count} keys of {size} bytes: {}", dataset.measure().await?);
        }
        Measurement::Sessions { count, within } => {
            let expiry = MassExpiry { sessions: count, within: Duration::from_secs(within) };
            println!("{count} sessions: {}", expiry.measure().await?);
        }
        Measurement::Deadlines { count, within } => {
            println!("{}", bursts::deadlines(count, Duration::from_secs(within)).await?);
        }
        Measurement::Timers { count, within } => {
            println!("{}", bursts::timers(count, Duration::from_secs(within)).await?);
        }
        Measurement::Backup { bytes, size } => {
            let backup = BackupBenchmark { bytes, size };
            println!("{} keys of {size} bytes: {}", backup.keys(), backup.measure().await?);
        }
        Measurement::Rejoin { count } => println!("{}", rejoin::measure(count).await?),
        Measurement::Memory { count } => print!("{}", memory::measure(count).await?),
        Measurement::Learner { count } => print!("{}", learner::measure(count).await?),
    }
    Ok(())
}
