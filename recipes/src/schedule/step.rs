//! Applies the leader's steps, and sends a schedule's message.

use coracle_store::auth::Denial;
use coracle_store::{InjectedBug, Millis, Principal, Rejection as StoreRejection, Revision, Timestamp, Txn};

use super::state::{self, Schedule, State};
use super::{Action, Definition, Outcome, Overlap, Rejection, Run, RunState, Step, Target, admin, run_id};
use crate::{queue, topic};

/// A blocked schedule tries again after a quarter of the time by which it is late, within these bounds.
const RETRY_MIN: u64 = 1_000;
const RETRY_MAX: u64 = 30_000;

pub(super) fn apply(txn: &mut Txn<'_>, principal: &Principal, step: Step) -> Result<Outcome, StoreRejection> {
    let Step { name, defined, due, action } = step;
    let now = txn.view().calendar_time();
    let is_next = |it: &Schedule| {
        it.defined == defined && it.state.upcoming.first() == Some(&due) && it.state.acts_at <= Some(now)
    };
    let Some(mut schedule) = state::read(txn.view(), &name).filter(is_next) else {
        return Ok(Outcome::Stale);
    };

    let fires_at = schedule.definition.fires_at(&name, due);
    let time_left = schedule.definition.starting_deadline.map(|span| fires_at.after(span).since(now));
    let (run, following) = match action {
        Action::Fire(_, following) if time_left == Some(Millis(0)) => {
            (Run::new(due, RunState::Missed), following)
        }
        Action::Fire(_, following) if is_overlapping(txn, &name, &schedule, fires_at) => {
            (Run::new(due, RunState::Skipped), following)
        }
        Action::Fire(time, following) => {
            let id = run_id(&name, &time, None);
            let labels = Labels { id: &id, time: &time };
            (send(txn, principal, &name, &mut schedule, labels, due, time_left)?, following)
        }
        Action::Miss { count, last, following } if (due..=now).contains(&last) => {
            (Run { count, ..Run::new(last, RunState::Missed) }, following)
        }
        Action::Miss { .. } => return Ok(Outcome::Stale),
        Action::Postpone(_) if InjectedBug::BlockedTimeDropped.is_on() => {
            let following = schedule.state.upcoming[1..].to_vec();
            state::plan(txn, &name, schedule, following);
            return Ok(Outcome::Done);
        }
        Action::Postpone(reason) => {
            let retry_at = now.after(Millis((now.since(fires_at).0 / 4).clamp(RETRY_MIN, RETRY_MAX)));
            schedule.state.blocked = Some(reason);
            state::reindex(txn, &name, &mut schedule.state, Some(retry_at));
            state::write(txn, &name, &schedule.state);
            return Ok(Outcome::Done);
        }
    };

    admin::check_times(&following)?;
    record_run(txn, &mut schedule.state, run);
    state::plan(txn, &name, schedule, following);
    Ok(Outcome::Done)
}

/// Records a run whose time has now passed.
fn record_run(txn: &Txn<'_>, state: &mut State, run: Run) {
    if txn.level().corrects_clocks() {
        state.remember(&run);
    }
    state.passed = run.time;
    state.record(run);
}

/// Gives a schedule earlier next times, after the clocks were set back.
pub(super) fn rewind(
    txn: &mut Txn<'_>,
    name: &str,
    defined: Revision,
    times: Vec<Timestamp>,
) -> Result<Outcome, StoreRejection> {
    admin::check_times(&times)?;
    let first = *times.first().filter(|_| txn.level().corrects_clocks()).ok_or(StoreRejection::Malformed)?;
    let is_later = |it: &Schedule| it.defined == defined && it.state.would_omit(first);
    let Some(mut schedule) = state::read(txn.view(), name).filter(is_later) else {
        return Ok(Outcome::Stale);
    };
    schedule.state.catches_up_after = schedule.state.catches_up_after.max(Some(schedule.state.timing_starts));
    schedule.state.timing_starts = Timestamp(first.0.saturating_sub(1));
    state::plan(txn, name, schedule, times);
    Ok(Outcome::Done)
}

/// Sends the message outside of the due times. It is never skipped, but it waits for an active run unless they may overlap.
pub(super) fn trigger(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &str,
    time: &str,
) -> Result<Outcome, StoreRejection> {
    let mut schedule = state::read(txn.view(), name).ok_or(Rejection::NotFound)?;
    let id = run_id(name, time, Some(txn.revision()));
    let now = txn.view().calendar_time();
    let time_left = schedule.definition.starting_deadline;
    let run = send(txn, principal, name, &mut schedule, Labels { id: &id, time }, now, time_left)?;
    let run = Run { trigger: Some(txn.revision()), ..run };
    schedule.state.record(run.clone());
    state::write(txn, name, &schedule.state);
    Ok(Outcome::Triggered(run))
}

/// Returns whether a time is skipped. If the previous message was itself sent after `fires_at`, the schedule is catching
/// up and the job is not to blame, so the time queues behind it.
fn is_overlapping(txn: &mut Txn<'_>, name: &str, schedule: &Schedule, fires_at: Timestamp) -> bool {
    let Target::Queue(queue) = &schedule.definition.target else { return false };
    schedule.definition.overlap == Overlap::Skip
        && !(fires_at..=txn.view().calendar_time()).contains(&schedule.state.last_sent)
        && queue::has_scheduled_message(txn, queue, name)
}

/// The text that identifies a run in its message's headers.
#[derive(Clone, Copy)]
struct Labels<'l> {
    id: &'l str,
    time: &'l str,
}

/// Sends or publishes the message, and returns the run. The caller records it and writes the state.
fn send(
    txn: &mut Txn<'_>,
    principal: &Principal,
    name: &str,
    schedule: &mut Schedule,
    labels: Labels<'_>,
    time: Timestamp,
    start_within: Option<Millis>,
) -> Result<Run, StoreRejection> {
    if let Some(permission) = schedule.missing_permission(txn.view()) {
        return Err(Denial::MissingPermission(permission).into());
    }

    let Schedule { definition, state, .. } = schedule;
    let headers = [("schedule", name), ("schedule-run", labels.id), ("schedule-time", labels.time)];

    let run = match &definition.target {
        Target::Queue(target) => {
            let headers =
                headers.map(|(name, value)| queue::Header { name: name.into(), value: value.into() });
            let is_serial = definition.overlap != Overlap::Allow;
            let message = queue::ScheduledMessage {
                sender: queue::SendingSchedule { name, max_attempts: definition.max_attempts },
                priority: definition.priority,
                start_within,
                is_serial,
                value: definition.value.clone(),
                content_type: definition.content_type.clone(),
                headers: headers.into(),
            };
            let id = queue::send_scheduled(txn, target, message)?;
            // The send can end earlier runs, by evicting their messages.
            *state = state::read_state(txn.view(), name).unwrap_or_default();
            Run { message: Some(id), ..Run::new(time, RunState::Active) }
        }
        Target::Topic(target) => {
            let message = topic_message(definition, headers);
            let publish =
                topic::Publish { topic: target.clone(), messages: vec![message], expect_last_seq: None };
            topic::apply(txn, principal, topic::Operation::Publish(publish))?;
            Run::new(time, RunState::Published)
        }
    };

    state.last_sent = txn.view().calendar_time();
    Ok(run)
}

fn topic_message(definition: &Definition, headers: [(&str, &str); 3]) -> topic::NewTopicMessage {
    topic::NewTopicMessage {
        key: None,
        ttl: None,
        headers: headers.map(|(name, value)| (name.into(), value.into())).into(),
        content_type: definition.content_type.clone(),
        body: definition.value.clone(),
        dead: None,
        trace: None,
    }
}
