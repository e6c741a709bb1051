//! Request and response bodies for cluster membership, version and maintenance.

use serde::{Deserialize, Serialize};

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
