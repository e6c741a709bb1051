//! The task that moves the next times of schedules back after the clocks were set back. It acts only on the leader.

use std::time::Duration;

use coracle_recipes::schedule::{self, Operation, Schedule, UPCOMING};
use futures::future::join_all;
use tokio::time::timeout;

use super::firing::{BATCH, propose};
use super::timetable::Timetable;
use crate::App;

/// The pause on a follower, and after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between checks. A request can compute its times before a correction, and store them after the first check.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Runs until it is dropped.
pub(super) async fn run(app: &App) {
    let mut calendar = app.node.calendar();
    while calendar.wait_for(coracle_store::Calendar::is_corrected).await.is_ok() {
        let is_done = app.leader() == Some(app.id()) && rewind_all(app).await;
        let _ = timeout(if is_done { CHECK_INTERVAL } else { RETRY_INTERVAL }, calendar.changed()).await;
    }
}

/// Returns whether all proposals were applied.
async fn rewind_all(app: &App) -> bool {
    let mut after: Option<String> = None;
    loop {
        let mut names = app.node.read(|store| schedule::names(store.view(), "", after.as_deref(), BATCH));
        let proposals: Vec<_> =
            names.iter().filter_map(|name| Some(propose(app, plan(app, name)?))).collect();
        if !join_all(proposals).await.iter().all(|result| matches!(result, Ok(true))) {
            return false;
        }
        after = names.pop();
        if after.is_none() {
            return true;
        }
        tokio::task::yield_now().await;
    }
}

/// Returns the operation that rewinds a schedule, if it needs one.
fn plan(app: &App, name: &str) -> Option<Operation> {
    let Schedule { definition, defined, state } =
        app.node.read(|store| schedule::read(store.view(), name))?;
    let timetable = Timetable::new(&definition.timing).ok()?;
    let mut times = timetable.unfired_after(app.node.calendar_time(), &state).take(UPCOMING).peekable();
    state.would_omit(*times.peek()?).then(|| Operation::Rewind {
        name: name.into(),
        defined,
        times: times.collect(),
    })
}
