//! Creates, changes, pauses, resumes and deletes schedules.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Cause, ContentType, Principal, Purpose, Rejection as StoreRejection, Timestamp, Txn};

use super::state::{self, DEFINITION, STATE, Schedule, State};
use super::{Definition, MAX_VALUE_BYTES, Outcome, Rejection, Target, Timing, UPCOMING};
use crate::{check_bounds, encode_value, queue, topic};

/// The usual size of a [`State`] that is not blocked. Steps do not check the quota for it.
const STATE_BYTES: usize = 700;

pub(super) fn put(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &str,
    definition: &Definition,
    times: Vec<Timestamp>,
) -> Result<Outcome, StoreRejection> {
    check_put(txn, name, definition, &times)?;
    let before = state::read(txn.view(), name);
    let roles = Some(txn.view().role_names(principal))
        .filter(|roles| txn.level().checks_authors() && !roles.is_empty());
    if let Some(before) = before.as_ref().filter(|before| before.definition == *definition) {
        // Repeating the definition takes over a schedule that has no author, or whose author has lost access.
        let needs_author = before.state.roles.is_none() || before.missing_permission(txn.view()).is_some();
        if needs_author && roles != before.state.roles {
            state::write(txn, name, &State { roles, ..before.state.clone() });
        }
        return Ok(Outcome::Put { is_new: false });
    }

    let key = state::key(name, DEFINITION);
    let value = encode_value(definition);
    txn.check_quota(
        Purpose::Coordination,
        match txn.get(&key) {
            Some(stored) => value.len().saturating_sub(stored.value.len()),
            None => 3 * (KEY_OVERHEAD + name.len() + 16) + value.len() + STATE_BYTES,
        },
    )?;

    let is_new = before.is_none();
    let is_same_timing = before.as_ref().is_some_and(|before| before.definition.timing == definition.timing);
    let mut state = State { roles, ..before.map_or_default(|before| before.state) };
    let times = match times.first() {
        _ if is_same_timing => state.upcoming.clone(),
        None => return Err(Rejection::NeverDue.into()),
        Some(_) if state.paused => Vec::new(),
        Some(first) => {
            state.catches_up_after = None;
            state.timing_starts = Timestamp(first.0.saturating_sub(1));
            after_overdue(&state, times, txn.view().calendar_time())
        }
    };

    txn.put(key, value, ContentType::Binary, None);
    state::plan(
        txn,
        name,
        Schedule { definition: definition.clone(), defined: txn.revision(), state },
        times,
    );
    Ok(Outcome::Put { is_new })
}

fn check_put(
    txn: &Txn<'_>,
    name: &str,
    definition: &Definition,
    times: &[Timestamp],
) -> Result<(), StoreRejection> {
    check_bounds("name", name.len(), 1, NAME_BYTES)?;
    check_bounds("schedule_value_bytes", definition.value.len(), 0, MAX_VALUE_BYTES)?;
    check_times(times)?;
    if definition.has_run_settings() && !txn.level().tracks_run_attempts() {
        return Err(StoreRejection::Malformed);
    }

    match &definition.target {
        Target::Queue(queue) => queue::check_schedule_target(txn.view(), queue, definition.priority)?,
        Target::Topic(topic) => topic::check_topic(topic)?,
    }
    Ok(())
}

/// Keeps a time of the old timing that is due but has not fired yet, ahead of the times of the new one.
fn after_overdue(state: &State, times: Vec<Timestamp>, now: Timestamp) -> Vec<Timestamp> {
    let overdue = state.upcoming.first().copied().filter(|due| *due <= now);
    let later = times.into_iter().filter(|time| Some(*time) > overdue);
    overdue.into_iter().chain(later).take(UPCOMING).collect()
}

pub(super) fn pause(txn: &mut Txn<'_>, name: &str) -> Result<Outcome, StoreRejection> {
    let mut schedule = state::read(txn.view(), name).ok_or(Rejection::NotFound)?;
    if !std::mem::replace(&mut schedule.state.paused, true) {
        state::plan(txn, name, schedule, Vec::new());
    }
    Ok(Outcome::Done)
}

pub(super) fn resume(
    txn: &mut Txn<'_>,
    name: &str,
    timing: &Timing,
    times: Vec<Timestamp>,
) -> Result<Outcome, StoreRejection> {
    check_times(&times)?;
    let mut schedule = state::read(txn.view(), name).ok_or(Rejection::NotFound)?;
    if std::mem::take(&mut schedule.state.paused) {
        if schedule.definition.timing != *timing {
            return Err(Rejection::TimingChanged.into());
        }
        schedule.state.catches_up_after = None;
        let first = times.first().filter(|_| txn.level().corrects_clocks());
        schedule.state.timing_starts = Timestamp(first.map_or(0, |first| first.0.saturating_sub(1)));
        state::plan(txn, name, schedule, times);
    }
    Ok(Outcome::Done)
}

/// Deletes a schedule, but not the messages that it has sent. Returns whether it existed.
pub(super) fn delete(txn: &mut Txn<'_>, name: &str) -> bool {
    let Some(mut state) = state::read_state(txn.view(), name) else { return false };
    state::reindex(txn, name, &mut state, None);
    txn.delete(&state::key(name, STATE), Cause::Command);
    txn.delete(&state::key(name, DEFINITION), Cause::Command)
}

pub(super) fn check_times(times: &[Timestamp]) -> Result<(), StoreRejection> {
    if times.len() <= UPCOMING && times.is_sorted_by(|earlier, later| earlier < later) {
        Ok(())
    } else {
        Err(StoreRejection::Malformed)
    }
}
