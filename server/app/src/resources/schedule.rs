//! Schedules. This layer computes their times, and the state machine only records and follows them.

mod cron;
mod firing;
mod plan;
mod rewind;
mod timetable;

use coracle_api::{ErrorCode, Instant, Span};
use coracle_recipes::schedule::{self, Definition, Operation, Outcome, Run, Schedule};
use coracle_store::{Action, Millis, Timestamp};

use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};
pub use cron::zone_name;
pub use firing::fire_due_schedules;
use timetable::Timetable;

/// Reads and lists schedules.
pub static SCHEDULES: ObjectReader<Schedule> = ObjectReader {
    recipe: schedule::NAME,
    names: schedule::names,
    read: |view, name, _| schedule::read(view, name),
    scans_all_keys: false,
};

/// The result of [`put`].
pub struct ScheduleSaved {
    pub schedule: Schedule,
    pub is_new: bool,
}

/// Creates or replaces a schedule. It keeps its runs and whether it is paused, and its next times if its timing is the same.
///
/// # Errors
/// The timing is invalid or never due, or the target cannot take scheduled messages.
pub async fn put(
    app: &App,
    caller: Caller,
    name: &str,
    definition: Definition,
) -> Result<AppReply<ScheduleSaved>, ApiError> {
    let timetable = timetable(&definition)?;

    let times = timetable.first_times(current_time(app, &caller).await?, definition.grace);
    // The gaps among the next times vary, and a request that was accepted once must stay repeatable.
    let is_checked = |stored: Schedule| {
        (&stored.definition.timing, stored.definition.jitter) == (&definition.timing, definition.jitter)
    };
    if !read(app, name).is_ok_and(is_checked) {
        check_jitter(definition.jitter, &times)?;
    }

    let done = app.run_recipe(caller, Operation::Put { name: name.into(), definition, times }).await?;
    let is_new = done.outcome == Outcome::Put { is_new: true };
    Ok(read_after(app, done, name).await?.map(|schedule| ScheduleSaved { schedule, is_new }))
}

/// Checks the timing and jitter of a new schedule as [`put`] does, by this machine's clock.
///
/// # Errors
/// The timing is invalid or never due, or the jitter is too long.
pub fn check_timing(definition: &Definition) -> Result<(), ApiError> {
    let times = timetable(definition)?.first_times(coracle_raft::runtime::wall_clock(), definition.grace);
    if times.is_empty() {
        return Err(crate::error::schedule::rejection_error(&schedule::Rejection::NeverDue));
    }
    check_jitter(definition.jitter, &times)
}

/// Pauses a schedule. Its times until it is resumed are neither fired nor counted as missed.
///
/// # Errors
/// There is no such schedule.
pub async fn pause(app: &App, caller: Caller, name: &str) -> Result<AppReply<Schedule>, ApiError> {
    read_after(app, app.run_recipe(caller, Operation::Pause(name.into())).await?, name).await
}

/// Resumes a schedule with its first time from now on.
///
/// # Errors
/// There is no such schedule.
pub async fn resume(app: &App, caller: Caller, name: &str) -> Result<AppReply<Schedule>, ApiError> {
    let now = current_time(app, &caller).await?;
    let Schedule { definition, .. } = read(app, name)?;
    let times = timetable(&definition)?.first_times(now, definition.grace);
    let done = app
        .run_recipe(caller, Operation::Resume { name: name.into(), timing: definition.timing, times })
        .await?;
    read_after(app, done, name).await
}

/// Sends a schedule's message now, even if it is paused.
///
/// # Errors
/// There is no such schedule, or its target rejects the message.
pub async fn trigger(app: &App, caller: Caller, name: &str) -> Result<AppReply<Run>, ApiError> {
    let time = time_text(current_time(app, &caller).await?);
    // The caller may have no permission to see the target's counts.
    let without_counts = |error: ApiError| match error.code {
        ErrorCode::QueueFull | ErrorCode::TopicFull => {
            ApiError::new(error.code, "the schedule's target is full")
        }
        _ => error,
    };
    app.run_recipe(caller, Operation::Trigger { name: name.into(), time })
        .await
        .map_err(without_counts)?
        .and_then(|outcome| match outcome {
            Outcome::Triggered(run) => Ok(run),
            other => Err(ApiError::unexpected_outcome(&other)),
        })
}

/// Deletes a schedule. The messages that it has sent stay in their queue.
///
/// # Errors
/// There is no such schedule.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    Ok(app.run_recipe(caller, Operation::Delete(name.into())).await?.map(|_| 1))
}

/// Deletes all schedules whose names start with `prefix`, and returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete_prefix(app: &App, caller: &Caller, prefix: &str) -> Result<AppReply<u64>, ApiError> {
    app.delete_prefix(caller, prefix, Operation::DeleteByPrefix, |outcome| match outcome {
        Outcome::DeletedByPrefix(deleted) => Some(deleted),
        _ => None,
    })
    .await
}

/// Returns the ID of a run, as its message has it in the header `schedule-run`.
#[must_use]
pub fn run_id(name: &str, run: &Run) -> String {
    schedule::run_id(name, &time_text(run.time), run.trigger)
}

/// The `schedule_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::ScheduleNotFound, format!("no such schedule schedule={name}"))
        .with("schedule", name)
}

/// Times fire in order, so a jitter that reaches past the next time would make that one late.
fn check_jitter(jitter: Millis, times: &[Timestamp]) -> Result<(), ApiError> {
    match times.windows(2).map(|pair| pair[1].since(pair[0])).min().filter(|gap| jitter > *gap) {
        Some(Millis(gap)) => {
            let detail = format!(
                "jitter: must not exceed the time between two runs max={}",
                Span::from_millis_saturating(gap)
            );
            Err(ApiError::invalid_argument("body", detail))
        }
        None => Ok(()),
    }
}

fn time_text(time: Timestamp) -> Box<str> {
    Instant::from_unix_ms(time.0).to_string().into()
}

fn timetable(definition: &Definition) -> Result<Timetable, ApiError> {
    Timetable::new(&definition.timing).map_err(|detail| ApiError::invalid_argument("body", detail))
}

/// Returns the cluster's calendar time, and brings this node's state up to date. That takes a log entry, because a follower
/// that has restarted in an idle cluster knows only the time of the last one.
async fn current_time(app: &App, caller: &Caller) -> Result<Timestamp, ApiError> {
    AppReply::of(app.propose(caller.unconditional(), Action::Noop).await?)?;
    app.read_barrier(caller.deadline).await?;
    Ok(app.node.calendar_time())
}

fn read(app: &App, name: &str) -> Result<Schedule, ApiError> {
    app.node.read(|store| schedule::read(store.view(), name)).ok_or_else(|| not_found(name))
}

/// Reads the schedule that a write has changed. It may have been deleted since.
async fn read_after(app: &App, done: AppReply<Outcome>, name: &str) -> Result<AppReply<Schedule>, ApiError> {
    app.catch_up(done.revision).await.map_err(ApiError::with_unknown_effect)?;
    done.and_then(|_| read(app, name).map_err(ApiError::with_unknown_effect))
}
