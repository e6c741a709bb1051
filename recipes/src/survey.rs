//! Walks over the objects of a recipe to count or filter them, without building the objects.
//!
//! The walk reads the recipe's keys in order with one iterator, and seeks only to get past a large object. That matters
//! most at a past revision, where every seek has to merge the recent history.

mod deadlock;

use std::iter;

use coracle_store::{Key, Record, ResourceType, Timestamp, View};

use crate::shared::names;
use crate::wait_queue::{BROKEN, COUNT, HOLD, WAIT, WaitQueue, decoded};
use crate::{barrier, election, latch, lock, queue, semaphore, topic};
pub use deadlock::is_deadlocked;

/// The number of an object's keys that the walk reads before it seeks to the next object.
const KEYS_PER_OBJECT: usize = 16;

type Semaphore = WaitQueue<semaphore::Permits>;

/// A name that has keys. They may be only the leftovers of a deleted object: see [`Self::exists`].
pub struct SurveyedObject<'a> {
    pub name: String,
    view: View<'a>,
    resource_type: ResourceType,
    /// The bytes after the name in each key, with the key's record. `None` if there are too many keys.
    parts: Option<Vec<(&'a [u8], &'a Record)>>,
}

/// Returns the objects whose names start with `prefix` and sort after `after`, in byte order.
pub fn objects<'a>(
    view: View<'a>,
    resource_type: ResourceType,
    prefix: &str,
    after: Option<&str>,
) -> impl Iterator<Item = SurveyedObject<'a>> + use<'a> {
    let first = Key::new(resource_type, &names::encode_prefix(prefix));
    let end = Key::after_prefix(first.as_bytes());
    let keys_after = move |name: Option<&str>| {
        let past =
            name.and_then(|name| Key::after_prefix(names::object_prefix(resource_type, name).as_bytes()));
        let start = past.map_or_else(|| first.clone(), |past| past.max(first.clone()));
        view.span(&start, end.as_ref()).peekable()
    };

    let mut keys = keys_after(after);
    let walk = iter::from_fn(move || {
        let (key, _) = *keys.peek()?;
        let (name, rest) = names::split(key.name())?;
        let encoded = &key.name()[..key.name().len() - rest.len()];

        let own = iter::from_fn(|| keys.next_if(|(key, _)| key.name().starts_with(encoded)));
        let own = own.map(|(key, record)| (&key.name()[encoded.len()..], &**record));
        let parts: Vec<_> = own.take(KEYS_PER_OBJECT + 1).collect();
        let parts = (parts.len() <= KEYS_PER_OBJECT).then_some(parts);
        if parts.is_none() {
            keys = keys_after(Some(&name));
        }

        Some(SurveyedObject { name, view, resource_type, parts })
    });

    // The empty name holds the keys that span all objects of a recipe.
    walk.filter(|object| !object.name.is_empty())
}

impl SurveyedObject<'_> {
    /// Returns whether a list of the recipe's objects includes this one.
    #[must_use]
    pub fn exists(&self) -> bool {
        let view = self.view;
        let name = self.name.as_str();

        match self.resource_type {
            lock::RESOURCE_TYPE => self.has_tag(|tag| !matches!(tag, BROKEN | COUNT)).unwrap_or_else(|| {
                !WaitQueue::<lock::Mode>::new(name).is_idle(view) || lock::read(view, name, 0).is_some()
            }),
            // The only key that is not part of the wait queue is the limit.
            semaphore::RESOURCE_TYPE => {
                self.has_tag(|tag| !matches!(tag, BROKEN | COUNT | HOLD | WAIT)).unwrap_or_else(|| {
                    !Semaphore::new(name).is_idle(view) || semaphore::read(view, name, 0).is_some()
                })
            }
            queue::RESOURCE_TYPE => queue::read(view, name).is_some(),
            topic::RESOURCE_TYPE => topic::read(view, name).is_some(),
            barrier::RESOURCE_TYPE => barrier::read(view, name).is_some(),
            latch::RESOURCE_TYPE => latch::read(view, name).is_some(),
            _ => true,
        }
    }

    /// Returns whether the object is a lock or semaphore with waiters, or a lock with an overdue holder.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        match self.resource_type {
            lock::RESOURCE_TYPE => self.is_lock_contended(),
            semaphore::RESOURCE_TYPE => self
                .has_tag(|tag| tag == WAIT)
                .unwrap_or_else(|| Semaphore::new(&self.name).first_waiter(self.view).is_some()),
            _ => false,
        }
    }

    /// Returns whether an election has no leader.
    #[must_use]
    pub fn is_leaderless(&self) -> bool {
        !self.has_tag(|tag| tag == HOLD).unwrap_or_else(|| election::leader(self.view, &self.name).is_some())
    }

    fn is_lock_contended(&self) -> bool {
        let Some(parts) = self.claim_parts() else {
            return lock::waiting(self.view, &self.name) > 0
                || lock::read(self.view, &self.name, 0)
                    .is_some_and(|lock| lock.holders.iter().any(|hold| hold.overdue));
        };
        parts.iter().any(|(part, record)| match part.first() {
            Some(&WAIT) => true,
            Some(&HOLD) => decoded::<lock::Hold>(&record.value).overdue,
            _ => false,
        })
    }

    /// Returns whether any key of a wait queue has a matching tag, or `None` if the keys alone cannot tell.
    fn has_tag(&self, matches: impl Fn(u8) -> bool) -> Option<bool> {
        Some(self.claim_parts()?.iter().any(|(part, _)| part.first().is_some_and(|tag| matches(*tag))))
    }

    /// Returns all keys of a wait queue, unless there are too many, or a bulk break has left invalid holds among them.
    fn claim_parts(&self) -> Option<&[(&[u8], &Record)]> {
        self.parts.as_deref().filter(|parts| parts.iter().all(|(part, _)| *part != [HOLD]))
    }
}

/// Returns when the newest hold of a lock or semaphore was granted.
#[must_use]
pub fn last_grant(view: View<'_>, resource_type: ResourceType, name: &str) -> Option<Timestamp> {
    match resource_type {
        lock::RESOURCE_TYPE => {
            WaitQueue::<lock::Mode>::new(name).holds(view).next_back().map(|(_, it)| it.since)
        }
        _ => Semaphore::new(name).holds(view).next_back().map(|(_, it)| it.since),
    }
}
