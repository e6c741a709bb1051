//! Metrics about the contents of the replicated state.
//!
//! The only client-chosen names in labels are those of queues, topics and subscriptions that the caller may read, and their
//! number is bounded.

use std::fmt;

use coracle_app::App;
use coracle_app::auth::ReadFilter;
use coracle_app::cluster::health::{self, StateSize};
use coracle_app::cluster::summary::{self, Counts};
use coracle_app::metrics::object_counts::{
    Backlog, FinishedCount, InstanceTotals, LockTotals, ObjectCounts, QueueTotals, ScheduleTotals,
    SubscriptionTotals,
};
use coracle_raft::node::{NodeMetrics, NodeStatus};
use coracle_recipes::{auth, queue, topic};

use super::samples::Samples;

pub fn state(
    page: &mut Samples<'_>,
    status: &NodeStatus,
    figures: &NodeMetrics,
    contents: &StateSize,
) -> fmt::Result {
    page.gauge("revision", "Store revision", status.revision.0)?;
    page.gauge("compact_revision", "Oldest revision that can be read", status.compact_revision.0)?;
    page.gauge("state_bytes", "Live bytes counted against the quota", status.live_bytes)?;
    let families = contents.families.iter();
    let families =
        families.map(|(family, bytes)| ([("family", coracle_recipes::resource_type_name(*family))], *bytes));
    page.gauges("state_family_bytes", "Live bytes by resource type", families)?;
    page.gauge("quota_bytes", "Storage quota", status.settings.quota_bytes)?;

    page.gauge("history_changes", "Changes retained in the history", contents.history.changes)?;
    page.gauge("history_bytes", "Size of the retained history", contents.history.bytes)?;
    page.gauge("history_memory_bytes", "Size of the history in memory", contents.history.memory_bytes)?;
    page.gauge("history_disk_bytes", "Size of the history's files", contents.history.disk_bytes)?;
    page.gauge(
        "history_age_seconds",
        "Age of the oldest retained change",
        contents.history_age.as_secs_f64(),
    )?;
    let help = "Retained changes that this node has yet to fetch from other members";
    page.gauge("history_missing_changes", help, contents.history.missing_changes)?;
    let help = "Reads of the history's files that found damage";
    page.counter("history_damaged_blocks", help, contents.history.damaged_blocks)?;
    page.counter(
        "history_write_errors",
        "Failed writes to the history's files",
        contents.history.write_errors,
    )?;

    page.gauge("keys", "Keys in the key-value store", contents.keys)?;
    page.gauge("versioned_prefixes", "Prefixes whose keys keep versions", contents.versioned_prefixes)?;
    page.gauge("sessions", "Live sessions", contents.sessions)?;
    page.counter("sessions_expired", "Sessions this node has expired as leader", figures.sessions_expired)
}

/// The last finished count of each resource type, for one scrape.
pub struct Census {
    locks: Option<FinishedCount<LockTotals>>,
    queues: Option<FinishedCount<QueueTotals>>,
    subscriptions: Option<FinishedCount<SubscriptionTotals>>,
    instances: Option<FinishedCount<InstanceTotals>>,
    schedules: Option<FinishedCount<ScheduleTotals>>,
    rates: Option<FinishedCount<u64>>,
    attention: Counts,
    /// The number of queues whose problems are reported by name.
    named_queues: usize,
}

impl Census {
    pub async fn take(app: &App, counts: &ObjectCounts) -> Self {
        let now = || health::figures(app).now;
        Self {
            locks: counts.locks(app).await,
            queues: counts.queues(app, now()).await,
            subscriptions: counts.subscriptions(app, now()).await,
            instances: counts.instances(app).await,
            schedules: counts.schedules(app, now()).await,
            rates: counts.rates(app).await,
            attention: summary::counts(app).await,
            named_queues: app.config.metrics_queues,
        }
    }
}

pub fn object_counts(page: &mut Samples<'_>, census: &Census, read_filter: &ReadFilter) -> fmt::Result {
    let Census { locks, queues, subscriptions, instances, schedules, rates, .. } = census;
    problems(page, census, read_filter)?;

    let began = [
        ("locks", locks.as_ref().map(|count| count.began)),
        ("queues", queues.as_ref().map(|count| count.began)),
        ("subscriptions", subscriptions.as_ref().map(|count| count.began)),
        ("services", instances.as_ref().map(|count| count.began)),
        ("schedules", schedules.as_ref().map(|count| count.began)),
        ("rates", rates.as_ref().map(|count| count.began)),
    ];
    let ages = began.into_iter();
    let ages = ages.filter_map(|(family, at)| Some(([("family", family)], at?.elapsed().as_secs_f64())));
    page.gauges("census_age_seconds", "Time since the reported count of a resource type started", ages)?;

    if let Some(FinishedCount { sum, .. }) = locks {
        page.gauge("locks", "Locks that are held, waited for or configured", sum.all)?;
        page.gauge("lock_waiters", "Waiters across all locks", sum.waiters)?;
    }

    if let Some(FinishedCount { sum, .. }) = queues {
        all_queues(page, sum)?;
        named_queues(page, sum, read_filter)?;
    }

    if let Some(FinishedCount { sum, .. }) = subscriptions {
        all_subscriptions(page, sum)?;
        named_subscriptions(page, sum, read_filter)?;
    }

    if let Some(FinishedCount { sum, .. }) = instances {
        let counts = sum.by_status().map(|(status, count)| ([("status", status)], count));
        page.gauges("service_instances", "Instances of all services", counts)?;
    }

    if let Some(FinishedCount { sum, .. }) = schedules {
        page.gauges(
            "schedules",
            "Schedules",
            sum.by_state().map(|(state, count)| ([("state", state)], count)),
        )?;
        let runs = sum.runs().map(|(result, count)| ([("result", result)], count));
        page.gauges("schedule_runs", "Runs of the existing schedules", runs)?;
        let help = "Longest time by which a schedule is late in firing";
        page.gauge("schedule_late_seconds", help, sum.late.as_secs_f64())?;
    }

    rates
        .as_ref()
        .map_or(Ok(()), |rates| page.gauge("rates", "Rate limits that have not refilled", rates.sum))
}

fn problems(page: &mut Samples<'_>, census: &Census, read_filter: &ReadFilter) -> fmt::Result {
    let counts = census.attention.problems().flat_map(|(family, problems)| {
        problems.by_kind().map(move |(kind, count)| ([("family", family), ("kind", kind)], count))
    });
    page.gauges("problems", "Objects that need attention", counts)?;
    let of_queues = census.attention.problems().filter(|(family, _)| *family == queue::NAME);
    let named = of_queues.flat_map(|(_, problems)| problems.worst()).take(census.named_queues);
    let named = named.filter_map(|item| {
        // An item for `NAME.dead` would reveal whether the queue `NAME` exists.
        let is_visible =
            |name: &&str| !name.ends_with(queue::DEAD_LETTER_SUFFIX) && read_filter.allows_queue(name);
        Some(([("queue", item.name.as_deref().filter(is_visible)?), ("kind", item.kind.as_str())], 1_u64))
    });
    page.gauges("named_queue_problem", "A problem of a queue", named)
}

fn all_subscriptions(page: &mut Samples<'_>, sum: &SubscriptionTotals) -> fmt::Result {
    page.gauge("subscriptions", "Subscriptions of all topics", sum.all)?;
    page.gauge("subscription_lag_messages", "Messages that wait for delivery in all subscriptions", sum.lag)?;
    let help = "Age of the oldest message that a subscription has not delivered yet";
    page.gauge("subscription_oldest_seconds", help, sum.oldest.as_secs_f64())?;
    page.gauge(
        "subscription_dead_messages",
        "Messages that the existing subscriptions gave up delivering",
        sum.dead,
    )?;
    let help = "Times that retention removed unconsumed messages of the existing subscriptions";
    page.gauge("subscription_gaps", help, sum.gaps)?;
    let help = "Subscriptions that have lost messages to retention since their last receive";
    page.gauge("subscriptions_behind_retention", help, sum.behind_retention)
}

fn named_subscriptions(
    page: &mut Samples<'_>,
    sum: &SubscriptionTotals,
    read_filter: &ReadFilter,
) -> fmt::Result {
    let is_visible = |name: &str| read_filter.allows_names(|| Some(auth::object(topic::RESOURCE_TYPE, name)));
    let topics = sum.topics().filter(|(name, _)| is_visible(name));
    let published = topics.map(|(name, count)| ([("topic", name)], count));
    page.counters("named_topic_published", "Messages that were published to a topic", published)?;

    let named = || {
        let visible = sum.named().filter(|it| is_visible(&it.topic));
        visible.map(|it| ([("topic", &*it.topic), ("subscription", &*it.name)], it))
    };
    let help = "Messages that wait for delivery in a subscription";
    page.gauges("named_subscription_lag_messages", help, named().map(|(labels, it)| (labels, it.lag)))?;
    let help = "Age of the oldest message that a subscription has not delivered yet";
    let ages = named().map(|(labels, it)| (labels, it.age.as_secs_f64()));
    page.gauges("named_subscription_oldest_seconds", help, ages)?;

    let delivered = named().map(|(labels, it)| (labels, it.delivered));
    page.counters("named_subscription_delivered", "Deliveries of a subscription", delivered)?;
    let acked = named().map(|(labels, it)| (labels, it.acked));
    page.counters("named_subscription_acked", "Acknowledged or forwarded messages of a subscription", acked)?;
    let dead = named().map(|(labels, it)| (labels, it.dead));
    page.counters("named_subscription_dead", "Messages that a subscription gave up delivering", dead)
}

fn all_queues(page: &mut Samples<'_>, queues: &QueueTotals) -> fmt::Result {
    page.gauge("queues", "Queues", queues.all)?;
    let states = Backlog::default().states().map(|(state, _)| state);
    let messages = states.into_iter().zip(queues.messages).chain([("dead", queues.dead)]);
    let messages = messages.map(|(state, count)| ([("state", state)], count));
    page.gauges("queue_messages", "Messages in all queues", messages)?;
    let help = "Age of the oldest message across all queues, except dead letters";
    page.gauge("queue_oldest_seconds", help, queues.oldest.as_secs_f64())?;
    let help = "Age of the oldest message of the queues that have ready messages, except dead letters";
    page.gauge("queue_backlog_oldest_seconds", help, queues.oldest_of_backlog.as_secs_f64())?;
    let limits =
        [([("limit", "max_in_flight")], queues.at_max_in_flight), ([("limit", "rate")], queues.at_rate)];
    page.gauges("queues_throttled", "Queues whose ready messages wait because of a limit", limits)?;
    let help =
        "Messages that existing or evicted queues removed with neither an acknowledgement nor a dead letter";
    page.gauge("queue_dropped_messages", help, queues.dropped)
}

fn named_queues(page: &mut Samples<'_>, queues: &QueueTotals, read_filter: &ReadFilter) -> fmt::Result {
    let named = || queues.named().filter(|(queue, ..)| read_filter.allows_queue(queue));
    let ages = named().map(|(queue, age, _)| ([("queue", queue)], age.as_secs_f64()));
    page.gauges("named_queue_oldest_seconds", "Age of the oldest message of a queue", ages)?;
    let messages = named().flat_map(|(queue, _, backlog)| {
        backlog.states().map(|(state, count)| ([("queue", queue), ("state", state)], count))
    });
    page.gauges("named_queue_messages", "Messages in a queue", messages)?;

    let totals = |total: fn(queue::Totals) -> u64| {
        named().filter_map(move |(queue, _, backlog)| Some(([("queue", queue)], total(backlog.totals?))))
    };
    page.counters("named_queue_sent", "Messages that were added to a queue", totals(|it| it.sent))?;
    page.counters("named_queue_acked", "Acknowledged messages of a queue", totals(|it| it.acked))?;
    page.counters("named_queue_failed", "Failed deliveries of a queue", totals(|it| it.failed))?;
    page.counters("named_queue_dead", "Messages of a queue that became dead letters", totals(|it| it.dead))?;

    let hidden = queues
        .named()
        .filter(|(queue, _, backlog)| backlog.oldest.is_some() && !read_filter.allows_queue(queue));
    page.gauge(
        "unnamed_queues",
        "Non-empty queues that have no per-queue series",
        queues.unnamed + hidden.count() as u64,
    )
}
