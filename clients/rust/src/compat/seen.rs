//! Keeps the superseded cache of a service's instances.

use std::collections::BTreeMap;

use coracle_api::{Instance, InstanceInfo};

use crate::recipes::service::cache::apply;
use crate::{Error, InstanceCache, Update, WatchUpdate};

/// Superseded by `InstanceCache`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Seen {
    instances: BTreeMap<String, Instance>,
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
        apply(&mut self.instances, &mut self.arriving, &widen(update.clone()), |instance| &instance.id)
    }
}

fn widen<I>(update: Update<I>) -> WatchUpdate<I> {
    match update {
        Update::Change { revision, time, events } => {
            WatchUpdate::Change { revision, time, events: events.into_iter().map(Into::into).collect() }
        }
        Update::Snapshot { revision, items, first, more } => {
            WatchUpdate::Snapshot { revision, items, first, more }
        }
        Update::Synced { revision } => WatchUpdate::Synced { revision },
        Update::Progress { revision } => WatchUpdate::Progress { revision },
        Update::Gap { from, to } => WatchUpdate::Gap { from, to },
        Update::Lagged { revision } => WatchUpdate::Lagged { revision },
        Update::Bye { reason } => WatchUpdate::Bye { reason },
        Update::Reconnecting { detail } => WatchUpdate::Reconnecting { detail },
    }
}

#[doc(hidden)]
impl InstanceCache {
    /// Superseded by [`Self::apply`].
    pub fn update(&mut self, update: &Update<InstanceInfo>) -> Result<bool, Error> {
        self.apply(&widen(update.clone()))
    }
}
