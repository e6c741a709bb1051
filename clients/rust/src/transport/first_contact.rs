//! Decides whether to keep retrying while no attempt reaches a node.
//!
//! If the client has reached a node before, that node is probably restarting. If it never has, the URL may be wrong.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::Instant;

use super::{AttemptError, Transport};

/// The time within which a node that was just started opens its port.
const STARTUP_GRACE: Duration = Duration::from_millis(500);
/// The longest delay between attempts during that time.
const STARTUP_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Tracks whether the client has ever reached a node, and how it behaves until then.
#[derive(Debug, Default)]
pub(crate) struct FirstContact {
    fails_fast: bool,
    on_waiting: Option<fn(&str)>,
    has_reported: AtomicBool,
    is_made: AtomicBool,
}

impl FirstContact {
    pub(crate) fn new(fails_fast: bool, callback: Option<fn(&str)>) -> Self {
        Self { fails_fast, on_waiting: callback, ..Self::default() }
    }

    /// Returns a copy for another client of the same nodes.
    pub(crate) fn copy(&self) -> Self {
        Self { is_made: self.is_made().into(), ..Self::new(self.fails_fast, self.on_waiting) }
    }

    pub(super) fn is_made(&self) -> bool {
        self.is_made.load(Relaxed)
    }

    /// Returns whether the `on_waiting` callback reports the outage, so that individual attempts need not be reported.
    pub(crate) fn reports_waiting(&self) -> bool {
        self.on_waiting.is_some() && !self.is_made()
    }

    /// Reports why a call has not reached a node, or avoids an endpoint that responds.
    pub(super) fn report(&self, reason: &str) {
        if let Some(callback) = self.on_waiting {
            callback(reason);
        } else {
            tracing::warn!("{reason}");
        }
    }

    /// Records the outcome of an attempt.
    pub(super) fn record_attempt(&self, failure: Option<&AttemptError>) {
        if !self.is_made()
            && !matches!(
                failure,
                Some(AttemptError::ConnectFailed { .. } | AttemptError::Misconfigured { .. })
            )
        {
            self.is_made.store(true, Relaxed);
        }
    }
}

/// The consecutive attempts of one call that reached no node.
#[derive(Default)]
pub(crate) struct ConnectFailures {
    since: Option<Instant>,
    /// The latest failures, at most one per endpoint, newest last.
    last: Vec<AttemptError>,
    /// How many of the latest failures in a row were due to wrong settings.
    misconfigured: usize,
}

impl ConnectFailures {
    /// Records a failure. Returns the delay before the next attempt, or the failure that ends the call.
    pub(crate) fn next_delay(
        &mut self,
        transport: &Transport,
        failure: &AttemptError,
        pause: Duration,
    ) -> Result<Duration, AttemptError> {
        if !matches!(failure, AttemptError::ConnectFailed { .. } | AttemptError::Misconfigured { .. }) {
            *self = Self::default();
            return Ok(pause);
        }

        let contact = &transport.contact;
        let endpoints = transport.routes.endpoints.len();
        if self.last.len() == endpoints {
            self.last.remove(0);
        }
        self.last.push(failure.clone());

        let has_tried_all = self.last.len() == endpoints;
        let is_unfit = |failure: &AttemptError| matches!(failure, AttemptError::Misconfigured { .. });
        let most_useful = self.last.iter().find(|failure| is_unfit(failure)).unwrap_or(failure);
        self.misconfigured = if is_unfit(failure) { self.misconfigured + 1 } else { 0 };
        if transport.routes.has_tried_all(self.misconfigured) {
            return Err(most_useful.clone());
        }
        if contact.is_made() {
            return Ok(pause);
        }

        // A connect timeout may only be due to a slow name server.
        let is_silent = self
            .last
            .iter()
            .any(|failure| matches!(failure, AttemptError::ConnectFailed { is_silent: true, .. }));
        let is_early = self.since.get_or_insert_with(Instant::now).elapsed() < STARTUP_GRACE && !is_silent;
        if is_early || !has_tried_all {
            return Ok(pause.min(STARTUP_RETRY_DELAY));
        }
        if contact.fails_fast && !is_silent {
            return Err(most_useful.clone());
        }

        if !contact.has_reported.swap(true, Relaxed) {
            contact.report(&most_useful.detail());
        }
        Ok(pause)
    }
}
