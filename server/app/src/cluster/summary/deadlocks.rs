//! Remembers the last lock requests through this node that were rejected because they would have deadlocked.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use coracle_api::{self as api, RejectedDeadlock};
use coracle_recipes::lock::{self, DeadlockLink};
use coracle_recipes::{self as recipes, auth};
use coracle_store::{Rejection, Reply};

use crate::attention::quoted;
use crate::auth::ReadFilter;

const RETAINED: usize = 10;
/// The number of steps of a cycle that are kept.
const RETAINED_STEPS: usize = 10;

/// The newest deadlock comes first.
#[derive(Default)]
pub(crate) struct DeadlockLog(Mutex<VecDeque<Deadlock>>);

struct Deadlock {
    time: api::Instant,
    steps: Vec<DeadlockLink>,
    is_truncated: bool,
}

impl DeadlockLog {
    /// Records the reply to a write if it is the rejection of a deadlock.
    pub fn observe(&self, reply: &Reply) {
        if let Err(Rejection::Program(bytes)) = &reply.result
            && !reply.replayed
            && let Ok(recipes::Rejection::Lock(lock::Rejection::WouldDeadlock(cycle))) =
                recipes::Rejection::decode(bytes)
        {
            self.record(cycle);
        }
    }

    fn record(&self, mut steps: Vec<DeadlockLink>) {
        let is_truncated = steps.len() > RETAINED_STEPS;
        steps.truncate(RETAINED_STEPS);
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Otherwise one client that retries would displace all other deadlocks.
        log.retain(|earlier| earlier.steps != steps);
        log.truncate(RETAINED - 1);
        log.push_front(Deadlock { time: super::now(), steps, is_truncated });
    }

    /// Describes each deadlock without the locks that the caller may not read, and without their waiters.
    pub(super) fn visible(&self, filter: &ReadFilter) -> Vec<RejectedDeadlock> {
        let is_visible = |name: &str| filter.allows_names(|| Some(auth::object(lock::RESOURCE_TYPE, name)));
        let log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        log.iter().map(|deadlock| deadlock.describe(is_visible)).collect()
    }
}

impl Deadlock {
    fn describe(&self, is_visible: impl Fn(&str) -> bool) -> RejectedDeadlock {
        let steps: Vec<_> = self.steps.iter().filter(|step| is_visible(&step.lock)).collect();
        let wait = |step: &&DeadlockLink| match &*step.owner {
            "" => format!("session `{}` waits for {}", step.session, quoted(&step.lock)),
            owner => format!("{} waits for {}", quoted(owner), quoted(&step.lock)),
        };
        let mut waits: Vec<_> = steps.iter().map(wait).collect();
        if self.is_truncated || steps.len() < self.steps.len() || steps.is_empty() {
            waits.push("sessions wait for locks that are not shown".to_owned());
        }
        let message = format!(
            "A request was rejected because it would have caused a deadlock in which {}. Acquire these locks in the \
             same order everywhere, or together in one request.",
            waits.join(" and ")
        );
        RejectedDeadlock::new(self.time, message, steps.iter().map(|step| step.lock.to_string()).collect())
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::SessionId;

    use super::*;

    #[test]
    fn the_log_is_bounded_and_a_retry_displaces_nothing() {
        let log = DeadlockLog::default();
        for session in (1..=12).chain([5; 20]) {
            log.record(vec![DeadlockLink {
                session: SessionId(session),
                owner: "".into(),
                lock: "a".into(),
            }]);
        }
        let sessions: Vec<_> = log.0.lock().unwrap().iter().map(|it| it.steps[0].session.0).collect();
        assert_eq!(sessions, [5, 12, 11, 10, 9, 8, 7, 6, 4, 3]);
    }
}
