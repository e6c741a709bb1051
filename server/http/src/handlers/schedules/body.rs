//! Serializes schedules and their runs.

use coracle_api::{self as api, Instant, ScheduleRunState};
use coracle_app::resources::schedule::run_id;
use coracle_recipes::schedule::{Run, RunState, Schedule, Totals};

use super::config;

pub fn schedule(name: &str, Schedule { definition, state, .. }: Schedule) -> api::Schedule {
    let mut body = api::Schedule::default();
    name.clone_into(&mut body.name);
    body.config = config::to_json(definition);
    body.paused = state.paused;
    body.next = state.upcoming.iter().map(|time| Instant::from_unix_ms(time.0)).collect();
    body.runs = state.runs.iter().rev().map(|it| run(name, it)).collect();
    body.blocked = state.blocked.map(Into::into);
    let totals = &mut body.totals;
    let Totals { fired, succeeded, failed, cancelled, skipped, missed } = state.totals;
    totals.fired = fired;
    totals.succeeded = succeeded;
    totals.failed = failed;
    totals.cancelled = cancelled;
    totals.skipped = skipped;
    totals.missed = missed;
    body
}

pub fn run(name: &str, run: &Run) -> api::ScheduleRun {
    let mut body = api::ScheduleRun::default();
    body.id = run_id(name, run);
    body.time = Instant::from_unix_ms(run.time.0);
    body.count = run.count;
    body.message_id = run.message.map(|id| id.to_string());
    body.ended = run.ended.map(|time| Instant::from_unix_ms(time.0));
    body.attempts = run.attempts;
    body.started = run.started.map(|time| Instant::from_unix_ms(time.0));
    body.worker = run.worker.as_deref().map(Into::into);
    body.reason = run.reason.as_deref().map(Into::into);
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
