//! Renews sessions on behalf of clients, and tracks a lower bound on their remaining TTL without contacting the leader.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use coracle_raft::node::RenewError;
use coracle_store::SessionId;
use tokio::time::Instant;

use crate::App;

/// For each session renewed through this node, the time until which it is certainly alive.
pub struct RenewalTracker {
    known: Mutex<HashMap<SessionId, Instant>>,
    /// Near this number of entries, all are forgotten. The leader still knows their TTLs.
    max_sessions: usize,
}

impl RenewalTracker {
    #[must_use]
    pub fn new(max_sessions: usize) -> Self {
        Self { known: Mutex::default(), max_sessions }
    }

    /// Records an acknowledged renewal: the session is alive for `valid_for`, counted from `received`.
    pub fn record(&self, session: SessionId, received: Instant, valid_for: Duration) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        // The table grows only for unexpired entries. Leaving half of it free makes this scan rare.
        if known.len() >= known.capacity().min(self.max_sessions) {
            known.retain(|_, until| *until > received);
            if known.len() > self.max_sessions / 4 * 3 {
                known.clear();
            }
            let spare = known.len().min(self.max_sessions - known.len());
            known.reserve(spare);
        }

        let until = known.entry(session).or_insert(received);
        *until = (*until).max(received + valid_for);
    }

    /// Forgets a session that has ended.
    pub fn forget(&self, session: SessionId) {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).remove(&session);
    }

    /// The remaining TTL, if a renewal through this node is still in effect.
    pub fn valid_for(&self, session: SessionId, now: Instant) -> Option<Duration> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(&session).and_then(|until| until.checked_duration_since(now)).filter(|left| !left.is_zero())
    }
}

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
                app.renewals.record(self.session, received, valid_for);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_sessions_do_not_accumulate() {
        let renewals = RenewalTracker::new(100_000);
        let start = Instant::now();
        for second in 0..10_000 {
            renewals.record(SessionId(second), start + Duration::from_secs(second), Duration::from_secs(10));
        }
        assert!(renewals.known.lock().unwrap().len() < 100);
    }

    #[test]
    fn latest_renewal_counts_until_it_expires() {
        let renewals = RenewalTracker::new(100);
        let start = Instant::now();
        let session = SessionId(7);
        let secs = Duration::from_secs;
        assert_eq!(renewals.valid_for(session, start), None);
        renewals.record(session, start, secs(15));
        renewals.record(session, start, secs(5));
        assert_eq!(renewals.valid_for(session, start + secs(5)), Some(secs(10)));
        assert_eq!(renewals.valid_for(session, start + secs(15)), None);
        renewals.record(session, start, secs(15));
        renewals.forget(session);
        assert_eq!(renewals.valid_for(session, start), None);
    }
}
