//! The cluster's status and settings.

use serde::{Deserialize, Serialize};

use crate::{Instant, Role, Span};

/// Response of `GET /v1/cluster`: the cluster's status as seen by the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Cluster"))]
#[non_exhaustive]
pub struct ClusterInfo {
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
    pub settings: Option<SettingsInfo>,
    /// The retained history, which starts after `compact_revision`, as stored on the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryStatus>,
    /// True if the responding node is an unoptimized build, which is several times slower. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unoptimized: Option<bool>,
}

impl ClusterInfo {
    /// Creates the status of a node with this role. All other fields are empty.
    #[must_use]
    pub fn new(role: Role) -> Self {
        Self {
            cluster_id: String::new(),
            member_id: String::new(),
            name: String::new(),
            role,
            leader: None,
            term: 0,
            revision: 0,
            compact_revision: 0,
            committed_index: 0,
            applied_index: 0,
            epoch: 0,
            feature_level: 0,
            newest_level: None,
            hold_level: None,
            version: String::new(),
            state_hash: None,
            settings: None,
            history: None,
            unoptimized: None,
        }
    }
}

/// The retained history on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct HistoryStatus {
    /// The time of the oldest change that the node has. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_at: Option<Instant>,
    /// The number of changes that the node has, in memory and on disk.
    pub changes: u64,
    /// The size of those changes in bytes, as the setting `history_bytes` counts it.
    pub bytes: u64,
    /// The part of `bytes` that is in memory.
    pub memory_bytes: u64,
    /// The size of the node's history files, in bytes.
    pub disk_bytes: u64,
    /// The number of retained changes that the node still has to fetch from other members.
    pub missing_changes: u64,
}

/// Settings that apply to the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ClusterSettings"))]
#[non_exhaustive]
pub struct SettingsInfo {
    /// The storage quota, in bytes of live data. Above it, writes that add data are rejected.
    pub quota_bytes: u64,
    /// The minimum time for which history is retained, unless `history_count` or `history_bytes` is exceeded.
    /// `876000h` means unlimited.
    pub history_age: Span,
    /// The maximum number of changes retained in history. 9007199254740991 means unlimited.
    pub history_count: u64,
    /// The maximum size of the retained history, in bytes. 9007199254740991 means unlimited.
    pub history_bytes: u64,
    /// The size of the newest history that each node keeps in memory, in bytes. Older history is on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_memory_bytes: Option<u64>,
}

/// Body of `POST /v1/settings`. Absent fields keep their current values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SettingsChange"))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SettingsUpdate {
    /// The storage quota, in bytes of live data. Above it, writes that add data are rejected.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub quota_bytes: Option<u64>,
    /// The minimum time for which history is retained, unless `history_count` or `history_bytes` is exceeded.
    /// `876000h` means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_age: Option<Span>,
    /// The maximum number of changes retained in history. 9007199254740991 means unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_count: Option<u64>,
    /// The maximum size of the retained history, in bytes. 9007199254740991 means unlimited.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub history_bytes: Option<u64>,
    /// The size of the newest history that each node keeps in memory, in bytes. Older history is on disk.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub history_memory_bytes: Option<u64>,
}
