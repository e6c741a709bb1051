//! Renews sessions on behalf of clients that wait or stay connected.

use std::time::Duration;

use coracle_raft::node::RenewError;
use coracle_store::SessionId;
use tokio::time::Instant;

use crate::App;

/// Keeps a session alive for a client that waits or stays connected.
pub struct SessionRenewer {
    pub session: SessionId,
    pub ttl: Duration,
    pub next: Instant,
    /// Until when the session is alive. This is certain only once it was opened or renewed through this node.
    pub until: Instant,
    is_confirmed: bool,
}

/// The `reason` of a lost hold whose session the leader reports as ended.
pub const SESSION_EXPIRED: &str = "session_expired";
/// The `reason` of a lost hold whose TTL ran out without a successful renewal.
pub const NOT_RENEWED: &str = "not_renewed";

/// The result of one renewal attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalAttempt {
    Renewed,
    /// The leader could not be reached. Try again later.
    RetryLater,
    /// The session has ended, or may have by now.
    Lost(&'static str),
}

impl SessionRenewer {
    /// Starts with a session that was opened or renewed by a request received at `since`.
    #[must_use]
    pub fn new(session: SessionId, ttl: Duration, since: Instant) -> Self {
        Self { session, ttl, next: since + ttl / 3, until: since + ttl, is_confirmed: true }
    }

    /// If `found`, an earlier request opened the session. Its last renewal is then unknown, so the next one is due now.
    #[must_use]
    pub fn resumed_if(self, found: bool) -> Self {
        if found { Self { next: Instant::now(), is_confirmed: false, ..self } } else { self }
    }

    #[must_use]
    pub fn is_due(&self) -> bool {
        Instant::now() >= self.next
    }

    /// Renews the session now.
    pub async fn renew(&mut self, app: &App) -> RenewalAttempt {
        let received = Instant::now();
        match app.node.renew(self.session, app.deadline().min(received + self.ttl)).await {
            Ok(valid_for) => {
                self.next = received + self.ttl / 3;
                self.until = received + valid_for;
                self.is_confirmed = true;
                RenewalAttempt::Renewed
            }
            Err(RenewError::Expired) => RenewalAttempt::Lost(SESSION_EXPIRED),
            Err(RenewError::Unavailable(_)) if Instant::now() >= self.until => {
                RenewalAttempt::Lost(NOT_RENEWED)
            }
            Err(RenewError::Unavailable(_)) => {
                self.next = Instant::now() + (self.ttl / 12).max(Duration::from_millis(100));
                RenewalAttempt::RetryLater
            }
        }
    }

    #[must_use]
    pub fn valid_for(&self) -> Duration {
        if self.is_confirmed { self.until.saturating_duration_since(Instant::now()) } else { Duration::ZERO }
    }
}
