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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn instance(id: &str) -> InstanceInfo {
        let mut instance = InstanceInfo::default();
        instance.id = id.into();
        instance
    }

    fn snapshot(id: &str, first: bool, more: bool) -> WatchUpdate<InstanceInfo> {
        WatchUpdate::Snapshot { revision: 1, items: vec![instance(id)], first, more }
    }

    fn change(id: &str, exists: bool) -> WatchUpdate<InstanceInfo> {
        let mut event = json!({"family": "services", "op": "x", "name": "web", "item": id});
        if exists {
            event["value"] = json!(instance(id));
            event["content_type"] = json!("application/json");
        }
        let events = vec![serde_json::from_str(&event.to_string()).unwrap()];
        WatchUpdate::Change { revision: 3, time: "2026-11-22T05:40:11Z".parse().unwrap(), events }
    }

    #[test]
    fn watch_updates_accumulate_into_the_instance_list() {
        let mut cache = InstanceCache::default();
        for (update, is_changed, ids) in [
            // Nothing is visible until the snapshot is complete.
            (snapshot("a", true, true), false, ""),
            (snapshot("b", false, false), true, "ab"),
            (change("c", true), true, "abc"),
            (change("c", true), false, "abc"),
            (change("a", false), true, "bc"),
            (change("a", false), false, "bc"),
            // A new snapshot replaces all instances.
            (snapshot("d", true, false), true, "d"),
        ] {
            assert_eq!(cache.apply(&update).unwrap(), is_changed, "{update:?}");
            assert_eq!(cache.instances().map(|it| it.id.as_str()).collect::<String>(), ids);
        }
    }
}
