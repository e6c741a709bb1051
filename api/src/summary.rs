//! The response of `GET /v1/summary`, and the frames of its stream.

use serde::{Deserialize, Serialize};

use crate::{ByeReason, HistoryStatus, Instant, MemberState, Problem, Role, Span};

/// Response of `GET /v1/summary`: the cluster's health, and what needs attention.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Summary {
    /// The revision that the responding node has applied.
    pub revision: u64,
    /// When the members were queried, by the clock of the responding node.
    pub time: Instant,
    /// The cluster's ID.
    pub cluster_id: String,
    /// The name of the responding node.
    pub node: String,
    /// The name of the Raft leader. If it is absent, there is none, and the figures may be out of date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The number of voters.
    pub voters: u64,
    /// The number of voters that have no `problem`: they are up, caught up and connected, and have disk space.
    pub healthy_voters: u64,
    /// How many healthy voters may fail or be restarted right now without losing the quorum.
    pub fault_tolerance: u64,
    /// All voters and learners.
    pub members: Vec<MemberSummary>,
    /// The use of the storage quota.
    pub storage: StorageUsage,
    /// The retained history on the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryStatus>,
    /// The number of objects of each resource type. A resource type is missing until its first count has finished.
    pub counts: Vec<FamilyCount>,
    /// When the oldest of the counts was taken. Absent while a resource type is missing from `counts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted_at: Option<Instant>,
    /// What needs attention, ranked by harm and then by age. Only objects that the caller may read are named.
    pub attention: Vec<AttentionItem>,
    /// The last deadlocks that the responding node has rejected, the newest first.
    pub deadlocks: Vec<RejectedDeadlock>,
    /// The responding node's last hour, the oldest first, with one sample every 10 seconds. A frame of a stream omits
    /// them if they have not changed since the previous frame.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub samples: Option<Vec<ActivitySample>>,
    /// The next access token to expire. Absent if there is none, or if the caller may not list tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_expiry: Option<TokenExpiry>,
}

impl Summary {
    /// Creates a summary without members or figures.
    #[must_use]
    pub fn new(revision: u64, time: Instant, cluster_id: String, node: String) -> Self {
        Self {
            revision,
            time,
            cluster_id,
            node,
            leader: None,
            history: None,
            voters: 0,
            healthy_voters: 0,
            fault_tolerance: 0,
            members: Vec::new(),
            storage: StorageUsage::default(),
            counts: Vec::new(),
            counted_at: None,
            attention: Vec::new(),
            deadlocks: Vec::new(),
            samples: None,
            token_expiry: None,
        }
    }
}

/// A member's health, as the member reported it to the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberSummary {
    /// The member's ID.
    pub id: String,
    /// The member's name.
    pub name: String,
    /// The member's Raft role.
    pub role: Role,
    /// Whether the member is the Raft leader.
    pub leader: bool,
    /// Whether the member responded to the query for this summary.
    pub state: MemberState,
    /// The base URL for clients.
    pub client_url: String,
    /// The member's software version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The number of log entries by which the member trails the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The free space on the disk of the member's data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The size of that disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_total_bytes: Option<u64>,
    /// The duration of the last fsync of the member's log, rounded up to milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fsync: Option<Span>,
    /// The earliest expiry of the member's certificates and CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires: Option<Instant>,
    /// Why the member does not count as healthy, as a clause that follows its name, such as `is shutting down`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl MemberSummary {
    /// Creates a member about whose health nothing is known.
    #[must_use]
    pub fn new(id: String, name: String, role: Role, client_url: String) -> Self {
        Self {
            id,
            name,
            role,
            leader: false,
            state: MemberState::Unknown,
            client_url,
            version: None,
            lag: None,
            disk_free_bytes: None,
            disk_total_bytes: None,
            fsync: None,
            certificate_expires: None,
            problem: None,
        }
    }
}

/// The use of the storage quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StorageUsage {
    /// The bytes of live data.
    pub used_bytes: u64,
    /// The quota. Above it, writes that add data are rejected.
    pub quota_bytes: u64,
}

/// The number of objects of one resource type, including those that the caller may not read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FamilyCount {
    /// The resource type, such as `locks`.
    pub family: String,
    /// The number of objects.
    pub total: u64,
    /// The number of objects that its list returns with `attention=true`. Absent if the list has no such filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attention: Option<u64>,
}

/// How urgent something is: `critical` if requests fail or the cluster is at risk now, and otherwise `warning`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    Critical,
    Warning,
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Unknown,
}

/// Something that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AttentionItem {
    /// What it is about, such as `no_leader`, `member_down`, `quota`, `rejected_requests`, `no_healthy_instance`,
    /// `no_consumer`, `waiters` or `dead_letters`. The manual's page `reference/attention` lists all kinds. Newer
    /// servers may add some.
    pub kind: String,
    /// How urgent it is.
    pub severity: Severity,
    /// Full sentences that state what is wrong and what to do. Names and commands are in backticks.
    pub message: String,
    /// The resource type, if it is about objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub family: Option<String>,
    /// The name of the object, member or token, if it is about exactly one. For a session, it is the ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// When the problem began, or the oldest affected work arrived. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Instant>,
    /// The name of the subscription, if the problem is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The number of messages that were lost since the problem began. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
    /// True if `POST /v1/attention/dismiss` ends the problem. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dismissible: Option<bool>,
}

impl AttentionItem {
    /// Creates an item without a resource type or a name.
    #[must_use]
    pub fn new(kind: &str, severity: Severity, message: String) -> Self {
        Self {
            kind: kind.to_owned(),
            severity,
            message,
            family: None,
            name: None,
            since: None,
            subscription: None,
            lost: None,
            dismissible: None,
        }
    }
}

/// Response of `GET /v1/attention`: the problems of one object, or of the objects under a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct AttentionList {
    /// The 100 worst problems, ranked by harm and then by age.
    pub items: Vec<AttentionItem>,
    /// The number of all problems that were found.
    pub total: u64,
    /// The number of objects that were examined.
    pub scanned: u64,
    /// Whether all objects were examined. If not, use a longer prefix, or the summary, which examines all.
    pub complete: bool,
    /// The revision at which the objects were read.
    pub revision: u64,
}

/// A lock request that was rejected with `would_deadlock` because it would have completed a cycle of waiters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RejectedDeadlock {
    /// When the request was last rejected.
    pub time: Instant,
    /// Full sentences that describe the cycle.
    pub message: String,
    /// The locks in the cycle that the caller may read.
    pub locks: Vec<String>,
}

impl RejectedDeadlock {
    #[must_use]
    pub fn new(time: Instant, message: String, locks: Vec<String>) -> Self {
        Self { time, message, locks }
    }
}

/// One node's activity since the previous sample, and the size of its state.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ActivitySample {
    /// When the sample was taken.
    pub time: Instant,
    /// Log entries per second. This includes the writes through all nodes.
    pub writes: f64,
    /// Responses of this node per second.
    pub requests: f64,
    /// Responses of this node with a 5xx status per second.
    pub errors: f64,
    /// The number of sessions.
    pub sessions: u64,
    /// The bytes of live data.
    pub used_bytes: u64,
    /// The number of keys in the key-value store.
    pub keys: u64,
}

impl ActivitySample {
    /// Creates a sample in which all figures are zero.
    #[must_use]
    pub fn new(time: Instant) -> Self {
        Self { time, writes: 0.0, requests: 0.0, errors: 0.0, sessions: 0, used_bytes: 0, keys: 0 }
    }
}

/// An access token and its expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TokenExpiry {
    /// The token's name.
    pub name: String,
    /// When the token expires.
    pub expires: Instant,
}

impl TokenExpiry {
    #[must_use]
    pub fn new(name: String, expires: Instant) -> Self {
        Self { name, expires }
    }
}

/// One frame of `GET /v1/summary?watch=true`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum SummaryFrame {
    /// Sent at once, and then about every two seconds.
    #[non_exhaustive]
    Summary {
        /// The current summary.
        summary: Box<Summary>,
    },
    /// The server ends the stream. Open a new one on any node.
    #[non_exhaustive]
    Bye {
        /// Why the server ends the stream.
        reason: ByeReason,
    },
    #[non_exhaustive]
    Error {
        /// The error that ends the stream.
        problem: Box<Problem>,
    },
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

impl From<Summary> for SummaryFrame {
    fn from(summary: Summary) -> Self {
        Self::Summary { summary: Box::new(summary) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden JSON, which pins the wire format.
    const FRAME: &str = concat!(
        r#"{"type":"summary","summary":{"revision":7,"time":"2026-01-01T00:00:00Z","cluster_id":"c","node":"n1","#,
        r#""leader":"n1","voters":1,"healthy_voters":0,"fault_tolerance":0,"members":[{"id":"1","name":"n1","#,
        r#""role":"voter","leader":true,"state":"up","client_url":"http://h","version":"0.1.2","lag":0,"#,
        r#""disk_free_bytes":1,"disk_total_bytes":2,"fsync":"1ms","certificate_expires":"2026-04-01T00:00:00Z","#,
        r#""problem":"is shutting down"}],"storage":{"used_bytes":1,"quota_bytes":2},"#,
        r#""counts":[{"family":"locks","total":2,"attention":1}],"counted_at":"2026-01-01T00:00:00Z","#,
        r#""attention":[{"kind":"waiters","severity":"warning","message":"m","family":"locks","name":"a"}],"#,
        r#""deadlocks":[{"time":"2026-01-01T00:00:00Z","message":"m","locks":["a"]}],"#,
        r#""samples":[{"time":"2026-01-01T00:00:00Z","writes":0.5,"requests":1.5,"errors":0.0,"sessions":1,"#,
        r#""used_bytes":1,"keys":1}],"token_expiry":{"name":"ci","expires":"2026-04-01T00:00:00Z"}}}"#,
    );

    #[test]
    fn a_frame_keeps_its_wire_format() {
        let frame: SummaryFrame = serde_json::from_str(FRAME).unwrap();
        assert_eq!(serde_json::to_string(&frame).unwrap(), FRAME);
    }

    #[test]
    fn additions_of_newer_servers_are_readable() {
        assert_eq!(
            serde_json::from_str::<SummaryFrame>(r#"{"type":"new","x":1}"#).unwrap(),
            SummaryFrame::Other
        );
        assert_eq!(serde_json::from_str::<Severity>(r#""notice""#).unwrap(), Severity::Unknown);
    }
}
