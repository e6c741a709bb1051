//! What a member reports about its own health. `node::health` builds these reports and gathers them.

use coracle_store::Timestamp;
use minicbor::{Decode, Encode};

use crate::types::NodeId;

/// A member's health at the moment when it was queried. Fields that later versions add must be optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HealthReport {
    /// The member's software version.
    #[n(0)]
    pub version: String,
    /// Why the quorum cannot rely on the member now, as a clause that follows its name, such as "is shutting down".
    /// It is text, so that an older version cannot mistake a new kind of problem for none.
    #[n(1)]
    pub problem: Option<String>,
    /// Whether the member lacks disk space for its log or its next checkpoint. It then has a `problem` too.
    #[n(2)]
    pub is_disk_full: bool,
    /// The voters as the member knows them. There are two sets during a membership change.
    #[n(3)]
    pub voter_sets: Vec<Vec<NodeId>>,
    /// The other members that the member cannot reach.
    #[n(4)]
    pub unreachable: Vec<NodeId>,
    /// The number of entries by which each member trails the log. Only the leader knows it.
    #[n(5)]
    pub lags: Vec<(NodeId, u64)>,
    #[n(6)]
    pub disk_free_bytes: Option<u64>,
    #[n(7)]
    pub disk_total_bytes: Option<u64>,
    /// The duration of the last fsync of the log, in microseconds.
    #[n(8)]
    pub fsync_micros: Option<u64>,
    /// The earliest expiry of the certificates that the member has loaded.
    #[n(9)]
    pub certificate_expires: Option<Timestamp>,
    /// The requests that the member has just rejected. `None` from versions that do not report them.
    #[n(10)]
    pub rejections: Option<Vec<RejectionStreak>>,
    /// The voters whose clocks are off, and by how many milliseconds they are ahead. Only the leader knows them.
    #[n(11)]
    pub wrong_clocks: Option<Vec<(NodeId, i64)>>,
    /// The voters that receive the member's small packets, but not its large ones.
    #[n(12)]
    pub loses_large_packets_to: Option<Vec<NodeId>>,
    /// The memory that is available to the member.
    #[n(13)]
    pub memory_bytes: Option<u64>,
}

/// Requests that were rejected with one error code, without a long pause between them or since the last one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RejectionStreak {
    #[n(0)]
    pub code: String,
    #[n(1)]
    pub count: u64,
    /// When the first one was rejected, by the member's clock.
    #[n(2)]
    pub since: Timestamp,
}
