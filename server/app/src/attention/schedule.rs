//! The rules for schedules.

use coracle_api::AttentionItem;
use coracle_recipes::schedule::{self, RunState, State};
use coracle_store::{Millis, View};

use super::{Assessment, Kind, Rules, Subject, before, quantity};

/// The leader normally fires a schedule within milliseconds.
const LATE_AFTER: Millis = Millis(60_000);

pub(super) fn assess(rules: &Rules, view: View<'_>, name: &str) -> Assessment {
    let state = schedule::read_state(view, name).filter(|state| !state.paused);
    let problem = state.and_then(|state| problem(rules, Subject::new(schedule::NAME, name), &state));
    Assessment { problems: problem.into_iter().collect(), is_notable: false }
}

fn problem(rules: &Rules, subject: Subject<'_>, state: &State) -> Option<AttentionItem> {
    if let Some(reason) = &state.blocked {
        let text = format!("cannot fire, because {reason}. It keeps trying, so remove that cause.");
        return Some(subject.problem(Kind::ScheduleBlocked, state.upcoming.first().copied(), &text));
    }
    if let Some(due) = state.acts_at.filter(|due| *due <= before(rules.now, LATE_AFTER)) {
        let text = "is late in firing. Check that the cluster has a leader, and read the leader's log.";
        return Some(subject.problem(Kind::ScheduleBlocked, Some(due), text));
    }
    let run = state.bad_run()?;
    let (times, show) = (quantity(run.count, "time"), subject.command("show"));
    let (kind, text) = match run.state {
        RunState::Failed => (
            Kind::RunFailed,
            format!(
                "has failed its latest run. Look for the cause in the dead letters of the queue that {show} names."
            ),
        ),
        RunState::Missed => (
            Kind::RunFailed,
            format!(
                "has missed {times}. If the job must still run, start it with {}.",
                subject.command("trigger")
            ),
        ),
        _ => (
            Kind::ScheduleBlocked,
            format!(
                "has skipped {times}, because an earlier run has not ended. Check that a worker is running."
            ),
        ),
    };
    Some(subject.problem(kind, Some(run.time), &text))
}
