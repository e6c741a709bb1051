//! Follows the target of a schedule, so that `schedule run` receives from the queue that the schedule has now.

use std::time::Duration;

use coracle_client::api::{self, ErrorCode};
use coracle_client::{Schedule, WatchUpdate, Watcher};
use futures::{Stream, StreamExt};

use crate::support::connection::retry_while_unavailable;
use crate::support::exit::{CONDITION_FAILED, Failure};

/// The pause before a watch that has ended is opened again.
const REOPEN_DELAY: Duration = Duration::from_secs(2);

/// Returns the schedule's queue. Fails if the schedule publishes to a topic.
pub fn queue_of(name: &str, config: api::ScheduleConfig) -> Result<String, Failure> {
    config.queue.ok_or_else(|| {
        let topic = config.topic.unwrap_or_default();
        Failure::Coded(
            CONDITION_FAILED,
            format!(
                "the schedule publishes to a topic, but `schedule run` needs a queue; give it one with `schedule set`, or use `topic sub` schedule={name} topic={topic}"
            ),
        )
    })
}

/// Yields the schedule's new queue whenever it changes, starting from `queue`. Waits out any outage.
pub fn moves(schedule: Schedule, queue: String) -> impl Stream<Item = Result<String, Failure>> {
    let changes = schedule.watch().start_with_snapshot();
    futures::stream::unfold(Target { schedule, changes, queue, is_missing: false }, |mut target| async move {
        Some((target.next_queue().await, target))
    })
}

struct Target {
    schedule: Schedule,
    changes: Watcher<api::Schedule>,
    queue: String,
    is_missing: bool,
}

impl Target {
    async fn next_queue(&mut self) -> Result<String, Failure> {
        loop {
            self.changed().await;

            let schedule = &self.schedule;
            let name = self.schedule.name();
            let shown = match retry_while_unavailable(|| schedule.show()).await {
                Err(error) if error.error_code() == Some(ErrorCode::ScheduleNotFound) => {
                    if !std::mem::replace(&mut self.is_missing, true) {
                        report!(
                            "coracle: warning: the schedule does not exist; waiting for `schedule set` schedule={name}"
                        );
                    }
                    continue;
                }
                shown => shown?,
            };
            if std::mem::take(&mut self.is_missing) {
                report!("coracle: the schedule exists again schedule={name}");
            }

            let queue = queue_of(name, shown.config)?;
            if queue != self.queue {
                let previous = std::mem::replace(&mut self.queue, queue.clone());
                report!(
                    "coracle: moving to the schedule's new queue schedule={name} queue={queue} previous={previous}"
                );
                return Ok(queue);
            }
        }
    }

    /// Waits until the schedule may have changed.
    async fn changed(&mut self) {
        while let Some(Ok(update)) = self.changes.next().await {
            if matches!(update, WatchUpdate::Synced { .. } | WatchUpdate::Change { .. }) {
                return;
            }
        }
        tokio::time::sleep(REOPEN_DELAY).await;
        self.changes = self.schedule.watch().start_with_snapshot();
    }
}
