//! Decides whether to keep retrying while no attempt reaches a node.
//!
//! If the client has reached a node before, that node is probably restarting. If it never has, the URL may be wrong.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::{Failure, Transport};

/// The time within which a node that was just started opens its port.
const GRACE: Duration = Duration::from_millis(500);
/// The longest delay between attempts during that time.
const STEP: Duration = Duration::from_millis(100);

/// Tracks whether the client has ever reached a node, and how it behaves until then.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    fails_fast: bool,
    tell: Option<fn(&str)>,
    is_told: AtomicBool,
    is_made: AtomicBool,
}

impl Contact {
    pub(crate) fn new(fails_fast: bool, tell: Option<fn(&str)>) -> Self {
        Self { fails_fast, tell, ..Self::default() }
    }

    /// Returns a copy for another client of the same nodes.
    pub(crate) fn copy(&self) -> Self {
        Self { is_made: self.is_made().into(), ..Self::new(self.fails_fast, self.tell) }
    }

    pub(super) fn is_made(&self) -> bool {
        self.is_made.load(Relaxed)
    }

    /// Returns whether the `on_waiting` callback reports the outage, so that individual attempts need not be reported.
    pub(crate) fn speaks_for_itself(&self) -> bool {
        self.tell.is_some() && !self.is_made()
    }

    /// Reports why a call avoids an endpoint that responds.
    pub(super) fn report(&self, reason: &str) {
        if let Some(tell) = self.tell {
            tell(reason);
        }
    }

    /// Records the outcome of an attempt.
    pub(super) fn note(&self, failure: Option<&Failure>) {
        if !self.is_made() && !matches!(failure, Some(Failure::Absent { .. } | Failure::Unfit { .. })) {
            self.is_made.store(true, Relaxed);
        }
    }
}

/// The consecutive attempts of one call that reached no node.
#[derive(Default)]
pub(crate) struct Misses {
    since: Option<Instant>,
    /// The latest failures, at most one per endpoint, newest last.
    last: Vec<Failure>,
}

impl Misses {
    /// Records a failure. Returns the delay before the next attempt, or the failure that ends the call.
    pub(crate) fn judge(
        &mut self,
        transport: &Transport,
        failure: &Failure,
        pause: Duration,
    ) -> Result<Duration, Failure> {
        if !matches!(failure, Failure::Absent { .. } | Failure::Unfit { .. }) {
            *self = Self::default();
            return Ok(pause);
        }
        let (contact, endpoints) = (&transport.contact, transport.routes.endpoints.len());
        if self.last.len() == endpoints {
            self.last.remove(0);
        }
        self.last.push(failure.clone());
        let has_tried_all = self.last.len() == endpoints;
        let is_unfit = |failure: &Failure| matches!(failure, Failure::Unfit { .. });
        let telling = self.last.iter().find(|failure| is_unfit(failure)).unwrap_or(failure);
        if has_tried_all && self.last.iter().all(is_unfit) {
            return Err(telling.clone());
        }
        if contact.is_made() {
            return Ok(pause);
        }
        // A connect timeout may only be due to a slow name server.
        let is_silent =
            self.last.iter().any(|failure| matches!(failure, Failure::Absent { is_silent: true, .. }));
        let is_early = self.since.get_or_insert_with(Instant::now).elapsed() < GRACE && !is_silent;
        if is_early || !has_tried_all {
            return Ok(pause.min(STEP));
        }
        if contact.fails_fast && !is_silent {
            return Err(telling.clone());
        }
        if let Some(tell) = contact.tell.filter(|_| !contact.is_told.swap(true, Relaxed)) {
            tell(&telling.detail());
        }
        Ok(pause)
    }
}
