//! The rules for schedules.

use coracle_api::Instant;
use coracle_recipes::schedule::{self, RunState, State};
use coracle_store::{Millis, Timestamp, View};

use super::{Assessment, Kind, Rules, Subject, before, quantity};

/// The leader normally fires a schedule within milliseconds.
const LATE_AFTER: Millis = Millis(60_000);

pub(super) fn assess(rules: &Rules, view: View<'_>, name: &str) -> Assessment {
    let state = schedule::read_state(view, name).filter(|state| !state.paused);
    let subject = Subject::new(schedule::NAME, name);
    let now = view.calendar().time_at(rules.now);
    let problem = state.and_then(|state| problem(now, subject, &state)).map(|(kind, since, text)| {
        let mut item = subject.problem(kind, None, &text);
        item.since = since.map(|since| Instant::from_unix_ms(since.0));
        item
    });
    Assessment { problems: problem.into_iter().collect(), is_notable: false }
}

/// Returns the kind of the problem, since when it exists, and its text. All times are calendar times.
fn problem(now: Timestamp, subject: Subject<'_>, state: &State) -> Option<(Kind, Option<Timestamp>, String)> {
    if let Some(reason) = &state.blocked {
        let text = format!("cannot fire, because {reason}. It keeps trying, so remove that cause.");
        return Some((Kind::ScheduleBlocked, state.upcoming.first().copied(), text));
    }

    if let Some(due) = state.acts_at.filter(|due| *due <= before(now, LATE_AFTER)) {
        let text = "is late in firing. Check that the cluster has a leader, and read the leader's log.";
        return Some((Kind::ScheduleBlocked, Some(due), text.to_owned()));
    }

    if let Some(end) = state.fired_until(now).filter(|end| end.since(now) > LATE_AFTER) {
        let text = format!(
            "fired its times up to {} before the clocks were set back, and does not repeat them. If the clocks are \
             correct and the job must run sooner, start it with {}, or delete the schedule and create it again.",
            Instant::from_unix_ms(end.0),
            subject.command("trigger")
        );
        return Some((Kind::ScheduleBlocked, None, text));
    }

    let run = state.bad_run()?;
    let times = quantity(run.count, "time");
    let show = subject.command("show");
    let (kind, text) = match run.state {
        RunState::Failed if run.reason.is_some() => {
            (Kind::RunFailed, format!("has failed its latest run. See the cause with {show}."))
        }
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
    Some((kind, Some(run.time), text))
}
