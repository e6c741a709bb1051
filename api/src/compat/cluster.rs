//! Keeps the superseded types for a cluster's status, settings and limits.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::cluster_status::{cluster_info_fields, settings_info_fields, settings_update_fields};
use crate::limits::server_limits_fields;
use crate::{Role, Span};

// What these names in the shared fields mean in a frozen struct.
type SettingsInfo = ClusterSettings;

cluster_info_fields!({
    /// Superseded by `ClusterInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Cluster
});
same_schema!(Cluster, crate::ClusterInfo);

settings_info_fields!({
    /// Superseded by `SettingsInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ClusterSettings
});
same_schema!(ClusterSettings, crate::SettingsInfo);

settings_update_fields!({
    /// Superseded by `SettingsUpdate`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct SettingsChange
});
same_schema!(SettingsChange, crate::SettingsUpdate);

server_limits_fields!({
    /// Superseded by `ServerLimits`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Limits
});
same_schema!(Limits, crate::ServerLimits);
