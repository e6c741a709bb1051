//! Deserializes services, and copies the `strategy` that a response has beside `config` into the configuration.
//!
//! The compiler checks that these field lists match those of the public types.

use serde::{Deserialize, Deserializer};

use crate::{DefaultStrategy, InstanceV2, ServiceConfigV2, ServiceInstancesV2, ServiceV2};

#[derive(Deserialize)]
#[serde(remote = "ServiceV2")]
struct ServiceWire {
    name: String,
    instances: u64,
    healthy: u64,
    ejected: u64,
    permanent: Option<u64>,
    #[serde(default, deserialize_with = "crate::known_fields::deserialize")]
    config: Option<ServiceConfigV2>,
    strategy: Option<DefaultStrategy>,
}

#[derive(Deserialize)]
#[serde(remote = "ServiceInstancesV2")]
struct InstancesWire {
    name: String,
    dns_name: Option<String>,
    #[serde(default, deserialize_with = "crate::known_fields::deserialize")]
    config: Option<ServiceConfigV2>,
    strategy: Option<DefaultStrategy>,
    healthy: u64,
    degraded: bool,
    items: Vec<InstanceV2>,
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

deserialize!(ServiceV2, ServiceWire);
deserialize!(ServiceInstancesV2, InstancesWire);
