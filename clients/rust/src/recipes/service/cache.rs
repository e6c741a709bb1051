//! Maintains the current instances of a service from the updates of a watch.

use std::collections::BTreeMap;

use coracle_api::InstanceInfo;

use crate::{Error, WatchUpdate};

/// The current instances of a service, maintained from the updates of [`crate::Service::watch_instances`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct InstanceCache {
    instances: BTreeMap<String, InstanceInfo>,
    /// The instances of a snapshot whose last chunk has not arrived.
    arriving: Option<BTreeMap<String, InstanceInfo>>,
}

impl InstanceCache {
    /// Returns the instances, sorted by ID.
    pub fn instances(&self) -> impl Iterator<Item = &InstanceInfo> + use<'_> {
        self.instances.values()
    }

    /// Applies an update from the watch. Returns true if the instances changed.
    ///
    /// # Errors
    /// [`Error::Protocol`] if an event's value is not an instance.
    pub fn apply(&mut self, update: &WatchUpdate<InstanceInfo>) -> Result<bool, Error> {
        let Self { instances, arriving } = self;
        match update {
            WatchUpdate::Snapshot { items, first, more, .. } => {
                let mut all = arriving.take().filter(|_| !first).unwrap_or_default();
                all.extend(items.iter().map(|instance| (instance.id.clone(), instance.clone())));
                if *more {
                    *arriving = Some(all);
                    return Ok(false);
                }

                let changed = all != *instances;
                *instances = all;
                Ok(changed)
            }
            WatchUpdate::Change { events, .. } => {
                let mut changed = false;
                for event in events {
                    let Some(id) = &event.item else { continue };
                    let now = match &event.value {
                        Some(value) => {
                            let instance: InstanceInfo = serde_json::from_slice(&value.bytes)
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
            WatchUpdate::Synced { .. }
            | WatchUpdate::Progress { .. }
            | WatchUpdate::Gap { .. }
            | WatchUpdate::Lagged { .. }
            | WatchUpdate::Bye { .. }
            | WatchUpdate::Reconnecting { .. } => Ok(false),
        }
    }
}
