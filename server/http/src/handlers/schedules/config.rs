//! Converts a schedule's configuration between JSON and its stored form.

use coracle_api::{self as api, Instant, ScheduleCatchUp, ScheduleOverlap, Span};
use coracle_app::App;
use coracle_app::resources::schedule::zone_name;
use coracle_recipes::schedule::{CatchUp, Definition, MAX_VALUE_BYTES, Overlap, Target, Timing};
use coracle_recipes::{queue, topic};
use coracle_store::{Millis, Timestamp, Value};

use crate::handlers::queues::bounds::{check_range, check_size, checked_duration};
use crate::request::{body, names};
use crate::response::json;
use crate::response::problem::{HandlerResult, bad_body};

/// A schedule without a target sends to the queue with its own name and this suffix.
const DEFAULT_QUEUE_SUFFIX: &str = ".runs";
const SECOND: u64 = 1_000;
const DAY: u64 = 24 * 3_600 * SECOND;
const YEAR: u64 = 366 * DAY;
const DEFAULT_GRACE: Millis = Millis(60 * SECOND);
const DEFAULT_CATCH_UP_LIMIT: u32 = 10;
const MAX_CATCH_UP_LIMIT: u64 = 100;
const MAX_ATTEMPTS: u64 = 1_000;

pub fn from_json(app: Option<&App>, name: &str, wanted: api::ScheduleConfig) -> HandlerResult<Definition> {
    let timing = timing(&wanted)?;
    let target = target(app, name, &wanted)?;
    let catch_up = catch_up(&wanted)?;
    let overlap = match (&target, wanted.on_overlap) {
        (Target::Topic(_), None) | (_, Some(ScheduleOverlap::Allow)) => Overlap::Allow,
        (Target::Topic(_), Some(_)) => {
            return Err(bad_body(
                "on_overlap: must be allow for a topic, because a published message has no end",
            ));
        }
        (Target::Queue(_), Some(ScheduleOverlap::Queue)) => Overlap::Queue,
        (Target::Queue(_), _) => Overlap::Skip,
    };

    let priority = wanted.priority.filter(|given| *given > 0);
    check_range("priority", priority, 0, 9)?;
    if wanted.topic.is_some()
        && (wanted.starting_deadline.is_some() || wanted.max_attempts.is_some() || priority.is_some())
    {
        return Err(bad_body(
            "topic: cannot be combined with starting_deadline, max_attempts or priority, which need a queue",
        ));
    }
    check_range("max_attempts", wanted.max_attempts, 1, MAX_ATTEMPTS)?;

    let value = wanted.message.map_or_else(|| api::Value::from(""), |message| message.value);
    let max = app.map_or(u64::MAX, |it| it.config.max_value.0).min(MAX_VALUE_BYTES as u64);
    check_size("schedule_value_bytes", value.bytes.len(), max)?;

    Ok(Definition {
        timing,
        target,
        content_type: body::stored_content_type(&value.content_type, &value.bytes),
        value: Value::from(&*value.bytes),
        overlap,
        catch_up,
        grace: checked_duration("grace", wanted.grace, SECOND..=DAY)?.unwrap_or(DEFAULT_GRACE),
        jitter: checked_duration("jitter", wanted.jitter, 0..=DAY)?.unwrap_or_default(),
        starting_deadline: checked_duration("starting_deadline", wanted.starting_deadline, SECOND..=YEAR)?,
        max_attempts: wanted.max_attempts,
        priority,
    })
}

fn timing(wanted: &api::ScheduleConfig) -> HandlerResult<Timing> {
    match (&wanted.cron, wanted.every, wanted.at) {
        (Some(cron), None, None) => {
            let zone = zone_name(wanted.zone.as_deref().unwrap_or("UTC")).map_err(bad_body)?;
            let expression = cron.split_whitespace().collect::<Vec<_>>().join(" ");
            Ok(Timing::Cron { expression: expression.into(), zone: zone.into() })
        }
        (None, Some(_), None) | (None, None, Some(_)) if wanted.zone.is_some() => {
            Err(bad_body("zone: requires cron; `every` counts elapsed time, and `at` has its own offset"))
        }
        (None, Some(every), None) => {
            checked_duration("every", Some(every), SECOND..=YEAR)?;
            Ok(Timing::Every(Millis(every.as_millis())))
        }
        (None, None, Some(at)) => Ok(Timing::At(Timestamp(at.unix_ms()))),
        _ => Err(bad_body("exactly one of cron, every and at is required")),
    }
}

fn target(app: Option<&App>, name: &str, wanted: &api::ScheduleConfig) -> HandlerResult<Target> {
    let object = |field: &str, family, given: &str| {
        names::object_in(app, family, given)
            .map(Into::into)
            .map_err(|detail| bad_body(format!("{field}: {detail}")))
    };
    match (&wanted.queue, &wanted.topic) {
        (Some(_), Some(_)) => Err(bad_body("topic: cannot be combined with queue")),
        (None, Some(name)) if !topic::is_topic(name) => {
            Err(bad_body("topic: must be one topic's name, with parts separated by dots and without * or >"))
        }
        (None, Some(name)) => object("topic", topic::NAME, name).map(Target::Topic),
        (Some(queue), None) => object("queue", queue::NAME, queue).map(Target::Queue),
        (None, None) => {
            object("queue", queue::NAME, &format!("{name}{DEFAULT_QUEUE_SUFFIX}")).map(Target::Queue)
        }
    }
}

fn catch_up(wanted: &api::ScheduleConfig) -> HandlerResult<CatchUp> {
    match (wanted.catch_up.unwrap_or_default(), wanted.catch_up_limit) {
        (ScheduleCatchUp::All, limit) => {
            check_range("catch_up_limit", limit, 1, MAX_CATCH_UP_LIMIT)?;
            Ok(CatchUp::All(limit.unwrap_or(DEFAULT_CATCH_UP_LIMIT)))
        }
        (_, Some(_)) => Err(bad_body("catch_up_limit: requires catch_up=all")),
        (ScheduleCatchUp::None, None) => Ok(CatchUp::None),
        (_, None) => Ok(CatchUp::Last),
    }
}

pub fn to_json(definition: Definition) -> api::ScheduleConfig {
    let Definition { timing, target, value, content_type, overlap, catch_up, grace, jitter, .. } = definition;
    let span = |span: Millis| Some(Span::from_millis_saturating(span.0));

    let mut body = api::ScheduleConfig::default();
    match timing {
        Timing::Cron { expression: cron, zone } => {
            body.cron = Some(cron.into());
            body.zone = Some(zone.into());
        }
        Timing::Every(every) => body.every = span(every),
        Timing::At(at) => body.at = Some(Instant::from_unix_ms(at.0)),
    }
    match target {
        Target::Queue(name) => body.queue = Some(name.into()),
        Target::Topic(name) => body.topic = Some(name.into()),
    }

    body.message = (!value.is_empty())
        .then(|| api::Value::new(value.as_bytes().to_vec(), json::content_type(&content_type)).into());
    body.on_overlap = Some(match overlap {
        Overlap::Skip => ScheduleOverlap::Skip,
        Overlap::Queue => ScheduleOverlap::Queue,
        Overlap::Allow => ScheduleOverlap::Allow,
    });
    (body.catch_up, body.catch_up_limit) = match catch_up {
        CatchUp::None => (Some(ScheduleCatchUp::None), None),
        CatchUp::Last => (Some(ScheduleCatchUp::Last), None),
        CatchUp::All(limit) => (Some(ScheduleCatchUp::All), Some(limit)),
    };

    body.grace = span(grace);
    body.jitter = span(jitter);
    body.starting_deadline = definition.starting_deadline.and_then(span);
    body.max_attempts = definition.max_attempts;
    body.priority = definition.priority;
    body
}
