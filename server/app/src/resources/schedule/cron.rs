//! Parses cron expressions and time zone names.
//!
//! Cron dialects disagree about some expressions. Those are rejected with the reason, because a guess would run a job on
//! the wrong days without anyone noticing.

use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// The maximum length of a cron expression.
const MAX_CRON_BYTES: usize = 1_024;

/// The fields of a six-field expression, and the number of values that each has.
const FIELDS: [(&str, u32); 6] =
    [("second", 60), ("minute", 60), ("hour", 24), ("day", 31), ("month", 12), ("weekday", 7)];

/// # Errors
/// A message for the user that names the cause.
pub(super) fn parse(text: &str) -> Result<Cron, String> {
    // Quartz writes a step from a start as `0/15`. A job at fixed times runs once on a day with a clock change, as in
    // Vixie cron, also if it has several of them.
    let parser = CronParser::builder().sloppy_ranges(true).fixed_time_rule(FixedTimeRule::NoWildcard).build();
    check(text)
        .and_then(|()| parser.parse(&end_weekday_steps(text)).map_err(|error| explain(&error)))
        .map_err(|cause| format!("cron: {cause}"))
}

/// Writes a step from a weekday, such as `MON/2`, as `MON-7/2`. The parser would end it on Saturday, and a stored schedule
/// would lose its Sundays.
fn end_weekday_steps(text: &str) -> String {
    let mut fields: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    let position = if fields.len() == 5 { 4 } else { 5 };
    let is_one_day = |start: &str| start.ends_with(char::is_alphanumeric) && !start.contains('-');
    let with_end = |part: &str| match part.split_once('/') {
        Some((start, step)) if is_one_day(start) => format!("{start}-7/{step}"),
        _ => part.to_owned(),
    };

    if let Some(weekday) = fields.get_mut(position) {
        *weekday = weekday.split(',').map(with_end).collect::<Vec<_>>().join(",");
    }
    fields.join(" ")
}

fn explain(error: &CronError) -> String {
    match error {
        CronError::ComponentError(cause) if cause.contains("out of bounds") => format!(
            "{cause} Minutes are 0-59, hours 0-23, days 1-31, months 1-12 and weekdays 0-7. A range must not wrap \
             around: write 22-2 as 22-23,0-2"
        ),
        other => other.to_string(),
    }
}

fn check(text: &str) -> Result<(), String> {
    if text.len() > MAX_CRON_BYTES {
        return Err(format!("the expression is too long max={MAX_CRON_BYTES} actual={}", text.len()));
    }

    let text = text.to_ascii_lowercase();
    let fields: Vec<&str> = text.split_whitespace().collect();
    match fields[..] {
        [first, ..] if first.contains("tz=") => {
            Err("give the time zone as `zone`, not in the expression".into())
        }
        ["@every", ..] => Err("give an interval as `every`, not as @every".into()),
        [
            "@yearly" | "@annually" | "@monthly" | "@weekly" | "@daily" | "@midnight" | "@hourly" | "@reboot",
        ] => Ok(()),
        [first, ..] if first.starts_with('@') => {
            Err("the names are @hourly, @daily, @weekly, @monthly and @yearly, with nothing after them"
                .into())
        }
        [_, _, "?", _, _, _] | [_, _, _, _, "?", _] => {
            Err("six fields start with the second, not end with the year as on AWS; remove the last field"
                .into())
        }
        [minute, hour, day, month, weekday] => {
            check_steps(["0", minute, hour, day, month, weekday]).and(check_days(day, weekday, false))
        }
        [second, minute, hour, day, month, weekday] | [second, minute, hour, day, month, weekday, _] => {
            check_steps([second, minute, hour, day, month, weekday]).and(check_days(day, weekday, true))
        }
        _ => Err(format!(
            "expected five fields (minute, hour, day, month, weekday), or six that start with the second, and no command fields={}",
            fields.len()
        )),
    }
}

/// Rejects a step such as `*/90` in the minutes, which would not mean every 90 minutes.
fn check_steps(fields: [&str; 6]) -> Result<(), String> {
    for (field, (unit, values)) in fields.into_iter().zip(FIELDS) {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse::<u32>().ok());
        if let Some(step) = steps.find(|step| *step > values) {
            return Err(format!(
                "a step cannot exceed {values} {unit}s; use `every` for such an interval step={step}"
            ));
        }
    }
    Ok(())
}

fn check_days(day: &str, weekday: &str, has_seconds: bool) -> Result<(), String> {
    if day.contains("l-") {
        return Err(
            "an offset from the last day, such as L-3, is not supported; use L or a day's number".into()
        );
    }

    // A leader with 0.1.6 could not read the stored schedule.
    if weekday.split(',').any(|part| part.ends_with('l') && part.contains(['-', '/']) && !part.contains('#'))
    {
        return Err("after several weekdays, write #L for the last of the month, as in MON-FRI#L".into());
    }

    let is_restricted = |field: &str| !matches!(field, "*" | "?");
    let has_number = weekday.split(',').any(|part| {
        part.split(['#', '/']).next().is_some_and(|days| days.contains(|it: char| it.is_ascii_digit()))
    });
    if day == "?" && (has_number || weekday.starts_with("*/")) {
        return Err("weekday 1 is Monday in cron and Sunday in Quartz; write weekdays as names, such as MON-FRI or FRI#2".into());
    }

    // Vixie cron takes either of two restricted fields, unless one starts with `*`. Spring always takes both.
    let dialects_differ = has_seconds || day.starts_with('*') || weekday.starts_with('*');
    if is_restricted(day) && is_restricted(weekday) && dialects_differ && !weekday.starts_with('+') {
        return Err("cron dialects disagree on whether this day and weekday must both match; write + before the weekday \
                    if they must, or use two schedules"
            .into());
    }
    Ok(())
}

/// Looks a zone up in the system's time zone data, and then in the built-in copy.
///
/// # Errors
/// A message for the user.
pub(super) fn zone(name: &str) -> Result<TimeZone, String> {
    if name == "UTC" {
        return Ok(TimeZone::UTC);
    }
    let found = jiff::tz::db().get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
    // These files of the system are no places. `localtime` would even differ between nodes.
    let is_place = |zone: &TimeZone| {
        zone.iana_name().is_some_and(|name| {
            !matches!(name, "localtime" | "posixrules" | "Factory") && !name.starts_with("right/")
        })
    };
    found.ok().filter(is_place).ok_or_else(|| {
        format!(
            "zone: unknown time zone; use an IANA name such as Europe/Berlin or America/New_York zone={name}"
        )
    })
}

/// Returns a time zone's name in its standard capitalization.
///
/// # Errors
/// A message for the user if there is no such zone.
pub fn zone_name(given: &str) -> Result<String, String> {
    Ok(zone(given.trim())?.iana_name().unwrap_or("UTC").to_owned())
}
