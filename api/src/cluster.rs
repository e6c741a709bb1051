//! Request and response bodies for cluster status, settings, membership and version.

use serde::{Deserialize, Serialize};

use crate::Span;

/// A cluster member's Raft role: a `voter` counts toward the quorum, and a `learner` does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Voter,
    Learner,
    #[serde(other)]
    Unknown,
}

/// A member's health, as seen by the responding node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    Up,
    Down,
    #[default]
    #[serde(other)]
    Unknown,
}

/// A membership change in progress. The cluster completes it automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberChange {
    /// The member is being promoted to voter.
    Promotion,
    /// The member is being removed.
    Removal,
    #[serde(other)]
    Unknown,
}

/// Response of `GET /v1/cluster`: the cluster's status as seen by the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The member ID of the responding node.
    pub member_id: String,
    /// The name of the responding node.
    pub name: String,
    /// The Raft role of the responding node.
    pub role: Role,
    /// The member ID of the Raft leader, or null if there is none.
    pub leader: Option<String>,
    /// The current Raft term.
    pub term: u64,
    /// The revision that the responding node has applied.
    pub revision: u64,
    /// History up to and including this revision has been compacted.
    #[serde(default)]
    pub compact_revision: u64,
    /// The last Raft log index that the responding node knows to be committed.
    #[serde(default)]
    pub committed_index: u64,
    /// The last Raft log index that the responding node has applied.
    #[serde(default)]
    pub applied_index: u64,
    /// When the cluster was last restored, in seconds since 1970, or 0 if never. Fencing tokens from before the restore
    /// are rejected.
    #[serde(default)]
    pub epoch: u64,
    /// The active feature level: the version of the rules by which log entries are applied.
    #[serde(default)]
    pub feature_level: u64,
    /// The highest feature level that the responding node supports. It becomes active once all members support it and
    /// none is started with `--hold-level`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_level: Option<u64>,
    /// Whether the responding node was started with `--hold-level`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_level: Option<bool>,
    /// The software version of the responding node.
    pub version: String,
    /// The hash of the state at `revision`. All nodes have the same hash at the same revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_hash: Option<String>,
    /// The active cluster settings, as known to the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ClusterSettings>,
}

/// Settings that apply to the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterSettings {
    /// The storage quota, in bytes of live data. Above it, writes that add data are rejected.
    pub quota_bytes: u64,
    /// The minimum time for which history is retained, unless `history_count` or `history_bytes` is exceeded.
    pub history_age: Span,
    /// The maximum number of changes retained in history.
    pub history_count: u64,
    /// The maximum size of the retained history, in bytes.
    pub history_bytes: u64,
}

/// Body of `POST /v1/settings`. Absent fields keep their current values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SettingsChange {
    /// The storage quota, in bytes of live data. Above it, writes that add data are rejected.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub quota_bytes: Option<u64>,
    /// The minimum time for which history is retained, unless `history_count` or `history_bytes` is exceeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_age: Option<Span>,
    /// The maximum number of changes retained in history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_count: Option<u64>,
    /// The maximum size of the retained history, in bytes.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub history_bytes: Option<u64>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// The member's ID.
    pub id: String,
    /// The member's name.
    pub name: String,
    /// The `host:port` that other members connect to.
    pub peer: String,
    /// The base URL for clients, such as `http://127.0.0.1:7070`.
    pub client_url: String,
    /// The member's Raft role.
    pub role: Role,
    /// Whether the member is the Raft leader.
    #[serde(default)]
    pub leader: bool,
    /// The member's health, as seen by the responding node.
    #[serde(default)]
    pub state: MemberState,
    /// The last log index known to be on the member's disk. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// The promotion or removal in progress for this member, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<MemberChange>,
}

/// Body of `POST /v1/members`, which adds a node to the cluster as a learner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberAdd {
    /// The new member's name.
    pub name: String,
    /// The `host:port` at which other members can reach it.
    pub peer: String,
    /// Its base URL for clients.
    pub client_url: String,
}

/// Response of `POST /v1/members`, with everything that the new node needs to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberAdded {
    /// The new member's ID. IDs are never reused.
    pub id: String,
    /// The cluster's ID.
    pub cluster_id: String,
    /// All members, including the new one.
    pub members: Vec<Member>,
}

/// Response of `GET /version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ServerVersion"))]
pub struct Version {
    /// The software version, such as `0.1.0`.
    pub version: String,
    /// The API version: `v1`.
    pub api: String,
    /// The etcd version whose protocols the node implements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcdserver: Option<String>,
    /// The same version, in the field from which etcd clients read the cluster version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcdcluster: Option<String>,
}

/// A hash of a node's entire state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateHash {
    /// The revision at which the hash was computed.
    pub revision: u64,
    /// The hash, in hex.
    pub hash: String,
    /// The member ID of the responding node.
    pub member_id: String,
    /// Whether another replica has a different hash at the same revision.
    pub diverged: bool,
}

/// Response to a history compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryCompacted {
    /// History up to and including this revision has been compacted.
    pub compact_revision: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
