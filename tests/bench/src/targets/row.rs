//! The rows of the comparison with etcd: what each one measures, and its target.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::delay::{Delay, ROUND_TRIP};
use crate::load::Plan;
use crate::processes::ToF64;
use crate::record::Record;
use crate::table::{grouped, millis};
use crate::workload::{Shape, Workload};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// Put throughput over HTTP/1.1
    HttpPut,
    /// Linearizable get throughput over HTTP/1.1
    HttpGet,
    /// Put throughput over gRPC
    GrpcPut,
    /// Linearizable get throughput over gRPC
    GrpcGet,
    /// Throughput of Kubernetes-style transactions
    GrpcTxn,
    /// Lease keep-alive throughput, with one stream per client
    GrpcKeepAlive,
    /// Put throughput of one client
    SinglePut,
    /// The p99.9 of puts from 8 clients, with many keys
    PutTail,
    /// The same over gRPC, with default flags
    DefaultPutTail,
    /// The p99 from write to event, with 100 watchers
    Watch,
    /// Peak memory of the largest node under load
    LoadMemory,
    /// Peak memory of the largest node after writing many keys
    KeysMemory,
    /// Memory per key
    KeyBytes,
    /// Memory per queued message
    MessageBytes,
    /// Server CPU time to page through a prefix at an old revision
    OldPages,
    /// Server CPU time for 200 watchers that resume at an old revision
    ResumedWatches,
    /// Put throughput with values of 256 KiB
    LargePut,
    /// Put throughput when each fsync takes 2 ms longer
    SlowDiskPut,
    /// Put throughput with a round trip of 20 ms between members
    DistantPut,
    /// The median linearizable get, in round trips of 20 ms between members
    DistantGet,
    /// Time without writes after `kill -9` of the leader
    Failover,
    /// The same for a Rust client that was connected to the leader
    FailoverLeaderClient,
    /// The same for a Rust client that was connected to a follower
    FailoverFollowerClient,
    /// Time without writes after SIGSTOP of the leader
    SilentLeader,
}

/// Rows that are measured on the same clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Load,
    Keys,
    /// Clusters with many keys and their default flags.
    DefaultKeys,
    Messages,
    History,
    /// Clusters with their default flags.
    Defaults(Option<Delay>),
    Failover,
}

#[derive(Clone, Copy)]
pub enum Target {
    /// A lower bound on Coracle ÷ etcd.
    AtLeast(f64),
    /// An upper bound on Coracle ÷ etcd.
    AtMost(f64),
    /// An upper bound on Coracle's own value.
    Bytes(f64),
    /// An upper bound on Coracle's own latency.
    RoundTrips(f64),
    /// The row is only reported.
    None { lower_is_better: bool },
}

/// A rate that etcd sustains on two slow cores. Above its capacity, the latency would only measure its backlog.
const WATCH_WRITES_PER_SECOND: f64 = 200.0;

impl Row {
    pub const fn group(self) -> Group {
        match self {
            Self::PutTail | Self::KeysMemory | Self::KeyBytes => Group::Keys,
            Self::DefaultPutTail => Group::DefaultKeys,
            Self::MessageBytes => Group::Messages,
            Self::OldPages | Self::ResumedWatches => Group::History,
            Self::LargePut => Group::Defaults(None),
            Self::SlowDiskPut => Group::Defaults(Some(Delay::Disk)),
            Self::DistantPut | Self::DistantGet => Group::Defaults(Some(Delay::Network)),
            Self::Failover
            | Self::FailoverLeaderClient
            | Self::FailoverFollowerClient
            | Self::SilentLeader => Group::Failover,
            _ => Group::Load,
        }
    }

    pub const fn target(self) -> Target {
        match self {
            Self::HttpPut | Self::HttpGet => Target::AtLeast(4.0),
            Self::GrpcPut | Self::GrpcTxn => Target::AtLeast(3.5),
            Self::GrpcGet => Target::AtLeast(3.0),
            Self::GrpcKeepAlive | Self::SinglePut => Target::AtLeast(2.0),
            Self::PutTail => Target::AtMost(0.33),
            Self::Watch => Target::AtMost(0.6),
            Self::LoadMemory => Target::AtMost(1.0),
            Self::KeysMemory => Target::AtMost(0.5),
            Self::KeyBytes => Target::Bytes(450.0),
            Self::MessageBytes => Target::Bytes(700.0),
            Self::OldPages | Self::ResumedWatches => Target::AtMost(2.0),
            Self::LargePut => Target::AtLeast(1.2),
            Self::SlowDiskPut => Target::None { lower_is_better: false },
            Self::DistantPut => Target::AtLeast(1.0),
            Self::DistantGet => Target::RoundTrips(1.3),
            Self::Failover | Self::FailoverLeaderClient | Self::FailoverFollowerClient => {
                Target::AtMost(0.25)
            }
            Self::DefaultPutTail | Self::SilentLeader => Target::None { lower_is_better: true },
        }
    }

    pub fn title(self, stored: u32) -> String {
        let stored = grouped(stored.into());
        match self {
            Self::HttpPut => "HTTP put",
            Self::HttpGet => "HTTP linearizable get",
            Self::GrpcPut => "gRPC put",
            Self::GrpcGet => "gRPC linearizable get",
            Self::GrpcTxn => "gRPC transaction",
            Self::GrpcKeepAlive => "gRPC lease keep-alive",
            Self::SinglePut => "HTTP put, 1 client",
            Self::PutTail => return format!("p99.9 of puts, 8 clients, {stored} keys"),
            Self::DefaultPutTail => return format!("p99.9 of gRPC puts, default flags, {stored} keys"),
            Self::Watch => "p99 of watch delivery, 100 watchers, 200 writes/s",
            Self::LoadMemory => "Peak memory under load",
            Self::KeysMemory => return format!("Peak memory with {stored} keys"),
            Self::KeyBytes => "Memory per key",
            Self::MessageBytes => "Memory per queued message",
            Self::OldPages => "CPU to page 20 000 keys at an old revision",
            Self::ResumedWatches => "CPU for 200 resuming watchers",
            Self::LargePut => "HTTP put of 256 KiB, 12 clients",
            Self::SlowDiskPut => "HTTP put, 12 clients, fsync 2 ms slower",
            Self::DistantPut => "HTTP put, 12 clients, 20 ms between members",
            Self::DistantGet => "Median get, 12 clients, 20 ms between members",
            Self::Failover => "Failover after kill -9",
            Self::FailoverLeaderClient => "Failover after kill -9, Rust client of the leader",
            Self::FailoverFollowerClient => "Failover after kill -9, Rust client of a follower",
            Self::SilentLeader => "Failover from a silent leader",
        }
        .to_owned()
    }

    /// Whether Coracle is called through etcd's API. etcd always is.
    pub const fn uses_grpc(self) -> bool {
        matches!(
            self,
            Self::GrpcPut | Self::GrpcGet | Self::GrpcTxn | Self::GrpcKeepAlive | Self::DefaultPutTail
        )
    }

    /// Whether the row is invalid unless Coracle writes a checkpoint and compacts its history during it.
    pub const fn needs_background_work(self) -> bool {
        matches!(self, Self::HttpPut | Self::GrpcPut | Self::GrpcTxn | Self::PutTail)
    }

    /// The row's load, as a variation of `base`. The memory, history and failover rows have none.
    pub fn plan(self, base: Plan) -> Option<Plan> {
        let clients = base.shape.clients;
        let (workload, clients, window) = match self {
            Self::HttpPut | Self::GrpcPut => (Workload::Put, clients, base.window),
            Self::HttpGet | Self::GrpcGet => (Workload::Get, clients, base.window),
            Self::GrpcTxn => (Workload::Update, clients, base.window),
            Self::GrpcKeepAlive => (Workload::Renew, clients, base.window),
            Self::SinglePut => (Workload::Put, 1, base.window),
            Self::PutTail => (Workload::Put, 8, 5 * base.window),
            Self::DefaultPutTail => (Workload::Put, 8, 10 * base.window),
            Self::Watch => (Workload::WatchRate, 100, base.window),
            Self::LargePut | Self::SlowDiskPut | Self::DistantPut => (Workload::Put, 12, base.window),
            Self::DistantGet => (Workload::Get, 12, base.window),
            Self::LoadMemory
            | Self::KeysMemory
            | Self::KeyBytes
            | Self::MessageBytes
            | Self::OldPages
            | Self::ResumedWatches
            | Self::Failover
            | Self::FailoverLeaderClient
            | Self::FailoverFollowerClient
            | Self::SilentLeader => return None,
        };

        let shape = match self {
            // More keys would exceed the quota, or take long to prepare.
            Self::LargePut => Shape { clients, keys: 100, value_bytes: 256 << 10, ..base.shape },
            Self::DistantGet => Shape { clients, keys: 100, ..base.shape },
            _ => Shape { clients, ..base.shape },
        };
        let rate = (self == Self::Watch).then_some(WATCH_WRITES_PER_SECOND);
        Some(Plan { workload, shape, warmup: base.warmup, window, rate })
    }

    /// The row's value in one round of its load.
    pub fn value(self, record: &Record) -> f64 {
        match self {
            Self::PutTail | Self::DefaultPutTail => record.latency_us.p999.to_f64(),
            Self::Watch => record.latency_us.p99.to_f64(),
            Self::DistantGet => record.latency_us.p50.to_f64() / 1e6 / ROUND_TRIP.as_secs_f64(),
            _ => record.per_second,
        }
    }

    pub fn with_unit(self, value: f64) -> String {
        match self {
            Self::PutTail | Self::DefaultPutTail | Self::Watch => millis(value),
            Self::LoadMemory | Self::KeysMemory => format!("{value:.0} MiB"),
            Self::KeyBytes | Self::MessageBytes => format!("{value:.0} B"),
            Self::OldPages | Self::ResumedWatches => format!("{value:.2} s"),
            Self::DistantGet => format!("{value:.2} round trips"),
            _ if self.group() == Group::Failover => format!("{} ms", grouped(value * 1000.0)),
            _ => format!("{}/s", grouped(value)),
        }
    }
}
