//! Deserializes services, and copies the `strategy` that a response has beside `config` into the configuration.
//!
//! The compiler checks that these field lists match those of the public types.

use serde::{Deserialize, Deserializer};

use crate::{DefaultStrategy, InstanceInfo, InstanceList, ServiceInfo, ServiceSpec};

#[derive(Deserialize)]
#[serde(remote = "ServiceInfo")]
struct ServiceWire {
    name: String,
    instances: u64,
    healthy: u64,
    ejected: u64,
    permanent: Option<u64>,
    #[serde(default, deserialize_with = "crate::known_fields::deserialize")]
    config: Option<ServiceSpec>,
    strategy: Option<DefaultStrategy>,
}

#[derive(Deserialize)]
#[serde(remote = "InstanceList")]
struct InstancesWire {
    name: String,
    dns_name: Option<String>,
    #[serde(default, deserialize_with = "crate::known_fields::deserialize")]
    config: Option<ServiceSpec>,
    strategy: Option<DefaultStrategy>,
    healthy: u64,
    degraded: bool,
    items: Vec<InstanceInfo>,
    #[serde(default)]
    kept_overrides: Vec<InstanceInfo>,
    warning: Option<String>,
    revision: u64,
}

macro_rules! deserialize {
    ($type:ty, $wire:ty) => {
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let mut service = <$wire>::deserialize(from)?;
                if let Some(config) = &mut service.config {
                    config.strategy = config.strategy.or(service.strategy);
                }
                Ok(service)
            }
        }
    };
}

deserialize!(ServiceInfo, ServiceWire);
deserialize!(InstanceList, InstancesWire);
