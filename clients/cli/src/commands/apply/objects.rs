//! Plans the queues, topics, subscriptions, schedules, services and versioned prefixes of `apply`.

use std::time::{Duration, UNIX_EPOCH};

use coracle_client::Coracle;
use coracle_client::api::queue::{QueueDedup, QueueKind, QueueOrder, QueueSpec};
use coracle_client::api::{
    Instant, Limit, Overflow, ScheduleConfig, ServiceSpec, Span, SubscriptionInfo, SubscriptionSpec,
    TopicConfig,
};
use coracle_server::effective::{self, Versioning};

use super::file::{Entry, Section, declared};
use super::step::{Planned, Step, found};
use crate::support::bytes_arg::readable;
use crate::support::exit::Failure::{self, Usage};

pub async fn queue<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    if entry.fields.contains_key("paused") {
        return Err(Usage("paused: cannot be declared; use `coracle queue pause` and `resume`".into()));
    }

    let mut wanted: QueueSpec = entry.parse()?;
    let queue = client.queue(&entry.name);
    let mut after = effective::queue(&entry.name, wanted.clone()).map_err(Usage)?;

    let stored = found(queue.info().await)?;
    if let Some(stored) = &stored {
        let before = stored.full_config();
        after.paused = before.paused;
        if stored.length > 0 && (before.kind == QueueKind::Barrier) != (after.kind == QueueKind::Barrier) {
            return Err(Usage("kind: cannot change to or from barrier while the queue has messages".into()));
        }

        // The status does not tell how long a delayed message must still wait.
        let age_at_delivery = if stored.delayed > 0 {
            coracle_client::api::Span::MAX
        } else {
            stored.oldest_age.unwrap_or_default()
        };
        let drops_at = |it: &QueueSpec| it.max_length.filter(|_| it.overflow == Overflow::DropOldest);
        keep_data(
            "queue config",
            &[
                ("retention", cuts(before.retention, after.retention, age_at_delivery)),
                ("max_length", cuts(drops_at(&before), drops_at(&after), stored.length)),
            ],
        )?;

        // The server keeps the settings of flow control that are omitted.
        wanted.order = wanted.order.or(before.order.and(Some(QueueOrder::Arrival)));
        wanted.group_concurrency = wanted.group_concurrency.or(before.group_concurrency.and(Some(1)));
        wanted.max_in_flight = wanted.max_in_flight.or(before.max_in_flight.and(Some(0)));
        wanted.rate = wanted.rate.or(before.rate.and(Some(Limit::Unlimited)));
        wanted.dedup = wanted.dedup.or(before.dedup.and(Some(QueueDedup::Window)));
    }

    let before = stored.filter(|it| it.configured).map(|it| it.full_config());
    Step::new(before, after, async move { queue.declare(&wanted).await.map(|_| true) })
}

pub async fn topic<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    let wanted: TopicConfig = entry.parse()?;
    let topic = client.topic(&entry.name);
    let after = effective::topic(&wanted).map_err(Usage)?;

    let stored = found(topic.show().await)?;
    if let Some(stored) = &stored {
        let before = stored.config.clone().unwrap_or_default();
        // A topic that rejects new messages can be above its limits, which it must meet once it drops old ones.
        let met = |limit: Option<u64>| limit.filter(|_| before.overflow == after.overflow);
        keep_data(
            "topic config",
            &[
                ("max_age", cuts(before.max_age, after.max_age, stored.first_time.map_or_default(age))),
                ("max_bytes", cuts(met(before.max_bytes), after.max_bytes, stored.bytes)),
                ("max_messages", cuts(met(before.max_messages), after.max_messages, stored.messages)),
                ("max_per_key", cuts(before.max_per_key, after.max_per_key, stored.messages)),
            ],
        )?;
    }

    let before = stored.filter(|it| it.configured).and_then(|it| it.config);
    Step::new(before, after, async move { topic.configure(&wanted).await.map(|_| true) })
}

pub async fn subscription<'a>(client: &'a Coracle, entry: &'a Entry, entries: &[Entry]) -> Planned<'a> {
    let mut wanted: SubscriptionSpec = entry.parse()?;
    let topic = entry.topic.as_deref().unwrap_or_default();
    // The plan has the server's warning, so that a dry run shows it too.
    let subscription = client.with_warnings(|_| {}).topic(topic).subscription(&entry.name);
    let warning = effective::subscription_warning(wanted.clone());
    let mut after = effective::subscription(topic, &entry.name, wanted.clone()).map_err(Usage)?;

    if let Some(queue) = &after.forward_to
        && queue_kind(client, queue, entries).await == Some(QueueKind::Barrier)
    {
        return Err(Usage("forward_to: a subscription cannot forward into a barrier queue".into()));
    }

    let before = found(subscription.info().await)?.map(subscription_settings);
    if before.is_some() {
        wanted.from = None;
    }
    after.from.clone_from(&wanted.from);
    // The server keeps a queue that is omitted. Older servers reject the field, even if it is empty.
    let is_forwarding = before.as_ref().is_some_and(|it| it.forward_to.is_some());
    wanted.forward_to = after.forward_to.clone().or(is_forwarding.then(String::new));

    let planned = after.dead_letter.clone();
    let write = async move {
        let stored = subscription.set_config(&wanted).await?.dead_letter;
        if planned.is_some_and(|planned| planned != stored) {
            let warning = format!(
                "dead_letter: is {stored:?}, because whoever set up the forwarding may not write the default; declare one"
            );
            report!("coracle: warning: {}", entry.locate(&warning));
        }
        Ok(true)
    };

    let mut step = Step::new(before, after, write)?;
    step.warning = warning;
    Ok(step)
}

fn subscription_settings(stored: SubscriptionInfo) -> SubscriptionSpec {
    let mut settings = SubscriptionSpec::default();
    settings.mode = Some(stored.mode);
    settings.filter = stored.filter;
    settings.visibility = Some(stored.visibility);
    settings.max_deliveries = Some(stored.max_deliveries);
    settings.dead_letter = Some(stored.dead_letter);
    settings.forward_to = stored.forward_to;
    settings
}

/// Returns the kind that a queue has once the file is applied, or `None` if it cannot be read.
async fn queue_kind(client: &Coracle, name: &str, entries: &[Entry]) -> Option<QueueKind> {
    match declared(entries, Section::Queues, name) {
        Some(entry) => entry.parse().ok().map(|it: QueueSpec| it.kind),
        None => client.queue(name).info().await.ok().map(|it| it.full_config().kind),
    }
}

pub async fn schedule<'a>(client: &'a Coracle, entry: &'a Entry, entries: &[Entry]) -> Planned<'a> {
    let wanted: ScheduleConfig = entry.parse()?;
    let schedule = client.schedule(&entry.name);
    let before = found(schedule.show().await)?.map(|it| it.config);
    // A file that was applied before this time must still work on a new cluster.
    if before.is_none() && effective::is_past_schedule(&entry.name, wanted.clone()) {
        report!(
            "coracle: warning: {}",
            entry.locate("at: the time has passed, so the schedule is not created")
        );
        return Step::new(None, (), async { Ok(false) });
    }

    let after = effective::schedule(&entry.name, wanted.clone(), before.as_ref()).map_err(Usage)?;
    let target = after.queue.as_ref().and_then(|queue| declared(entries, Section::Queues, queue));
    let kind = target.and_then(|it| it.parse().ok()).map(|it: QueueSpec| it.kind);
    if kind == Some(QueueKind::Fifo) && after.priority.is_some() {
        return Err(Usage("priority: the schedule's queue must be a priority queue".into()));
    }
    if kind == Some(QueueKind::Barrier) {
        return Err(Usage("queue: a schedule cannot send to a barrier queue".into()));
    }

    Step::new(before, after, async move { schedule.configure(&wanted).await.map(|_| true) })
}

pub async fn service<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    let wanted: ServiceSpec = entry.parse()?;
    let service = client.service(&entry.name);
    let after = effective::service(&wanted).map_err(Usage)?;
    let before = found(service.instances().await)?.and_then(|it| it.config);
    // The server keeps a strategy that is omitted.
    let needs_reset = wanted.strategy.is_none() && before.as_ref().is_some_and(|it| it.strategy.is_some());
    Step::new(before, after, async move {
        if needs_reset {
            service.reset().await?;
        }
        service.set_config(&wanted).await.map(|_| true)
    })
}

pub async fn versioning<'a>(client: &'a Coracle, entry: &'a Entry, entries: &[Entry]) -> Planned<'a> {
    let after: Versioning = entry.parse()?;
    let prefix = entry.name.as_bytes();
    effective::check_versioning(&entry.name, after).map_err(Usage)?;
    if prefix.ends_with(b"*") {
        return Err(Usage("the name is already a prefix; write it without *".into()));
    }

    let stored = client.kv().version_policies().await?;
    let in_file = entries.iter().filter(|it| it.section == Section::Versioning).map(|it| it.name.as_bytes());
    let mut others = in_file.chain(stored.iter().map(|it| it.prefix.as_bytes())).filter(|it| *it != prefix);
    if let Some(other) = others.find(|it| it.starts_with(prefix) || prefix.starts_with(it)) {
        return Err(Usage(format!("versioned prefixes must not overlap other={}", readable(other))));
    }

    let before = stored.iter().find(|it| it.prefix.as_bytes() == prefix);
    let before = before.map(|it| Versioning { keep: it.keep, keep_deleted: it.keep_deleted });
    if let Some(before) = before {
        keep_data(
            "kv versioning set",
            &[("keep", after.keep < before.keep), ("keep_deleted", after.keep_deleted < before.keep_deleted)],
        )?;
    }

    Step::new(before, after, async move {
        let set = client.kv().set_version_policy(prefix).keep(after.keep);
        set.keep_deleted(after.keep_deleted.into()).await.map(|_| true)
    })
}

/// Whether a limit is lowered to less than what is `stored`. `None` is no limit.
fn cuts<T: PartialOrd + Copy>(before: Option<T>, after: Option<T>, stored: T) -> bool {
    after.is_some_and(|after| after < stored && before.is_none_or(|before| after < before))
}

/// Rejects the first field whose new value would delete data. `command` is the one that may do that.
fn keep_data(command: &str, fields: &[(&str, bool)]) -> Result<(), Failure> {
    let Some((field, _)) = fields.iter().find(|(_, deletes)| *deletes) else { return Ok(()) };
    Err(Usage(format!(
        "{field}: a lower limit could delete stored data; declare the current value, or lower it with `coracle {command}` first"
    )))
}

/// The time since `instant` by this machine's clock, or zero if it is in the future.
pub fn age(instant: Instant) -> Span {
    (UNIX_EPOCH + Duration::from_millis(instant.unix_ms())).elapsed().unwrap_or_default().into()
}
