//! Formats the progress of a barrier queue for golden tests.

use std::fmt::Write as _;

use coracle_recipes::queue;

use crate::golden::script::Script;
use crate::queue::golden_commands::time;

pub fn progress(script: &Script, name: &str) -> String {
    let Some(seen) = queue::progress(script.store.view(), name) else { return "no barrier".into() };
    let mut text = format!("generation={} items={}", seen.filling.number, seen.filling.live);
    if let Some(size) = seen.barrier.size {
        let _ = write!(text, "/{size}");
    }
    if !seen.missing.is_empty() {
        let _ = write!(text, " missing={}", seen.missing.join(","));
    }
    if !seen.filling.signals.is_empty() {
        let _ = write!(text, " signals={}", seen.filling.signals.join(","));
    }
    if let Some(since) = seen.filling.since {
        let _ = write!(text, " since={}", time(since));
    }
    if let Some(deadline) = seen.filling.deadline {
        let _ = write!(text, " deadline={}", time(deadline));
    }
    if let Some(broken) = &seen.filling.broken {
        let _ = write!(text, " after broken={broken}");
    }
    if let Some(draining) = &seen.draining {
        let released = draining.released.as_ref().expect("released");
        let _ = write!(
            text,
            "\ndraining generation={} by={} left={}/{} acked={} dead={} dropped={} waiting={}",
            draining.number,
            released.cause,
            draining.live,
            released.size,
            draining.acked,
            draining.dead,
            draining.dropped,
            seen.waiting
        );
    }
    text
}
