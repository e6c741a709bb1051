//! Indexes the timers that follow from the records of recipes, such as the visibility timeout of a delivery
//! (`docs/internals/design/storage.md`).
//!
//! Such a timer has a key like any other, but no record. It costs no event, and exists for as long as its source does.

use std::fmt;
use std::ops::Bound;

use crate::ids::Key;
use crate::mvcc::packed::PackedMap;
use crate::mvcc::record::Record;
use crate::view::View;

/// Returns the key of the timer that a record implies, if any. See [`crate::Program::derived_timer`].
pub type DeriveTimer = fn(&Key, &Record) -> Option<Key>;

/// Each timer's key with the key of its source, in that order.
pub(crate) struct DerivedTimers {
    derive: DeriveTimer,
    timers: PackedMap<(Key, Key), ()>,
}

impl DerivedTimers {
    pub fn new(derive: DeriveTimer) -> Self {
        Self { derive, timers: PackedMap::default() }
    }

    /// Returns an empty index with the same rule.
    pub fn emptied(&self) -> Self {
        Self::new(self.derive)
    }

    /// Updates the index after one key has changed.
    #[inline]
    pub fn on_key_changed(&mut self, key: &Key, previous: Option<&Record>, record: Option<&Record>) {
        if let Some(timer) = previous.and_then(|previous| (self.derive)(key, previous)) {
            self.timers.remove(&(timer, key.clone()));
        }
        if let Some(timer) = record.and_then(|record| (self.derive)(key, record)) {
            self.timers.insert((timer, key.clone()), ());
        }
    }
}

impl Default for DerivedTimers {
    fn default() -> Self {
        Self::new(|_, _| None)
    }
}

impl PartialEq for DerivedTimers {
    fn eq(&self, other: &Self) -> bool {
        self.timers.iter().eq(other.timers.iter())
    }
}

impl fmt::Debug for DerivedTimers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.timers.iter().map(|(entry, ())| entry)).finish()
    }
}

impl<'a> View<'a> {
    /// Returns the derived timers from `start` on, each with its source. They are those of the current revision.
    pub fn derived_timers(self, start: &Key) -> impl Iterator<Item = (&'a Key, &'a Key)> + use<'a> {
        let first = (start.clone(), Key::new(crate::ResourceType(0), &[]));
        let timers = self.state.derived_timers.timers.range(Bound::Included(&first), Bound::Unbounded);
        timers.map(|((timer, source), ())| (timer, source))
    }
}
