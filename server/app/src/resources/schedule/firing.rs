//! The task that fires due schedules. It runs on every node, and acts only on the leader.
//!
//! It keeps no state. The state machine ignores a step that is out of date, so a deposed leader can do no harm, and a
//! step whose outcome is unknown is simply planned again.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_recipes::schedule::{self, Action, Operation, Outcome, Schedule, Step};
use coracle_store::{Principal, Timestamp};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{plan, rewind};
use crate::{ApiError, App, Caller};

/// The number of schedules whose steps are proposed together.
pub(super) const BATCH: usize = 256;
/// The pause on a follower, and after steps that achieved nothing.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest sleep while there are schedules, because the clocks can be set forward.
const MAX_SLEEP: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub async fn fire_due_schedules(app: App) {
    futures::join!(fire(&app), rewind::run(&app));
}

async fn fire(app: &App) {
    let mut index = app.node.watch(schedule::due_selection());
    loop {
        let first = app.node.read(|store| schedule::due(store.view()).next().map(|(at, _)| at));
        let now = app.node.calendar_time();
        match first {
            None => drop(index.changed().await),
            Some(_) if app.leader() != Some(app.id()) => sleep(PAUSE).await,
            Some(at) if at > now => {
                let _ = timeout(Duration::from_millis(at.since(now).0).min(MAX_SLEEP), index.changed()).await;
            }
            Some(_) if fire_batch(app, now).await => {}
            Some(_) => sleep(PAUSE).await,
        }
    }
}

/// Takes one step for each of the first schedules that are due. Returns whether any of them was applied.
async fn fire_batch(app: &App, now: Timestamp) -> bool {
    let due: Vec<(Box<str>, Schedule)> = app.node.read(|store| {
        let names = schedule::due(store.view()).take_while(|(at, _)| *at <= now).take(BATCH);
        names.filter_map(|(_, name)| Some((name.into(), schedule::read(store.view(), name)?))).collect()
    });
    let mut steps = Vec::with_capacity(due.len());
    for (name, schedule) in due {
        let Some(&due) = schedule.state.upcoming.first() else { continue };
        let action = plan::next_action(&name, &schedule, due, now);
        let Schedule { definition, defined, state } = schedule;
        if now.since(due) > definition.grace {
            // Planning has examined the times of a downtime, which takes a while.
            tokio::task::yield_now().await;
        }
        steps.push(take_step(app, Step { name, defined, due, action }, state.blocked));
    }
    join_all(steps).await.contains(&true)
}

/// Proposes a step, and postpones its time if the target rejects the message. `blocked` is the reason of the last time.
async fn take_step(app: &App, step: Step, blocked: Option<Box<str>>) -> bool {
    let postponement = match propose(app, Operation::Step(step.clone())).await {
        Ok(is_applied) => {
            if is_applied && let Action::Miss { count, .. } = &step.action {
                tracing::warn!(schedule = &*step.name, count, "a schedule has missed due times");
            }
            return is_applied;
        }
        // Only the state machine's rejections have a revision.
        Err(error) if error.revision.is_none() => return false,
        Err(error) if error.code == ErrorCode::PermissionDenied => {
            "permission_denied: its author's roles may no longer write its target; grant that again, or set the schedule again"
                .to_owned()
        }
        // The error's detail can have counts that readers of the schedule may not see.
        Err(error) => format!("its target rejects the message with {}", error.code),
    };

    if blocked.as_deref() != Some(&*postponement) {
        tracing::warn!(
            schedule = &*step.name,
            reason = postponement,
            "a schedule cannot fire, and will try again"
        );
    }

    let step = Step { action: Action::Postpone(postponement.into()), ..step };
    propose(app, Operation::Step(step)).await.unwrap_or(false)
}

/// Returns whether the operation was applied.
pub(super) async fn propose(app: &App, operation: Operation) -> Result<bool, ApiError> {
    let caller = Caller::new(Principal::cluster(), Instant::now(), app.deadline());
    Ok(app.run_recipe(caller, operation).await?.outcome != Outcome::Stale)
}
