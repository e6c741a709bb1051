//! Decides when a service registration or group membership stops retrying after 401 or 403 responses.

use std::time::Duration;

use tokio::time::Instant;

use crate::{Coracle, LossReason};

/// Tracks one run of 401 and 403 responses.
#[derive(Debug)]
pub(crate) struct RejectionTracker {
    limit: Duration,
    since: Option<Instant>,
}

impl RejectionTracker {
    /// Credentials from a file may be replaced, so they are tried for `limit`. For others, the first rejection is
    /// final.
    pub(crate) fn new(client: &Coracle, limit: Duration) -> Self {
        let limit = if client.transport.has_replaceable_identity() { limit } else { Duration::ZERO };
        Self { limit, since: None }
    }

    /// Records the rejection, if any, of a request that was sent at `sent`. Returns it as an error if it is final.
    pub(crate) fn check(&mut self, rejection: Option<LossReason>, sent: Instant) -> Result<(), LossReason> {
        match rejection {
            Some(reason) if self.since.get_or_insert(sent).elapsed() >= self.limit => Err(reason),
            _ => Ok(()),
        }
    }

    pub(crate) fn reset(&mut self) {
        self.since = None;
    }
}
