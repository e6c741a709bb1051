//! Bodies of cluster, members and version.

use serde::{Deserialize, Serialize};

use crate::Span;

/// Whether a member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Voter,
    Learner,
    #[serde(other)]
    Unknown,
}

/// What the answering node knows of a member's health.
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

/// A change of a member that has begun. The cluster brings it to its end by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberChange {
    /// It becomes a voter.
    Promotion,
    /// It is taken out.
    Removal,
    #[serde(other)]
    Unknown,
}

/// `GET /v1/cluster`: the cluster as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    pub cluster_id: String,
    /// The node that answers.
    pub member_id: String,
    pub name: String,
    pub role: Role,
    /// Id of the leader; null while there is none.
    pub leader: Option<String>,
    pub term: u64,
    /// Store revision of the answering node.
    pub revision: u64,
    #[serde(default)]
    pub compact_revision: u64,
    /// Raft log indexes of the answering node.
    #[serde(default)]
    pub committed_index: u64,
    #[serde(default)]
    pub applied_index: u64,
    /// When the cluster was last restored, in seconds since 1970; 0 if never. Tokens of before are refused.
    #[serde(default)]
    pub epoch: u64,
    /// The level of the log: which rules are in force.
    #[serde(default)]
    pub feature_level: u64,
    /// The highest level that the answering node knows. It comes into force when all members know it and none holds it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_level: Option<u64>,
    /// Whether the answering node is started with `--hold-level`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_level: Option<bool>,
    pub version: String,
    /// State hash at `revision`: equal on all nodes at equal revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_hash: Option<String>,
    /// Settings in force, as the answering node knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ClusterSettings>,
}

/// Settings that are the same for all members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterSettings {
    /// Live data above this refuses growth.
    pub quota_bytes: u64,
    /// Old revisions are kept at least this long, unless the next two are exceeded.
    pub history_age: Span,
    /// Changes kept at most.
    pub history_count: u64,
    /// Bytes of changes kept at most.
    pub history_bytes: u64,
}

/// Body of `POST /v1/settings`: what is absent stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct SettingsChange {
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub quota_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_age: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub history_bytes: Option<u64>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    pub id: String,
    pub name: String,
    /// `host:port` that peers dial.
    pub peer: String,
    /// Base URL for clients, such as `http://127.0.0.1:7070`.
    pub client_url: String,
    pub role: Role,
    #[serde(default)]
    pub leader: bool,
    #[serde(default)]
    pub state: MemberState,
    /// Last log index known to be on the member's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// What is under way with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<MemberChange>,
}

/// Body of `POST /v1/members`: a node asks to be admitted as a learner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberAdd {
    pub name: String,
    /// `host:port` that peers can dial.
    pub peer: String,
    /// Base URL for clients.
    pub client_url: String,
}

/// Answer of `POST /v1/members`: all that the new node needs to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberAdded {
    /// Id of the new member, never used before.
    pub id: String,
    pub cluster_id: String,
    /// All members, the new one included.
    pub members: Vec<Member>,
}

/// `GET /version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Version {
    /// Version of the program, such as `0.1.0`.
    pub version: String,
    /// Version of the API, `v1`.
    pub api: String,
    /// The version of etcd whose protocols the node speaks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcdserver: Option<String>,
    /// The same, where clients of etcd look for that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcdcluster: Option<String>,
}

/// A hash of the whole state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateHash {
    pub revision: u64,
    pub hash: String,
    /// The node that answers.
    pub member_id: String,
    /// Another replica has another hash at the same revision.
    pub diverged: bool,
}

/// Answer of a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryCompacted {
    /// Changes up to this revision are forgotten.
    pub compact_revision: u64,
    pub revision: u64,
}
