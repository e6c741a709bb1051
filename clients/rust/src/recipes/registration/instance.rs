//! The description of an instance that is to be registered.

use std::time::Duration;

use coracle_api::{InstanceSpec, Status};

use super::HealthCheck;

/// The default TTL of an instance.
const DEFAULT_TTL: Duration = Duration::from_secs(15);

/// A service instance to register: its address and its metadata for callers.
#[derive(Debug, Clone)]
#[must_use = "an instance is registered by Service::register"]
pub struct Instance {
    pub(super) id: Option<String>,
    pub(super) ttl: Duration,
    pub(super) body: InstanceSpec,
    pub(super) check: Option<HealthCheck>,
    pub(super) give_up_after: Duration,
    pub(super) stands_by: bool,
}

impl Instance {
    pub fn new(address: impl Into<String>, port: u16) -> Self {
        let mut body = InstanceSpec::default();
        body.address = address.into();
        body.port = Some(port);
        Self::from_spec(body)
    }

    /// Creates an instance from an API request body.
    #[doc(alias = "from_registration")]
    pub fn from_spec(body: InstanceSpec) -> Self {
        Self { id: None, ttl: DEFAULT_TTL, body, check: None, give_up_after: Duration::MAX, stands_by: false }
    }

    /// Sets the instance's ID, which must be unique in the service. The default is random.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// If another process registers the same [ID](Self::id), suspends the registration until that instance is gone,
    /// instead of ending it. An instance with the default ID always does this.
    pub fn stand_by(mut self) -> Self {
        self.stands_by = true;
        self
    }

    /// Sets how long the instance stays registered after its last renewal. The default is 15 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long to keep trying while credentials from a file are rejected. By default there is no limit. The
    /// registration then ends as [`Refused`](crate::RegistrationEnd::Refused). With other credentials, it ends at the
    /// first rejection.
    pub fn give_up_after(mut self, limit: Duration) -> Self {
        self.give_up_after = limit;
        self
    }

    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.body.zone = Some(zone.into());
        self
    }

    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.body.version = Some(version.into());
        self
    }

    /// Sets the relative share of traffic: 0 to 1000, default 100.
    pub fn weight(mut self, weight: u16) -> Self {
        self.body.weight = Some(weight);
        self
    }

    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.body.tags.push(tag.into());
        self
    }

    pub fn meta(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.body.meta.insert(name.into(), value.into());
        self
    }

    /// Adds a named port.
    pub fn port(mut self, name: impl Into<String>, port: u16) -> Self {
        self.body.ports.insert(name.into(), port);
        self
    }

    /// Lets a health check decide the status. The instance is not picked until the check first succeeds.
    pub fn check(mut self, check: HealthCheck) -> Self {
        self.check = Some(check);
        self
    }

    /// Sets the initial health status. The default is `passing`.
    pub fn status(mut self, status: Status) -> Self {
        self.body.status = Some(status);
        self
    }
}
