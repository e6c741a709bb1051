//! What `schedule run` adds to the worker: the variables of a run, and the handling of other messages in its queue.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use coracle_client::Nack;
use coracle_client::api::queue::Message;

/// The command's variables, each with the header that it comes from.
const VARIABLES: [(&str, &str); 3] = [
    ("CORACLE_SCHEDULE", "schedule"),
    ("CORACLE_SCHEDULE_RUN", "schedule-run"),
    ("CORACLE_SCHEDULE_TIME", "schedule-time"),
];
/// The bounds of the delay with which a foreign message is requeued.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
/// The pause after a foreign message, which keeps the worker from racing through a backlog of them.
pub const PAUSE_AFTER_FOREIGN: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_mins(1);

static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);

pub fn is_run_of(schedule: &str, message: &Message) -> bool {
    message.headers.get("schedule").is_some_and(|name| name == schedule)
        && variables(message).count() == VARIABLES.len()
}

pub fn variables(message: &Message) -> impl Iterator<Item = (&'static str, &String)> {
    VARIABLES.into_iter().filter_map(|(variable, header)| Some((variable, message.headers.get(header)?)))
}

/// Returns how to requeue a foreign message. The delay lets the schedule's own messages pass. It grows with the
/// message's age, so one that has a worker reaches it soon, and one that has none is seldom received.
pub fn foreign_nack(message: &Message) -> Nack {
    let now = message.since.unwrap_or(message.sent).unix_ms();
    let age = Duration::from_millis(now.saturating_sub(message.sent.unix_ms()));
    // The message must not expire during the delay.
    let left =
        message.expires.map_or(Duration::MAX, |end| Duration::from_millis(end.unix_ms().saturating_sub(now)));
    Nack {
        uncounted: true,
        delay: Some((age / 2).clamp(MIN_DELAY, MAX_DELAY).min(left / 2)),
        reason: Some("it was received by `schedule run`, but is not from that schedule".to_owned()),
        ..Nack::default()
    }
}

pub fn warn_of_foreign(queue: &str, message: &Message) {
    if let Ok(mut last) = LAST_WARNING.lock()
        && last.is_none_or(|last| last.elapsed() >= WARN_EVERY)
    {
        *last = Some(Instant::now());
        report!(
            "coracle: warning: requeuing messages that are not from this schedule, which delays them; give the schedule a queue of its own queue={queue} message={}",
            message.id
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_with_the_age_and_ends_before_the_expiry() {
        for (since, expires, seconds) in
            [("00:00", "59:00", 1), ("00:10", "59:00", 5), ("30:00", "59:00", 30), ("30:00", "30:04", 2)]
        {
            let [sent, since, expires] =
                ["00:00", since, expires].map(|time| format!("2026-11-22T05:{time}Z"));
            let json = format!(
                r#"{{"id":"1-0","value":"a","content_type":"text/plain","deliveries":1,"sent":"{sent}","since":"{since}","expires":"{expires}"}}"#
            );
            let nack = foreign_nack(&serde_json::from_str(&json).unwrap());
            assert_eq!((nack.delay, nack.uncounted), (Some(Duration::from_secs(seconds)), true), "{json}");
        }
    }
}
