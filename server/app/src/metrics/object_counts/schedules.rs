//! Computes totals over all schedules.

use std::time::Duration;

use coracle_recipes::schedule::{self, Schedule, Totals};
use coracle_store::{Timestamp, View};

use super::{FinishedCount, ObjectCounts};
use crate::App;

#[derive(Clone, Default)]
pub struct ScheduleTotals {
    active: u64,
    blocked: u64,
    paused: u64,
    finished: u64,
    /// In the order of [`Totals::by_name`].
    runs: [u64; 6],
    /// The longest time for which a schedule should have fired.
    pub late: Duration,
}

impl ScheduleTotals {
    pub fn by_state(&self) -> impl Iterator<Item = (&'static str, u64)> {
        [
            ("active", self.active),
            ("blocked", self.blocked),
            ("paused", self.paused),
            ("finished", self.finished),
        ]
        .into_iter()
    }

    /// The sum of each of the schedules' totals.
    pub fn runs(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Totals::default().by_name().map(|(name, _)| name).into_iter().zip(self.runs)
    }

    fn add(&mut self, name: &str, Schedule { definition, state, .. }: &Schedule, now: Timestamp) {
        *match state.upcoming.first() {
            _ if state.paused => &mut self.paused,
            None => &mut self.finished,
            Some(_) if state.blocked.is_some() => &mut self.blocked,
            Some(_) => &mut self.active,
        } += 1;
        for (sum, (_, count)) in self.runs.iter_mut().zip(state.totals.by_name()) {
            *sum += count;
        }
        if let Some(due) = state.upcoming.first() {
            self.late = self.late.max(Duration::from_millis(now.since(definition.fires_at(name, *due)).0));
        }
    }
}

impl ObjectCounts {
    /// Totals over all schedules, as of the log time `now`. `None` until the first count has finished.
    pub async fn schedules(&self, app: &App, now: Timestamp) -> Option<FinishedCount<ScheduleTotals>> {
        let add = |sum: &mut ScheduleTotals, view: View<'_>, name: &str| {
            if let Some(schedule) = schedule::read(view, name) {
                sum.add(name, &schedule, view.calendar().time_at(now));
            }
        };
        self.schedules.lock().await.advance(app, schedule::names, add).await
    }
}
