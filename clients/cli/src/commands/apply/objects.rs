//! Plans the queues, topics, subscriptions, schedules, services and versioned prefixes of `apply`.

use std::time::{Duration, UNIX_EPOCH};

use coracle_client::Coracle;
use coracle_client::api::queue::{QueueKind, QueueSpec};
use coracle_client::api::{
    ErrorCode, HeldBack, Instant, Overflow, ScheduleConfig, ServiceSpec, Span, SubscriptionInfo,
    SubscriptionSpec, Topic, TopicConfig,
};
use coracle_server::effective::{self, DEFAULT_MAX_AGE, DEFAULT_MAX_BYTES, Versioning};

use super::file::{Entry, Section, declared};
use super::step::{Planned, Step, found};
use crate::support::bytes_arg::readable;
use crate::support::exit::Failure::{self, Usage};

/// The file is declarative, so a setting that it omits returns to its default.
const ALL: &[&str] = &["all"];

pub async fn queue<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    if entry.fields.contains_key("paused") {
        return Err(Usage("paused: cannot be declared; use `coracle queue pause` and `resume`".into()));
    }

    let wanted: QueueSpec = entry.parse()?;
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
        let drops_at =
            |it: &QueueSpec, limit: Option<u64>| limit.filter(|_| it.overflow == Overflow::DropOldest);
        keep_data(
            "queue config",
            &[
                ("retention", cuts(before.retention, after.retention, age_at_delivery)),
                (
                    "max_length",
                    cuts(
                        drops_at(&before, before.max_length),
                        drops_at(&after, after.max_length),
                        stored.length,
                    ),
                ),
                (
                    "max_bytes",
                    cuts(
                        drops_at(&before, before.max_bytes),
                        drops_at(&after, after.max_bytes),
                        stored.bytes,
                    ),
                ),
            ],
        )?;
    }

    let before = stored.filter(|it| it.configured).map(|it| it.full_config());
    Step::new(before, after, async move { queue.reset_config(ALL, &wanted).await.map(|_| true) })
}

pub async fn topic<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    let mut wanted: TopicConfig = entry.parse()?;
    let topic = client.topic(&entry.name);
    effective::topic(&wanted).map_err(Usage)?;

    let stored = found(topic.show().await)?;
    // Turning this off deletes data, so the file must say so.
    let keeps_handled = stored.as_ref().and_then(|it| it.config.as_ref()?.keep_handled);
    if wanted.overflow == Some(Overflow::Reject) {
        wanted.keep_handled = wanted.keep_handled.or(keeps_handled);
    }

    let after = effective::topic(&wanted).map_err(Usage)?;
    if let Some(stored) = &stored {
        keep_data("topic config", &topic_cuts(stored, &after))?;
    }

    let before = stored.filter(|it| it.configured).and_then(|it| it.config);
    Step::new(before, after, async move { topic.reset_config(ALL, &wanted).await.map(|_| true) })
}

/// Returns for each limit of a topic whether its new value would delete data.
fn topic_cuts(stored: &Topic, after: &TopicConfig) -> [(&'static str, bool); 4] {
    let before = stored.config.clone().unwrap_or_default();
    let oldest = stored.first_time.map_or_default(age);

    // A default removes handled messages, so a topic can be beyond it. Returning to one is a cut, and so is setting one.
    let max_age = |it: &TopicConfig| {
        let default = it.max_per_key.is_none().then_some(DEFAULT_MAX_AGE);
        it.max_age.or(default).filter(|age| !age.is_zero())
    };
    let max_bytes =
        |it: &TopicConfig| Some(it.max_bytes.unwrap_or(DEFAULT_MAX_BYTES)).filter(|bytes| *bytes > 0);
    let age_before = max_age(&before).filter(|_| before.max_age.is_some() || after.max_age.is_none());
    let bytes_before = max_bytes(&before).filter(|_| before.max_bytes.is_some() || after.max_bytes.is_none());

    // A topic that rejects new messages can be above its limits, which it must meet once it drops old ones.
    let met = |limit: Option<u64>| limit.filter(|_| before.overflow == after.overflow);
    let drops = after.overflow != Some(Overflow::Reject);
    [
        ("max_age", cuts(age_before, max_age(after), oldest)),
        ("max_bytes", drops && cuts(met(bytes_before), max_bytes(after), stored.bytes)),
        ("max_messages", drops && cuts(met(before.max_messages), after.max_messages, stored.messages)),
        ("max_per_key", cuts(before.max_per_key, after.max_per_key, stored.messages)),
    ]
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

    let stored = found(subscription.info().await)?;
    let is_denied = stored.as_ref().is_some_and(|it| it.held_back == Some(HeldBack::PermissionDenied));
    let before = stored.map(subscription_settings);
    if before.is_some() {
        wanted.from = None;
    }
    after.from.clone_from(&wanted.from);

    let planned = after.dead_letter.clone();
    let write = async move {
        let stored = subscription.reset_config(ALL, &wanted).await?.dead_letter;
        if planned.is_some_and(|planned| planned != stored) {
            let warning = format!(
                "dead_letter: is {stored:?}, because whoever set up the forwarding may not write the default; declare one"
            );
            report!("coracle: warning: {}", entry.locate(&warning));
        }
        Ok(true)
    };

    let mut step = Step::new(before, after, write)?.denied(is_denied);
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
    let stored = found(schedule.show().await)?;
    let blocked = stored.as_ref().and_then(|it| it.blocked.as_deref());
    let is_denied = blocked.is_some_and(|why| why.starts_with(ErrorCode::PermissionDenied.as_str()));
    let before = stored.map(|it| it.config);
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

    Ok(Step::new(before, after, async move { schedule.configure(&wanted).await.map(|_| true) })?
        .denied(is_denied))
}

pub async fn service<'a>(client: &'a Coracle, entry: &'a Entry) -> Planned<'a> {
    let wanted: ServiceSpec = entry.parse()?;
    let service = client.service(&entry.name);
    let after = effective::service(&wanted).map_err(Usage)?;
    let before = found(service.instances().await)?.and_then(|it| it.config);
    Step::new(before, after, async move { service.reset_config(ALL, &wanted).await.map(|_| true) })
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
