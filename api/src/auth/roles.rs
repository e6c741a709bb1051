//! The request that creates or replaces a role.

use serde::{Deserialize, Serialize};

use super::Limits;

/// Body of `PUT /v1/auth/roles/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RoleConfig"))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RoleSpec {
    /// Permission rules, such as `write locks/team-a.*` and `read,write kv/app/*`.
    pub allow: Vec<String>,
    /// Resource limits for the principals that have this role.
    pub limits: Limits,
    /// Maximum bytes per second that all principals of this role together may write, across all nodes. 0 removes the
    /// limit. If the field is absent, the role keeps its current write rate.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::size::or_text")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::bytes"))]
    pub write_rate: Option<u64>,
}
