//! Recomputes a service's counts and timers from its instances.

use super::keys::{REMOVE, RESTORED, ServiceKeys};
use crate::invariants::{Checked, Object};

pub(crate) fn check(service: &Object<'_>) -> Checked {
    let view = service.view;
    let keys = ServiceKeys::new(service.name);
    let stored: Vec<_> = keys.instances(view, None).map(|instance| instance.read()).collect();
    let instances = || stored.iter().map(|(_, instance)| instance);

    let counts = keys.counts(view);
    service.check_count("instances", counts.instances, instances())?;
    service.check_count("up", counts.up, instances().filter(|it| it.is_up()))?;
    service.check_count(
        "ejected",
        counts.ejected,
        instances().filter(|it| it.is_up() && it.ejected.is_some()),
    )?;
    service.check_count(
        "permanent",
        keys.permanent(view),
        instances().filter(|it| it.session().is_none()),
    )?;

    stored.iter().try_for_each(|(id, instance)| {
        service.check_timer("remove_at", instance.remove_at, &keys.timer_payload(id, REMOVE))?;
        service.check_timer("ejected", instance.ejected, &keys.timer_payload(id, RESTORED))
    })
}
