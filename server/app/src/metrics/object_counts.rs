//! Computes totals over all locks, queues, subscriptions, service instances, schedules and rate limits, for metrics.
//!
//! The state does not maintain these totals, so they are counted incrementally: [`OBJECTS_PER_BATCH`] objects per
//! acquisition of the state lock, and at most [`OBJECTS_PER_SCRAPE`] objects of a resource type per scrape. The next
//! scrape continues an unfinished count. Every scrape gets the last finished count and its age.

mod instances;
mod schedules;
mod subscriptions;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

pub use coracle_recipes::queue::Backlog;
use coracle_recipes::queue::{self, DEAD_LETTER_SUFFIX, Throttle};
use coracle_recipes::{lock, losses, rate};
use coracle_store::{Timestamp, View};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::App;
pub use instances::InstanceTotals;
pub use schedules::ScheduleTotals;
pub use subscriptions::{NamedSubscription, SubscriptionTotals};

const OBJECTS_PER_BATCH: usize = 100;
const OBJECTS_PER_SCRAPE: usize = 10_000;

type ListObjectsFn = fn(View<'_>, &str, Option<&str>, usize) -> Vec<String>;

/// The unfinished and the last finished count for each resource type.
#[derive(Default)]
pub struct ObjectCounts {
    locks: Mutex<CountProgress<LockTotals>>,
    queues: Mutex<CountProgress<QueueTotals>>,
    schedules: Mutex<CountProgress<ScheduleTotals>>,
    rates: Mutex<CountProgress<u64>>,
    subscriptions: Mutex<CountProgress<SubscriptionTotals>>,
    instances: Mutex<CountProgress<InstanceTotals, instances::Position>>,
}

/// A finished count.
#[derive(Clone)]
pub struct FinishedCount<T> {
    pub sum: T,
    pub began: Instant,
}

#[derive(Clone, Default)]
pub struct LockTotals {
    pub all: u64,
    pub waiters: u64,
}

#[derive(Clone, Default)]
pub struct QueueTotals {
    pub all: u64,
    /// Message counts in the order of [`Backlog::states`], excluding dead letters.
    pub messages: [u64; 5],
    /// Messages in queues whose names end with `.dead`.
    pub dead: u64,
    /// The age of the oldest message, excluding dead letters.
    pub oldest: Duration,
    /// Like `oldest`, but only over queues that have ready messages.
    pub oldest_of_backlog: Duration,
    /// The sum of [`Backlog::dropped`], and [`losses::dropped_by_evicted_queues`].
    pub dropped: u64,
    /// Queues whose ready messages wait because of `max_in_flight`, and because of `rate`.
    pub at_max_in_flight: u64,
    pub at_rate: u64,
    /// Non-empty queues that are not reported by name, because of the limit on named queues.
    pub unnamed: u64,
    named: BTreeMap<QueueRank, Backlog>,
}

/// The order in which queues are reported by name. Dead letters are naturally old, so their queues rank last and cannot
/// displace a stuck queue. Empty queues follow, the busiest first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueueRank {
    has_messages: bool,
    is_alive: bool,
    age: Duration,
    sent: u64,
    name: Reverse<String>,
}

impl ObjectCounts {
    /// Totals over all locks. `None` until the first count has finished.
    pub async fn locks(&self, app: &App) -> Option<FinishedCount<LockTotals>> {
        let add = |sum: &mut LockTotals, view: View<'_>, name: &str| {
            sum.all += 1;
            sum.waiters += lock::waiting(view, name);
        };
        self.locks.lock().await.advance(app, lock::names, add).await
    }

    /// The number of rate limits in use. `None` until the first count has finished.
    pub async fn rates(&self, app: &App) -> Option<FinishedCount<u64>> {
        self.rates.lock().await.advance(app, rate::names, |count, _, _| *count += 1).await
    }

    /// Totals over all queues, with ages as of the log time `now`. `None` until the first count has finished.
    pub async fn queues(&self, app: &App, now: Timestamp) -> Option<FinishedCount<QueueTotals>> {
        let add = |sum: &mut QueueTotals, view: View<'_>, name: &str| {
            if let Some(backlog) = queue::backlog(view, name) {
                sum.add(name, backlog, now, app.config.metrics_queues);
            }
        };
        let mut count = self.queues.lock().await.advance(app, queue::list, add).await?;

        count.sum.dropped += app.node.read(|store| losses::dropped_by_evicted_queues(store.view()));
        Some(count)
    }
}

impl QueueTotals {
    /// The queues that are reported by name, each with the age of its oldest message.
    pub fn named(&self) -> impl Iterator<Item = (&str, Duration, &Backlog)> {
        self.named.iter().rev().map(|(urgency, backlog)| (urgency.name.0.as_str(), urgency.age, backlog))
    }

    fn add(&mut self, name: &str, backlog: Backlog, now: Timestamp, named_max: usize) {
        self.all += 1;
        self.dropped += backlog.dropped;
        self.at_max_in_flight += u64::from(backlog.throttle == Some(Throttle::MaxInFlight));
        self.at_rate += u64::from(matches!(backlog.throttle, Some(Throttle::Rate(_))));

        let age = Duration::from_millis(backlog.oldest.map_or(0, |sent| now.0.saturating_sub(sent.0)));
        let is_alive = !name.ends_with(DEAD_LETTER_SUFFIX);
        for (sum, (_, count)) in self.messages.iter_mut().zip(backlog.states()) {
            *if is_alive { sum } else { &mut self.dead } += count;
        }
        if is_alive {
            self.oldest = self.oldest.max(age);
        }
        if is_alive && backlog.ready > 0 {
            self.oldest_of_backlog = self.oldest_of_backlog.max(age);
        }

        let rank = QueueRank {
            has_messages: backlog.oldest.is_some(),
            is_alive,
            age,
            sent: backlog.totals.map_or(0, |totals| totals.sent),
            name: Reverse(name.to_owned()),
        };
        self.named.insert(rank, backlog);
        if self.named.len() > named_max
            && let Some((last, _)) = self.named.pop_first()
        {
            self.unnamed += u64::from(last.has_messages);
        }
    }
}

#[derive(Default)]
struct CountProgress<T, Position = String> {
    /// The unfinished count, and the last object that it includes.
    in_progress: Option<(FinishedCount<T>, Option<Position>)>,
    finished: Option<FinishedCount<T>>,
}

impl<T: Clone + Default> CountProgress<T> {
    /// Continues the count and returns the last finished one. If the future is dropped, its progress is kept.
    async fn advance(
        &mut self,
        app: &App,
        names: ListObjectsFn,
        add: impl Fn(&mut T, View<'_>, &str),
    ) -> Option<FinishedCount<T>> {
        for _ in 0..OBJECTS_PER_SCRAPE / OBJECTS_PER_BATCH {
            let anew = || (FinishedCount { sum: T::default(), began: Instant::now() }, None);
            let (count, after) = self.in_progress.get_or_insert_with(anew);
            let more = app.node.read(|store| {
                let mut names = names(store.view(), "", after.as_deref(), OBJECTS_PER_BATCH + 1).into_iter();
                for name in names.by_ref().take(OBJECTS_PER_BATCH) {
                    add(&mut count.sum, store.view(), &name);
                    *after = Some(name);
                }
                names.len() > 0
            });

            if !more {
                self.finished = self.in_progress.take().map(|(count, _)| count);
                break;
            }
            tokio::task::yield_now().await;
        }
        self.finished.clone()
    }
}
