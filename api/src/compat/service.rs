//! Keeps the superseded types for service discovery.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::recipes::instance::{
    instance_info_fields, instance_list_fields, instance_spec_fields, picked_instances_fields,
};
use crate::recipes::service::{service_info_fields, service_spec_fields};
use crate::{InstanceSpec, Instant, Liveness, Ratio, SessionId, Span, Status, authority};

// What these names in the shared fields mean in a frozen struct.
type InstanceInfo = Instance;
type ServiceSpec = ServiceConfig;

instance_spec_fields!({
    /// Superseded by `InstanceSpec`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct Registration
});
same_schema!(Registration, crate::InstanceSpec);

instance_info_fields!({
    /// Superseded by `InstanceInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Instance
});
same_schema!(Instance, crate::InstanceInfo);

instance_list_fields!({
    /// Superseded by `InstanceList`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ServiceInstances
});
same_schema!(ServiceInstances, crate::InstanceList);

picked_instances_fields!({
    /// Superseded by `PickedInstances`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Picked
});
same_schema!(Picked, crate::PickedInstances);

service_spec_fields!({
    /// Superseded by `ServiceSpec`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct ServiceConfig
});
same_schema!(ServiceConfig, crate::ServiceSpec);

service_info_fields!({
    /// Superseded by `ServiceInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Service
});
same_schema!(Service, crate::ServiceInfo);

instance_spec_fields!(widen Registration => InstanceSpec);

impl Instance {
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
