//! Recomputes a barrier's counts and wait queue from its parties.

use super::RESOURCE_TYPE;
use super::lifecycle::{BarrierHandle, OUT};
use crate::invariants::{Checked, Object};

pub(crate) fn check(barrier: &Object<'_>) -> Checked {
    let view = barrier.view;
    let handle = BarrierHandle::new(barrier.name);
    let state = handle.state(view);
    barrier.check_count("waiting", state.waiting, handle.members(view).filter(|it| it.inside.is_none()))?;
    barrier.check_count("inside", state.inside, handle.members(view).filter(|it| it.inside.is_some()))?;
    barrier.check_count("wait queue", state.waiting, handle.queue_entries(view, state.waiters_start()))?;
    let exits = view.scan(RESOURCE_TYPE, &handle.prefix_of(OUT)[1..]);
    barrier.check_count("leaving", state.leaving, exits.filter(|(_, record)| state.is_exit_valid(record)))?;
    barrier.check_timer("due", state.due, &handle.timer_payload(state.generation))
}
