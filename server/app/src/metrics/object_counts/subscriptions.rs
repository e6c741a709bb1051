//! Computes totals over all subscriptions, for metrics: their lag, throughput and lost messages.
//!
//! Lag may have to be counted message by message, so a scrape has a budget of work instead of a number of objects.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_recipes::topic::{self, Lag, LagCounter, PendingLag, Subscription, SubscriptionName};
use coracle_store::{Timestamp, View};
use tokio::time::Instant;

use super::{FinishedCount, OBJECTS_PER_BATCH, ObjectCounts};
use crate::App;

/// Work per scrape, in rows. The topic that exceeds it is completed.
const BUDGET: usize = 200_000;
/// What a topic or a subscription costs.
const OBJECT_COST: usize = 20;
/// What the search for losses in the topics of a pattern costs.
const SEARCH_COST: usize = 1_024;

#[derive(Clone, Default)]
pub struct SubscriptionTotals {
    pub all: u64,
    /// Messages that wait for their first or a repeated delivery.
    pub lag: u64,
    /// Age of the oldest message that waits for its first delivery.
    pub oldest: Duration,
    /// Messages that were given up after `max_deliveries`.
    pub dead: u64,
    /// Times that retention removed unconsumed messages, whether or not a consumer has been notified yet.
    pub gaps: u64,
    /// Subscriptions with a gap that has not been reported to a consumer.
    pub behind_retention: u64,
    named: BTreeSet<NamedSubscription>,
    /// The busiest topics, each after its number of published messages.
    topics: BTreeSet<(u64, Box<str>)>,
}

/// A subscription that is reported by name. Those with the oldest messages are chosen, and then the busiest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedSubscription {
    has_lag: bool,
    /// Age of the oldest waiting message.
    pub age: Duration,
    pub delivered: u64,
    pub topic: Box<str>,
    pub name: Box<str>,
    pub lag: u64,
    pub acked: u64,
    pub dead: u64,
}

impl SubscriptionTotals {
    pub fn named(&self) -> impl Iterator<Item = &NamedSubscription> {
        self.named.iter().rev()
    }

    /// The busiest topics, each with its number of published messages.
    pub fn topics(&self) -> impl Iterator<Item = (&str, u64)> {
        self.topics.iter().rev().map(|(published, name)| (&**name, *published))
    }

    fn add(
        &mut self,
        (name, subscription, lag): (SubscriptionName, Subscription, Lag),
        now: Timestamp,
        named_max: usize,
    ) {
        let age = Duration::from_millis(lag.oldest.map_or(0, |published| now.0.saturating_sub(published.0)));
        let messages = lag.messages as u64 + subscription.returned;
        self.all += 1;
        self.lag += messages;
        self.oldest = self.oldest.max(age);
        self.dead += subscription.dead;
        self.gaps += subscription.gaps;

        self.named.insert(NamedSubscription {
            has_lag: messages > 0,
            age,
            delivered: subscription.delivered,
            topic: name.subject,
            name: name.name,
            lag: messages,
            acked: subscription.acked,
            dead: subscription.dead,
        });
        if self.named.len() > named_max {
            self.named.pop_first();
        }
    }

    fn add_topic(&mut self, name: &str, published: u64, named_max: usize) {
        self.topics.insert((published, name.into()));
        if self.topics.len() > named_max {
            self.topics.pop_first();
        }
    }
}

impl ObjectCounts {
    /// Totals over all subscriptions, with ages as of the log time `now`. `None` until the first count has finished.
    pub async fn subscriptions(
        &self,
        app: &App,
        now: Timestamp,
    ) -> Option<FinishedCount<SubscriptionTotals>> {
        let mut rounds = self.subscriptions.lock().await;
        let mut spent = 0;
        while spent < BUDGET {
            let start =
                || (FinishedCount { sum: SubscriptionTotals::default(), began: Instant::now() }, None);
            let (count, after) = rounds.in_progress.get_or_insert_with(start);
            let next = app.node.read(|store| topic::names(store.view(), "", after.as_deref(), 1).pop());
            let Some(subject) = next else {
                rounds.finished = rounds.in_progress.take().map(|(count, _)| count);
                break;
            };

            // Nothing is added before the last await, so a scrape that is dropped counts nothing twice.
            let (lags, behind_retention) = count_subject(app, &subject, &mut spent).await;
            for counted in lags.finish() {
                count.sum.add(counted, now, app.config.metrics_queues);
            }
            if let Some(published) = app.node.read(|store| topic::published(store.view(), &subject)) {
                count.sum.add_topic(&subject, published, app.config.metrics_queues);
            }
            count.sum.behind_retention += behind_retention;
            count.sum.gaps += behind_retention;
            *after = Some(subject);
        }
        rounds.finished.clone()
    }
}

/// The lags of the subscriptions of a topic or pattern, and how many of them have an unreported gap.
async fn count_subject(app: &App, subject: &str, spent: &mut usize) -> (LagCounter, u64) {
    let (cost, batch) =
        if topic::is_pattern(subject) { (SEARCH_COST, 1) } else { (OBJECT_COST, OBJECTS_PER_BATCH) };
    let mut all = Vec::<PendingLag>::new();
    let mut behind_retention = 0;

    loop {
        let mut read = |view: View<'_>, name: String| {
            let name = SubscriptionName { subject: subject.into(), name: name.into() };
            let it = PendingLag::read(view, name)?;
            behind_retention += u64::from(it.subscription.has_unreported_gap(view, &it.name));
            Some(it)
        };
        let page: Vec<_> = app.node.read(|store| {
            let after = all.last().map(|it| &*it.name.name);
            let names = topic::subscriptions(store.view(), subject, after, batch);
            names.into_iter().filter_map(|name| read(store.view(), name)).collect()
        });

        *spent += OBJECT_COST + cost * page.len();
        let is_last = page.len() < batch;
        all.extend(page);
        tokio::task::consume_budget().await;
        if is_last {
            break;
        }
    }

    let mut lags = LagCounter::of(subject, app.revision(), all);
    while lags.count(app.node.read(|store| lags.scan(store.view(), false))) {
        tokio::task::yield_now().await;
    }
    *spent += lags.work();
    (lags, behind_retention)
}
