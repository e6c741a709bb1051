//! Counts the instances of all services by status, for metrics.

use coracle_recipes::service::{self, Status};
use coracle_store::View;
use tokio::time::Instant;

use super::{FinishedCount, OBJECTS_PER_BATCH, OBJECTS_PER_SCRAPE, ObjectCounts};
use crate::App;

#[derive(Clone, Default)]
pub struct InstanceTotals {
    /// In the order of [`Status::WORDS`].
    counts: [u64; Status::WORDS.len()],
}

/// How far a count has come.
#[derive(Default)]
pub(super) struct Position {
    service: String,
    /// The last counted instance, or `None` once the whole service is counted.
    instance: Option<String>,
}

impl InstanceTotals {
    /// The name of every status, with the number of instances that have it.
    pub fn by_status(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Status::WORDS.into_iter().map(|(word, _)| word).zip(self.counts)
    }

    fn add(&mut self, status: Status) {
        for (count, (_, counted)) in self.counts.iter_mut().zip(Status::WORDS) {
            *count += u64::from(counted == status);
        }
    }

    /// Counts the next batch of instances. Returns whether the count is finished.
    fn add_batch(&mut self, view: View<'_>, position: &mut Option<Position>) -> bool {
        let mut budget = OBJECTS_PER_BATCH;
        while budget > 0 {
            let at = if let Some(at @ Position { instance: Some(_), .. }) = position {
                at
            } else {
                let after = position.as_ref().map(|at| at.service.as_str());
                let Some(service) = service::names(view, "", after, 1).pop() else { return true };
                position.insert(Position { service, instance: None })
            };

            let mut counted = 0;
            let mut last = None;
            for row in service::instances(view, &at.service, at.instance.as_deref()).take(budget) {
                let (id, instance) = row.read();
                self.add(instance.status());
                counted += 1;
                last = Some(id);
            }

            at.instance = last.filter(|_| counted == budget);
            // A service that has only settings costs a lookup too.
            budget -= counted.max(1);
        }
        false
    }
}

impl ObjectCounts {
    /// Totals over all service instances. `None` until the first count has finished.
    pub async fn instances(&self, app: &App) -> Option<FinishedCount<InstanceTotals>> {
        let mut progress = self.instances.lock().await;
        for _ in 0..OBJECTS_PER_SCRAPE / OBJECTS_PER_BATCH {
            let start = || (FinishedCount { sum: InstanceTotals::default(), began: Instant::now() }, None);
            let (count, position) = progress.in_progress.get_or_insert_with(start);
            if app.node.read(|store| count.sum.add_batch(store.view(), position)) {
                progress.finished = progress.in_progress.take().map(|(count, _)| count);
                break;
            }
            tokio::task::yield_now().await;
        }
        progress.finished.clone()
    }
}
