//! Serializes schedules and their runs.

use coracle_api::{self as api, Instant, ScheduleRunState};
use coracle_app::resources::schedule::run_id;
use coracle_recipes::schedule::{Run, RunState, Schedule, Totals};

use super::config;

pub fn schedule(name: &str, Schedule { definition, state, .. }: Schedule) -> api::Schedule {
    let mut body = api::Schedule::default();
    (body.name, body.config, body.paused) = (name.to_owned(), config::to_json(definition), state.paused);
    body.next = state.upcoming.iter().map(|time| Instant::from_unix_ms(time.0)).collect();
    body.runs = state.runs.iter().rev().map(|it| run(name, it)).collect();
    body.blocked = state.blocked.map(Into::into);
    let (totals, Totals { fired, succeeded, failed, cancelled, skipped, missed }) =
        (&mut body.totals, state.totals);
    (totals.fired, totals.succeeded, totals.failed) = (fired, succeeded, failed);
    (totals.cancelled, totals.skipped, totals.missed) = (cancelled, skipped, missed);
    body
}

pub fn run(name: &str, run: &Run) -> api::ScheduleRun {
    let mut body = api::ScheduleRun::default();
    (body.id, body.time, body.count) = (run_id(name, run), Instant::from_unix_ms(run.time.0), run.count);
    body.message_id = run.message.map(|id| id.to_string());
    body.ended = run.ended.map(|time| Instant::from_unix_ms(time.0));
    (body.attempts, body.started) = (run.attempts, run.started.map(|time| Instant::from_unix_ms(time.0)));
    (body.worker, body.reason) =
        (run.worker.as_deref().map(Into::into), run.reason.as_deref().map(Into::into));
    body.state = match run.state {
        RunState::Active => ScheduleRunState::Active,
        RunState::Succeeded => ScheduleRunState::Succeeded,
        RunState::Failed => ScheduleRunState::Failed,
        RunState::Cancelled => ScheduleRunState::Cancelled,
        RunState::Published => ScheduleRunState::Published,
        RunState::Skipped => ScheduleRunState::Skipped,
        RunState::Missed => ScheduleRunState::Missed,
    };
    body
}
