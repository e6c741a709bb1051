//! Converts a queue's configuration between JSON and its stored form.

use coracle_api::{self as api, Limit, Span, queue as wire};
use coracle_app::App;
use coracle_app::resources::queue::QueueSnapshot;
use coracle_recipes::queue::barrier::{self, ControlGuard, DeliveryMode};
use coracle_recipes::queue::{
    self, Backoff, Config, FlowChange, Kind, MAX_DURATION, MIN_VISIBILITY, Overflow, UNSET_RETENTION,
};
use coracle_store::{Millis, Value};

use super::body::text;
use super::bounds::{check_range, checked_duration};
use super::{body, flow};
use crate::handlers::shared::settings::SettingsPatch;
use crate::request::body::stored_content_type;
use crate::request::names::{self, check_names};
use crate::response::json;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::wire::span;

/// Returns the configuration of the queue `name` after a request has changed it.
pub fn changed(
    app: &App,
    name: &str,
    stored: Config,
    patch: &SettingsPatch<wire::QueueSpec>,
) -> HandlerResult<(Config, FlowChange)> {
    let stored_flow = stored.flow();
    let statistics = queue::Statistics::fresh(name, stored);
    let before =
        body::queue(name, QueueSnapshot { statistics, progress: None, consumers: None }).full_config();

    let mut wanted = patch.apply_to(&before)?;
    drop_dependent_settings(&mut wanted, &before, patch);
    if !patch.names("paused") {
        wanted.paused = before.paused;
    }

    let flow = flow::replacing(stored_flow, flow::from_json(wanted.flow())?);
    Ok((from_json(Some(app), name, wanted)?, flow))
}

/// Drops the kept settings that had a meaning only with the previous `kind` or `rate`.
fn drop_dependent_settings(
    wanted: &mut wire::QueueSpec,
    before: &wire::QueueSpec,
    patch: &SettingsPatch<wire::QueueSpec>,
) {
    let is_kept = |setting: &str| !patch.sets(setting);
    let is_barrier = wanted.kind == wire::QueueKind::Barrier;
    wanted.barrier.take_if(|_| !is_barrier && is_kept("barrier"));
    wanted.ttl.take_if(|_| !is_barrier && is_kept("ttl"));

    wanted.order.take_if(|_| is_barrier && is_kept("order"));
    wanted.group_concurrency.take_if(|_| is_barrier && is_kept("group_concurrency"));
    wanted.max_in_flight.take_if(|_| is_barrier && is_kept("max_in_flight"));
    wanted.rate.take_if(|_| is_barrier && is_kept("rate"));
    wanted.dedup.take_if(|_| is_barrier && is_kept("dedup"));

    // A burst that equals the count of the rate is its default, and follows the rate.
    let count = |spec: &wire::QueueSpec| {
        if let Some(Limit::At(rate)) = spec.rate { Some(rate.count) } else { None }
    };
    let follows_rate = count(wanted).is_none() || before.burst == count(before);
    wanted.burst.take_if(|_| follows_rate && is_kept("burst"));
}

pub fn to_json(config: &Config) -> wire::QueueSpec {
    wire::QueueSpec {
        kind: match config.kind {
            Kind::Fifo => wire::QueueKind::Fifo,
            Kind::Priority => wire::QueueKind::Priority,
            Kind::Barrier => wire::QueueKind::Barrier,
        },
        visibility: Some(span(config.visibility)),
        max_deliveries: Some(config.max_deliveries),
        dead_letter: text(config.dead_letter.as_deref()),
        retry: config.retry.map(|retry| wire::QueueBackoff {
            min: span(retry.min),
            max: span(retry.max),
            factor: retry.factor,
        }),
        retention: config.named_retention().map(span),
        max_length: config.max_length,
        max_bytes: config.max_bytes,
        overflow: match config.overflow {
            Overflow::Reject => api::Overflow::Reject,
            Overflow::DropOldest => api::Overflow::DropOldest,
        },
        dedup_window: Some(span(config.dedup_window)),
        single_active: config.single_active,
        paused: config.paused,
        barrier: config.barrier.as_ref().map(barrier),
        ..wire::QueueSpec::default()
    }
}

fn barrier(barrier: &barrier::BarrierQueueConfig) -> wire::Barrier {
    let names = |names: &[Box<str>]| wire::Names(names.iter().map(ToString::to_string).collect());
    wire::Barrier {
        when: if barrier.any { wire::BarrierMode::Any } else { wire::BarrierMode::All },
        size: barrier.size,
        contains: names(&barrier.contains),
        absent: names(&barrier.absent),
        signals: names(&barrier.signals),
        deadline: barrier.deadline.map(|deadline| span(deadline.after)),
        on_deadline: barrier.deadline.map(|deadline| {
            if deadline.breaks { wire::OnDeadline::Break } else { wire::OnDeadline::Release }
        }),
        delivery: match barrier.delivery {
            DeliveryMode::Work => wire::Delivery::Work,
            DeliveryMode::Batch => wire::Delivery::Batch,
            DeliveryMode::Own => wire::Delivery::Own,
            DeliveryMode::Broadcast => wire::Delivery::Broadcast,
        },
        strict: barrier.strict,
        finalizer: barrier.finalizer.as_ref().map(|finalizer| wire::Finalizer {
            value: finalizer.value.as_ref().map(|value| {
                api::Value::new(value.as_bytes().to_vec(), json::content_type(&finalizer.content_type))
            }),
        }),
        on_break: match barrier.on_break {
            barrier::OnBreak::CarryOver => wire::OnBreak::CarryOver,
            barrier::OnBreak::DeadLetter => wire::OnBreak::DeadLetter,
            barrier::OnBreak::Drop => wire::OnBreak::Drop,
        },
        guard: barrier.guard.as_ref().map(|guard| match guard {
            ControlGuard::Lock(name) => format!("locks/{name}"),
            ControlGuard::Election(name) => format!("elections/{name}"),
        }),
    }
}

/// Validates the requested configuration of the queue `name` and converts it to its stored form. Omitted settings get
/// their defaults.
pub fn from_json(app: Option<&App>, name: &str, mut wanted: wire::QueueSpec) -> HandlerResult<Config> {
    let plain = queue::default_config(name);
    if let Some(dead_letter) = &mut wanted.dead_letter {
        *dead_letter = dead_letter_name(app, name, dead_letter)?;
    }

    let duration = |field, given, least| checked_duration(field, given, least..=MAX_DURATION.0);
    let visibility = duration("visibility", wanted.visibility, MIN_VISIBILITY.0)?;
    let retention = duration("retention", wanted.retention, MIN_VISIBILITY.0)?;
    let ttl = duration("ttl", wanted.ttl, MIN_VISIBILITY.0)?;
    let dedup_window = duration("dedup_window", wanted.dedup_window, 1)?;
    if let Some(retry) = wanted.retry {
        duration("retry.min", Some(retry.min), 0)?;
        duration("retry.max", Some(retry.max), retry.min.as_millis())?;
    }
    check_range("max_deliveries", wanted.max_deliveries, 0, 1_000)?;
    check_range("max_length", wanted.max_length, 1, u64::MAX)?;
    check_range("max_bytes", wanted.max_bytes, 1, u64::MAX)?;
    check_range("retry.factor", wanted.retry.map(|retry| retry.factor), 1, 10)?;

    Ok(Config {
        kind: match wanted.kind {
            wire::QueueKind::Fifo => Kind::Fifo,
            wire::QueueKind::Priority => Kind::Priority,
            wire::QueueKind::Barrier => Kind::Barrier,
        },
        visibility: visibility.unwrap_or(plain.visibility),
        max_deliveries: wanted.max_deliveries.unwrap_or(plain.max_deliveries),
        dead_letter: wanted.dead_letter.map(Into::into),
        retry: wanted.retry.map(|retry| Backoff {
            min: Millis(retry.min.as_millis()),
            max: Millis(retry.max.as_millis()),
            factor: retry.factor,
        }),
        retention: retention.unwrap_or(UNSET_RETENTION),
        is_retention_set: (retention == Some(UNSET_RETENTION)).then_some(true),
        max_length: wanted.max_length,
        max_bytes: wanted.max_bytes,
        overflow: match wanted.overflow {
            api::Overflow::Reject => Overflow::Reject,
            api::Overflow::DropOldest => Overflow::DropOldest,
        },
        dedup_window: dedup_window.unwrap_or(plain.dedup_window),
        single_active: wanted.single_active,
        paused: wanted.paused,
        implied: None,
        flow: None,
        ttl,
        barrier: barrier_of_kind(app, wanted.kind, wanted.barrier)?,
    })
}

/// Validates and normalizes the name of the dead-letter queue of the queue `name`.
fn dead_letter_name(app: Option<&App>, name: &str, given: &str) -> HandlerResult<String> {
    let dead_letter = names::object_in(app, queue::NAME, given)
        .map_err(|detail| bad_body(format!("dead_letter: {detail}")))?;
    if dead_letter == name {
        return Err(bad_body("dead_letter: must be a different queue"));
    }
    Ok(dead_letter)
}

/// The barrier settings, which a barrier queue always has and other kinds must not have.
fn barrier_of_kind(
    app: Option<&App>,
    kind: wire::QueueKind,
    wanted: Option<wire::Barrier>,
) -> HandlerResult<Option<barrier::BarrierQueueConfig>> {
    match (kind, wanted) {
        (wire::QueueKind::Barrier, wanted) => barrier_from_json(app, wanted.unwrap_or_default()).map(Some),
        (_, None) => Ok(None),
        (_, Some(_)) => Err(bad_body("barrier: requires kind=barrier")),
    }
}

fn barrier_from_json(app: Option<&App>, wanted: wire::Barrier) -> HandlerResult<barrier::BarrierQueueConfig> {
    check_range("size", wanted.size, 1, barrier::MAX_ITEMS)?;
    check_range("deadline", wanted.deadline.map(Span::as_millis), 1, MAX_DURATION.0)?;
    if wanted.on_deadline.is_some() && wanted.deadline.is_none() {
        return Err(bad_body("on_deadline: requires deadline"));
    }
    let guard = wanted.guard.as_deref().map(|text| guard(app, text)).transpose()?;

    Ok(barrier::BarrierQueueConfig {
        any: wanted.when == wire::BarrierMode::Any,
        size: wanted.size,
        contains: check_names("contains", wanted.contains.0, barrier::MAX_DECLARED_IDS)?,
        absent: check_names("absent", wanted.absent.0, barrier::MAX_CONDITION_NAMES)?,
        signals: check_names("signals", wanted.signals.0, barrier::MAX_CONDITION_NAMES)?,
        deadline: wanted.deadline.map(|after| barrier::Deadline {
            after: Millis(after.as_millis()),
            breaks: wanted.on_deadline == Some(wire::OnDeadline::Break),
        }),
        delivery: match wanted.delivery {
            wire::Delivery::Work => DeliveryMode::Work,
            wire::Delivery::Batch => DeliveryMode::Batch,
            wire::Delivery::Own => DeliveryMode::Own,
            wire::Delivery::Broadcast => DeliveryMode::Broadcast,
        },
        strict: wanted.strict,
        finalizer: wanted.finalizer.map(|finalizer| {
            let value = finalizer.value.unwrap_or_else(|| api::Value::from(""));
            barrier::Finalizer {
                content_type: stored_content_type(&value.content_type, &value.bytes),
                value: (!value.bytes.is_empty()).then(|| Value::from(&*value.bytes)),
            }
        }),
        on_break: match wanted.on_break {
            wire::OnBreak::CarryOver => barrier::OnBreak::CarryOver,
            wire::OnBreak::DeadLetter => barrier::OnBreak::DeadLetter,
            wire::OnBreak::Drop => barrier::OnBreak::Drop,
        },
        guard,
    })
}

fn guard(app: Option<&App>, text: &str) -> HandlerResult<ControlGuard> {
    let (family, name) = text.split_once('/').unwrap_or_default();
    let name = names::object_in(app, family, name).map_err(|detail| bad_body(format!("guard: {detail}")))?;
    match family {
        "locks" => Ok(ControlGuard::Lock(name.into())),
        "elections" => Ok(ControlGuard::Election(name.into())),
        _ => Err(bad_body("guard: must be locks/NAME or elections/NAME")),
    }
}
