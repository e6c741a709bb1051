//! The description of an instance that is to be registered.

use std::time::Duration;

use coracle_api::{Registration as Said, Status};

/// Time to live of an instance that asks for none.
const TTL: Duration = Duration::from_secs(15);

/// What to register: an address, and what callers may want to know.
#[derive(Debug, Clone)]
#[must_use = "an instance is registered by Service::register"]
pub struct Instance {
    pub(super) id: Option<String>,
    pub(super) ttl: Duration,
    pub(super) said: Said,
    pub(super) give_up_after: Duration,
}

impl Instance {
    pub fn new(address: impl Into<String>, port: u16) -> Self {
        let said = Said { address: address.into(), port: Some(port), ..Said::default() };
        Self::from_registration(said)
    }

    /// As the API takes it.
    pub fn from_registration(said: Said) -> Self {
        Self { id: None, ttl: TTL, said, give_up_after: Duration::MAX }
    }

    /// Its name, unique in the service; a random one if not given.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// How long it outlives its last renewal; 15 s if not given.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// How long to keep trying while credentials from a file are rejected; without limit if not given. The registration then
    /// ends as [`Refused`](crate::RegistrationEnd::Refused). With other credentials it ends at the first rejection.
    pub fn give_up_after(mut self, limit: Duration) -> Self {
        self.give_up_after = limit;
        self
    }

    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.said.zone = Some(zone.into());
        self
    }

    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.said.version = Some(version.into());
        self
    }

    /// Its share of the traffic, 0 to 1000; 100 if not given.
    pub fn weight(mut self, weight: u16) -> Self {
        self.said.weight = Some(weight);
        self
    }

    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.said.tags.push(tag.into());
        self
    }

    pub fn meta(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.said.meta.insert(name.into(), value.into());
        self
    }

    /// Another port, by name.
    pub fn port(mut self, name: impl Into<String>, port: u16) -> Self {
        self.said.ports.insert(name.into(), port);
        self
    }

    /// How it does to begin with; `passing` if not given.
    pub fn status(mut self, status: Status) -> Self {
        self.said.status = Some(status);
        self
    }
}
