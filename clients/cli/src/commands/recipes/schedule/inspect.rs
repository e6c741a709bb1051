//! Describes schedules and their runs for the table format.

use coracle_client::api::{Schedule, ScheduleConfig, ScheduleRun, ScheduleTotals};

use crate::support::bytes_arg::readable;
use crate::support::output::json_name;

pub const HEADER: &[&str] = &["SCHEDULE", "WHEN", "TARGET", "STATE", "NEXT", "LAST RUN"];

pub fn row(schedule: &Schedule) -> Vec<String> {
    vec![
        readable(schedule.name.as_bytes()),
        timing(&schedule.config),
        target(&schedule.config),
        state(schedule).to_owned(),
        schedule.next.first().map_or_default(ToString::to_string),
        schedule.runs.first().map_or_default(|run| json_name(run.state)),
    ]
}

pub fn fields(schedule: &Schedule) -> Vec<(&'static str, String)> {
    let config = &schedule.config;
    let mut fields = vec![
        ("schedule", readable(schedule.name.as_bytes())),
        ("when", timing(config)),
        ("target", target(config)),
        ("state", state(schedule).to_owned()),
    ];

    let optional = [
        ("blocked", schedule.blocked.as_ref().map(|reason| readable(reason.as_bytes()))),
        ("message", config.message.as_ref().map(|message| readable(&message.value.bytes))),
        ("on overlap", config.on_overlap.map(json_name)),
        ("catch up", config.catch_up.map(json_name)),
        ("catch up limit", config.catch_up_limit.map(|limit| limit.to_string())),
        ("catch up grace", config.grace.map(|grace| grace.to_string())),
        ("jitter", config.jitter.filter(|jitter| !jitter.is_zero()).map(|jitter| jitter.to_string())),
        ("starting deadline", config.starting_deadline.map(|span| span.to_string())),
        ("max attempts", config.max_attempts.map(|limit| limit.to_string())),
        ("priority", config.priority.map(|priority| priority.to_string())),
    ];
    fields.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value?))));
    fields.extend(schedule.next.iter().map(|time| ("next", time.to_string())));
    fields.extend(schedule.runs.iter().map(|run| ("run", describe_run(run))));

    let ScheduleTotals { fired, succeeded, failed, cancelled, skipped, missed, .. } = schedule.totals;
    fields.push((
        "totals",
        format!(
            "{fired} fired, {succeeded} succeeded, {failed} failed, {cancelled} cancelled, {skipped} skipped, {missed} missed"
        ),
    ));
    fields
}

pub fn run_fields(run: &ScheduleRun) -> Vec<(&'static str, String)> {
    let mut fields = vec![("run", readable(run.id.as_bytes())), ("state", json_name(run.state))];
    fields.extend(run.message_id.clone().map(|id| ("message", id)));
    fields
}

fn describe_run(run: &ScheduleRun) -> String {
    let mut words = vec![readable(run.id.as_bytes()), json_name(run.state)];
    words.extend((run.count > 1).then(|| format!("({} times in a row)", run.count)));
    words.extend(run.ended.map(|ended| format!("at {ended}")));
    words.extend(run.message_id.as_ref().map(|id| format!("(message {id})")));
    words.extend(run.attempts.map(|attempts| format!("attempts={attempts}")));
    words.extend(run.started.map(|started| format!("started={started}")));
    words.extend(run.worker.as_ref().map(|worker| format!("worker={worker:?}")));
    words.extend(run.reason.as_ref().map(|reason| format!("reason={reason:?}")));
    words.join(" ")
}

fn timing(config: &ScheduleConfig) -> String {
    match (&config.cron, config.every, config.at) {
        (Some(cron), ..) => {
            format!("{} ({})", readable(cron.as_bytes()), config.zone.as_deref().unwrap_or("UTC"))
        }
        (_, Some(every), _) => format!("every {every}"),
        (.., Some(at)) => format!("at {at}"),
        _ => String::new(),
    }
}

fn target(config: &ScheduleConfig) -> String {
    match &config.topic {
        Some(topic) => format!("topic {}", readable(topic.as_bytes())),
        None => format!("queue {}", readable(config.queue.as_deref().unwrap_or_default().as_bytes())),
    }
}

fn state(schedule: &Schedule) -> &'static str {
    if schedule.paused {
        "paused"
    } else if schedule.blocked.is_some() {
        "blocked"
    } else if schedule.next.is_empty() {
        "finished"
    } else {
        "scheduled"
    }
}
