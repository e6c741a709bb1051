//! Service instances: their registration, their state, and the responses that list or pick them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{DefaultStrategy, Instant, Liveness, Ratio, ServiceSpec, SessionId, Span, Status, authority};

/// Maximum length of an instance's note, in bytes.
pub const INSTANCE_NOTE_BYTES: usize = 256;

/// Body of `PUT /v1/services/{service}/instances/{id}`, which registers an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Registration"))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct InstanceSpec {
    /// The host name or IP address.
    pub address: String,
    /// The main port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Additional ports, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, u16>,
    /// The URL scheme, such as `http`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<String>,
    /// The instance's application-defined version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The instance's zone, which a pick can prefer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The relative share of traffic: 0 to 1000, default 100. An instance with weight 0 gets no traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u16>,
    /// Application-defined tags.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Application-defined metadata.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// The initial health status. The default is `passing`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// The reason for `status`, such as `connection refused`: at most 256 bytes, without control characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// If true, the instance is never picked, not even under `protect`, until it first reports `passing` or `warning`.
    /// `status` then defaults to `starting`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unverified: Option<bool>,
}

/// An instance of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Instance"))]
#[non_exhaustive]
pub struct InstanceInfo {
    /// The instance's ID within its service.
    pub id: String,
    /// The revision of the registration. It increases when the instance registers again.
    pub generation: u64,
    /// The host name or IP address.
    pub address: String,
    /// The main port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Additional ports, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, u16>,
    /// The URL scheme, such as `http`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheme: Option<String>,
    /// The instance's application-defined version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The instance's zone, which a pick can prefer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The relative share of traffic: 0 to 1000, default 100. An instance with weight 0 gets no traffic.
    pub weight: u16,
    /// Application-defined tags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Application-defined metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
    /// The effective status: `critical` if the session or TTL has expired, regardless of what the instance reported.
    pub status: Status,
    /// The load that the instance last reported, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Ratio>,
    /// What keeps the instance registered.
    pub liveness: Liveness,
    /// The session that the instance is attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// The instance's time to live, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
    /// Time until the instance expires, if that was requested. Count it from when the request was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// When the instance was registered.
    pub registered: Instant,
    /// Since when the instance has been available for calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_since: Option<Instant>,
    /// When the ejection ends. Only present if the instance is ejected because of reported errors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ejected_until: Option<Instant>,
    /// When the instance's session or TTL expired. Absent if it has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Instant>,
    /// When the instance will be removed. Absent if no removal is scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves: Option<Instant>,
    /// A human-readable warning in the response to a registration that is permanent without having requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The reason that the instance or an operator gave for its status. Absent after a drain or an expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// True if the instance registered as `unverified` and has not reported `passing` or `warning` yet. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified: Option<bool>,
    /// The status that the instance will have when its maintenance ends. Only present while an operator has taken it
    /// out of rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_status: Option<Status>,
    /// The weight that the instance has reported. Only present while an operator has overridden it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_weight: Option<u16>,
}

impl InstanceInfo {
    /// Returns `host:port`, such as `10.0.0.7:8080` or `[::1]:8080`, or only the address if there is no port.
    #[must_use]
    pub fn authority(&self) -> String {
        authority(&self.address, self.port)
    }

    /// Returns whether the instance should receive calls: its status is passing or warning, and it is not ejected.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        matches!(self.status, Status::Passing | Status::Warning) && self.ejected_until.is_none()
    }
}

/// Response of `GET /v1/services/{service}`: the instances of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ServiceInstances"))]
#[non_exhaustive]
pub struct InstanceList {
    /// The service's name.
    pub name: String,
    /// The service's name in DNS, such as `web.service.coracle`. Absent if the responding node does not serve DNS, or if
    /// DNS cannot serve the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_name: Option<String>,
    /// The service's configuration, if one was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub config: Option<ServiceSpec>,
    /// The strategy of picks that name none, if one was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strategy: Option<DefaultStrategy>,
    /// The number of healthy instances among those that match the other filters.
    pub healthy: u64,
    /// True if so few instances are healthy (none, or see `protect`) that others are returned too, even if only healthy
    /// ones were requested.
    pub degraded: bool,
    /// The instances that match the filters.
    pub items: Vec<InstanceInfo>,
    /// The removed instances whose maintenance or weight applies again when their IDs register. Absent if there
    /// are none, or if the request has a filter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_overrides: Vec<InstanceInfo>,
    /// A human-readable warning, present if some instances are permanent, or if the filters match none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response of `GET /v1/services/{service}/pick`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Picked"))]
#[non_exhaustive]
pub struct PickedInstances {
    /// The selected instances. There is at least one.
    pub items: Vec<InstanceInfo>,
    /// True if no or too few instances were healthy, so that these are only the best available.
    pub degraded: bool,
    /// A human-readable warning, present if `zone` or `exclude` looks mistaken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
