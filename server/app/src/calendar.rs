//! Converts between log time, in which the state stores all times but those of schedules, and the times of the API.
//!
//! Like the wall clock that it describes, the calendar belongs to the process. Where one process runs several nodes, as
//! in tests, it follows none of them and converts nothing.

use std::sync::OnceLock;

use coracle_api::Instant;
use coracle_raft::{Node, runtime};
use coracle_store::{Calendar, Timestamp};
use tokio::sync::watch;

static CALENDAR: OnceLock<watch::Receiver<Calendar>> = OnceLock::new();
static LOG_CLOCK: OnceLock<Box<dyn Fn() -> Option<Timestamp> + Send + Sync>> = OnceLock::new();

/// Makes this process use the corrections of a node's cluster.
pub fn follow(node: &Node) {
    CALENDAR.get_or_init(|| node.calendar());
    LOG_CLOCK.get_or_init(|| Box::new(node.log_clock()));
}

/// Returns what the clocks showed, or will show, at a log time.
#[must_use]
pub fn instant(log_time: Timestamp) -> Instant {
    Instant::from_unix_ms(CALENDAR.get().map_or(log_time, |it| it.borrow().time_at(log_time)).0)
}

/// The inverse of [`instant`].
#[must_use]
pub fn log_time(instant: Instant) -> Timestamp {
    let time = Timestamp(instant.unix_ms());
    CALENDAR.get().map_or(time, |it| it.borrow().log_time_at(time))
}

/// Returns the current log time. A node that has not had a leader yet estimates it from its wall clock.
#[must_use]
pub fn local_log_time() -> Timestamp {
    LOG_CLOCK.get().and_then(|now| now()).unwrap_or_else(|| {
        let offset = CALENDAR.get().map_or(0, |it| it.borrow().offset());
        Timestamp(runtime::wall_clock().0.saturating_sub_signed(offset.max(0)))
    })
}
