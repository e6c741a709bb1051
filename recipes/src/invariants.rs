//! Recomputes the counts, indexes and timers of the recipes, for [`coracle_store::Store::check_invariants`].
//!
//! Every stored deadline must have its timer. The reverse is not required, because a recipe ignores a stale timer.

use std::fmt::Debug;

use coracle_store::invariants::{BrokenInvariant, check_equal};
use coracle_store::{Key, ResourceType, Timestamp, View};

use crate::shared::{names, timer};
use crate::wait_queue::{ClaimTerms, WaitQueue};
use crate::{
    barrier, election, group, latch, lock, queue, resource_type_name, schedule, semaphore, service, topic,
};

pub(crate) type Checked = Result<(), BrokenInvariant>;

/// Checks one object of a recipe.
type Check = fn(&Object<'_>) -> Checked;

const CHECKS: [(ResourceType, Check); 9] = [
    (lock::RESOURCE_TYPE, check_claims::<lock::Mode>),
    (semaphore::RESOURCE_TYPE, check_claims::<semaphore::Permits>),
    (election::RESOURCE_TYPE, check_claims::<election::Candidacy>),
    (queue::RESOURCE_TYPE, queue::invariants::check),
    (topic::RESOURCE_TYPE, topic::invariants::check),
    (service::RESOURCE_TYPE, service::invariants::check),
    (barrier::RESOURCE_TYPE, barrier::invariants::check),
    (latch::RESOURCE_TYPE, latch::check_invariants),
    (group::RESOURCE_TYPE, check_group),
];

/// The object that is being checked, such as one queue.
pub(crate) struct Object<'a> {
    pub view: View<'a>,
    pub name: &'a str,
    resource_type: ResourceType,
}

impl Object<'_> {
    pub fn check_equal<T: PartialEq + Debug>(&self, what: &str, stored: &T, recomputed: &T) -> Checked {
        let resource_type = resource_type_name(self.resource_type);
        check_equal(format_args!("`{what}` of {resource_type}/{}", self.name), stored, recomputed)
    }

    /// Checks that a stored count is the number of `items`.
    pub fn check_count(&self, what: &str, stored: u64, items: impl Iterator) -> Checked {
        self.check_equal(what, &stored, &(items.count() as u64))
    }

    /// Checks that a stored count is the number of keys with this prefix.
    pub fn check_key_count(&self, what: &str, stored: u64, prefix: Key) -> Checked {
        self.check_count(what, stored, self.view.with_prefix(prefix))
    }

    /// Checks that a deadline, if there is one, has a timer with this payload.
    pub fn check_timer(&self, what: &str, deadline: Option<Timestamp>, payload: &[u8]) -> Checked {
        match deadline {
            Some(at) if !timer::is_set(self.view, at, self.resource_type, payload) => {
                let resource_type = resource_type_name(self.resource_type);
                let name = self.name;
                Err(BrokenInvariant(format!("`{what}` of {resource_type}/{name} has no timer at={}ms", at.0)))
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn check(view: View<'_>) -> Checked {
    for (resource_type, check) in CHECKS {
        // The empty name holds the keys that belong to no object.
        for name in names::list(view, resource_type, "", Some(""), usize::MAX) {
            check(&Object { view, name: &name, resource_type })?;
        }
    }
    topic::forwarding::check_invariants(view)?;
    check_schedule_index(view)
}

fn check_claims<T: ClaimTerms>(object: &Object<'_>) -> Checked {
    let view = object.view;
    let claims = WaitQueue::<T>::new(object.name);
    let counts = claims.counts(view);
    object.check_count("waiting", counts.waiting, claims.waiters(view))?;
    object.check_equal("used", &counts.used, &claims.holds(view).map(|(_, hold)| hold.terms.units()).sum())
}

fn check_group(object: &Object<'_>) -> Checked {
    let Object { view, name, .. } = *object;
    object.check_count("size", group::read(view, name).size, group::members(view, name))
}

fn check_schedule_index(view: View<'_>) -> Checked {
    let names = schedule::names(view, "", None, usize::MAX);
    let mut due: Vec<_> =
        names.iter().filter_map(|name| Some((schedule::read_state(view, name)?.acts_at?, &**name))).collect();
    due.sort_unstable();
    check_equal("the index of due schedules", &schedule::due(view).collect(), &due)
}
