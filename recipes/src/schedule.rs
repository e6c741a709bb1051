//! Schedules, which send a message to a queue or a topic once for each of their due times.
//!
//! The state machine never evaluates a cron expression or a time zone, because nodes could disagree about them. The
//! leader does, and proposes each [`Step`] together with the times that follow it. A step names the due time that it is
//! for, and applies only while that is the schedule's next one. It sends the message and moves on in the same entry, so
//! no time fires twice or is lost, whichever leader proposes it and however often. All of a schedule's times are
//! [calendar times](coracle_store::Calendar). The keys are:
//!
//! | Key | Value |
//! |---|---|
//! | name, `c` | The [`Definition`] |
//! | name, `s` | The [`State`] |
//! | empty name, `d`, time, name | None. One for each schedule that has a next time, sorted by when the leader must act |

mod admin;
mod fired;
mod operation;
mod runs;
mod state;
mod step;

use std::sync::Arc;

use coracle_store::{
    Cause, Event, Key, Principal, Record, Rejection as StoreRejection, ResourceType, Selection, Txn, View,
};

use crate::EventDescription;
use crate::shared::{incremental, names};
pub use operation::{
    Action, CatchUp, Definition, Operation, Outcome, Overlap, Rejection, Step, Target, Timing,
};
pub use runs::{Run, RunState, Totals, run_id};
pub(crate) use runs::{on_attempt_ended, on_attempt_started, on_message_removed};
pub use state::{Schedule, State, due, due_selection, read, read_state};

/// The name of the resource type in API paths.
pub const NAME: &str = "schedules";
/// The first byte of every schedule key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'j');
/// The number of next times that a schedule stores.
pub const UPCOMING: usize = 5;
/// The maximum size of a schedule's message.
pub const MAX_VALUE_BYTES: usize = 64 * 1024;

/// Lists up to `limit` names of schedules that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    // The empty name holds the index.
    names::list(view, RESOURCE_TYPE, prefix, after.or(Some("")), limit)
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    principal: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().schedules() {
        return Err(StoreRejection::Malformed);
    }

    match operation {
        Operation::Put { name, definition, times } => admin::put(txn, principal, &name, &definition, times),
        Operation::Pause(name) => admin::pause(txn, &name),
        Operation::Resume { name, timing, times } => admin::resume(txn, &name, &timing, times),
        Operation::Trigger { name, time } => step::trigger(txn, principal, &name, &time),
        Operation::Step(step) => step::apply(txn, principal, step),
        Operation::Rewind { name, defined, times } => step::rewind(txn, &name, defined, times),
        Operation::Delete(name) if admin::delete(txn, &name) => Ok(Outcome::Done),
        Operation::Delete(_) => Err(Rejection::NotFound.into()),
        Operation::DeleteByPrefix(mut named) => {
            named.after.get_or_insert_default();
            let delete = |txn: &mut Txn<'_>, name: &str| admin::delete(txn, name).then_some(3);
            incremental::delete_by_prefix(txn, RESOURCE_TYPE, &named, delete).map(Outcome::DeletedByPrefix)
        }
    }
}

/// Does nothing, because schedules are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

/// Does nothing, because the leader proposes the steps of schedules.
pub(crate) fn on_timer(_: &mut Txn<'_>, _: &[u8]) {}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Pause(_) | Operation::Delete(_) | Operation::DeleteByPrefix(_))
}

/// Describes an event as `configured`, `deleted`, `paused`, `resumed` or `blocked`, or by what happened to a run:
/// `fired`, `delivered`, `returned`, `succeeded`, `failed`, `cancelled`, `skipped` or `missed`.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, part) = names::split(event.key.name()).filter(|(name, _)| !name.is_empty())?;
    let op = match (part, &event.previous, &event.record) {
        ([state::DEFINITION], _, Some(_)) => "configured",
        ([state::DEFINITION], _, None) => "deleted",
        ([state::STATE], Some(before), Some(after)) => {
            change_name(&state::decoded(before), &state::decoded(after))?
        }
        _ => return None,
    };
    Some(EventDescription { family: NAME, op, name, item: None, session: None, token: None })
}

fn change_name(before: &State, after: &State) -> Option<&'static str> {
    if before.paused != after.paused {
        return Some(if after.paused { "paused" } else { "resumed" });
    }
    let mut totals = before.totals.by_name().into_iter().zip(after.totals.by_name());
    let changed = totals.find(|(before, after)| before != after).map(|((name, _), _)| name);
    changed.or((before.blocked.is_none() && after.blocked.is_some()).then_some("blocked")).or_else(|| {
        let (old, new) = before.runs.iter().zip(&after.runs).find(|(old, new)| old != new)?;
        Some(if new.attempts > old.attempts { "delivered" } else { "returned" })
    })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(names::object_prefix(RESOURCE_TYPE, name).as_bytes().to_vec())
}
