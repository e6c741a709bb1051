//! Queries the ledger for the state of keys at any revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::{Change, Key, Record, Revision, Selection};

use super::{Entry, Ledger};
use crate::rng::SeededRng;
use crate::trace::Time;

impl Ledger {
    /// The latest revision that a client could have observed before `time`.
    pub fn revision_before(&self, time: Time) -> Revision {
        let before = &self.entries[..self.entries.partition_point(|entry| entry.at < time)];
        before.last().map_or(Revision(0), |entry| entry.revision)
    }

    /// The highest revision that any node may have compacted.
    pub fn compacted(&self) -> Revision {
        self.entries.last().map_or(Revision(0), |entry| entry.compacted)
    }

    /// Picks any retained revision. It favors the oldest ones, and sometimes picks one that was just compacted.
    pub fn any_revision(&self, rng: &SeededRng) -> Revision {
        let oldest = self.compacted().0;
        let newest = self.revision().0;
        let range =
            if rng.chance(0.3) { oldest.saturating_sub(2)..=newest.min(oldest + 2) } else { oldest..=newest };
        Revision(rng.draw(range))
    }

    /// The changes after a revision that concern some keys.
    pub fn touching<'a>(
        &'a self,
        keys: &Selection,
        after: Revision,
    ) -> impl Iterator<Item = (&'a Entry, &'a Change)> {
        let later = &self.entries[self.entries.partition_point(|entry| entry.revision <= after)..];
        let changes = later.iter().filter_map(|entry| Some((entry, entry.change.as_deref()?)));
        changes.filter(|(_, change)| change.events.iter().any(|event| keys.matches(event)))
    }

    /// Some keys as they were at a revision, in their order.
    pub fn records(&self, keys: &Selection, at: Revision) -> Vec<(Key, Arc<Record>)> {
        let changes = self.changes().map(|(_, change)| change).take_while(|change| change.revision <= at);
        let events = changes.flat_map(|change| &change.events).filter(|event| keys.contains(&event.key));
        let mut last = BTreeMap::new();
        last.extend(events.map(|event| (&event.key, &event.record)));
        last.into_iter().filter_map(|(key, record)| Some((key.clone(), record.clone()?))).collect()
    }
}
