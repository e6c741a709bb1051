//! Bodies of the request that renews several sessions and service instances.

use serde::{Deserialize, Serialize};

use crate::{CombinedResult, SessionId};

/// The most sessions and instances, together, in one request.
pub const MAX_RENEWALS: usize = 500;

/// From 1 to 500 sessions and instances to renew. None may occur twice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Renewals {
    /// The sessions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<SessionRenewal>,
    /// The service instances.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceRenewal>,
}

/// A session to renew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SessionRenewal {
    /// The session's ID.
    pub id: SessionId,
    /// The last revision seen. Only what the session lost after it is reported.
    #[serde(default)]
    pub after: u64,
}

impl SessionRenewal {
    /// Renews a session, and asks for what it has lost since the revision `after`.
    #[must_use]
    pub fn new(id: SessionId, after: u64) -> Self {
        Self { id, after }
    }
}

/// A service instance to renew.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct InstanceRenewal {
    /// The service's name.
    pub service: String,
    /// The instance's ID.
    pub id: String,
    /// Proceed only if the registration has this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
}

impl InstanceRenewal {
    /// Renews an instance, if its registration has this `generation` or none is given.
    #[must_use]
    pub fn new(service: impl Into<String>, id: impl Into<String>, generation: Option<u64>) -> Self {
        Self { service: service.into(), id: id.into(), generation }
    }
}

/// The response that each renewal would have got alone, in request order.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RenewalResults {
    /// One result per session.
    pub sessions: Vec<CombinedResult>,
    /// One result per instance.
    pub instances: Vec<CombinedResult>,
}
