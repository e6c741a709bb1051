//! Selects the instances of a service for a list, a watch or a pick.

use coracle_api::Status;

use crate::call::ApiCall;
use crate::escape::escape;

/// Criteria for instances. An instance must match all that are set, and values are compared exactly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InstanceFilter {
    pub tags: Vec<String>,
    /// Names and values. The server rejects a repeated name.
    pub meta: Vec<(String, String)>,
    pub version: Option<String>,
    /// A pick only prefers this zone.
    pub zone: Option<String>,
    pub status: Option<Status>,
    /// Whether to include only the instances that callers should use, as in [`crate::Service::healthy_instances`].
    pub healthy: bool,
}

impl InstanceFilter {
    pub(super) fn add_to(&self, mut call: ApiCall) -> ApiCall {
        for tag in &self.tags {
            call = call.query("tag", tag);
        }
        for (name, value) in &self.meta {
            call = call.query(&["meta", &escape(name.as_bytes())].join("."), value);
        }

        call.query_some("version", self.version.as_deref())
            .query_some("zone", self.zone.as_deref())
            .query_some("status", self.status.map(Status::as_str))
            .flag("healthy", self.healthy)
    }
}
