//! Maintains the current instances of a service from the updates of a watch.

use std::collections::BTreeMap;

use coracle_api::{Instance, InstanceV2};
use serde::de::DeserializeOwned;

use crate::{Error, Update};

/// The current instances of a service, maintained from the updates of a watch.
#[derive(Debug, Clone, Default, PartialEq)]
#[doc(alias = "instance cache")]
pub struct Seen {
    instances: BTreeMap<String, Instance>,
    /// The instances of a snapshot whose last chunk has not arrived.
    arriving: Option<BTreeMap<String, Instance>>,
}

impl Seen {
    /// Returns the instances, sorted by ID.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> + use<'_> {
        self.instances.values()
    }

    /// Applies an update from the watch. Returns true if the instances changed.
    ///
    /// # Errors
    /// [`Error::Protocol`] if an event's value is not an instance.
    pub fn update(&mut self, update: &Update<Instance>) -> Result<bool, Error> {
        apply(&mut self.instances, &mut self.arriving, update, |instance| &instance.id)
    }
}

/// Like [`Seen`], for the updates of [`Service::watch_v2`](crate::Service::watch_v2).
#[derive(Debug, Clone, Default, PartialEq)]
#[doc(alias = "instance cache")]
pub struct SeenV2 {
    instances: BTreeMap<String, InstanceV2>,
    /// The instances of a snapshot whose last chunk has not arrived.
    arriving: Option<BTreeMap<String, InstanceV2>>,
}

impl SeenV2 {
    /// Returns the instances, sorted by ID.
    pub fn instances(&self) -> impl Iterator<Item = &InstanceV2> + use<'_> {
        self.instances.values()
    }

    /// Applies an update from the watch. Returns true if the instances changed.
    ///
    /// # Errors
    /// [`Error::Protocol`] if an event's value is not an instance.
    pub fn update(&mut self, update: &Update<InstanceV2>) -> Result<bool, Error> {
        apply(&mut self.instances, &mut self.arriving, update, |instance| &instance.id)
    }
}

fn apply<I: Clone + PartialEq + DeserializeOwned>(
    instances: &mut BTreeMap<String, I>,
    arriving: &mut Option<BTreeMap<String, I>>,
    update: &Update<I>,
    id_of: fn(&I) -> &str,
) -> Result<bool, Error> {
    match update {
        Update::Snapshot { items, first, more, .. } => {
            let mut all = arriving.take().filter(|_| !first).unwrap_or_default();
            all.extend(items.iter().map(|instance| (id_of(instance).to_owned(), instance.clone())));
            if *more {
                *arriving = Some(all);
                return Ok(false);
            }
            let changed = all != *instances;
            *instances = all;
            Ok(changed)
        }
        Update::Change { events, .. } => {
            let mut changed = false;
            for event in events {
                let Some(id) = &event.item else { continue };
                let now = match &event.value {
                    Some(value) => {
                        let instance: I = serde_json::from_slice(&value.bytes)
                            .map_err(|error| Error::Protocol(format!("{error} instance={id}")))?;
                        Some(instance)
                    }
                    None => None,
                };
                changed |= match now {
                    Some(instance) => instances.insert(id.clone(), instance.clone()) != Some(instance),
                    None => instances.remove(id).is_some(),
                };
            }
            Ok(changed)
        }
        Update::Synced { .. }
        | Update::Progress { .. }
        | Update::Gap { .. }
        | Update::Lagged { .. }
        | Update::Bye { .. }
        | Update::Reconnecting { .. } => Ok(false),
    }
}
