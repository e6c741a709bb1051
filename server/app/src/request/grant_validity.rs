//! Determines the `valid_for` of a grant. It comes from opening the session, or from a renewal that the leader has
//! confirmed to the same request. Nothing is remembered between requests.
//!
//! The renewal travels with the request's write, so it usually costs no round trip.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_api::Span;
use coracle_raft::node::RenewError;
use coracle_store::{Attach, SessionId, Store};
use tokio::time::Instant;

use crate::{App, Caller};

/// The renewal that the writes of one request carry. Clones share its result.
#[derive(Debug, Clone)]
pub struct PiggybackedRenewal {
    pub(crate) session: SessionId,
    confirmed: Arc<Mutex<Option<ConfirmedRenewal>>>,
}

/// A session lives for at least `ttl` from `sent`.
#[derive(Debug, Clone, Copy)]
struct ConfirmedRenewal {
    sent: Instant,
    ttl: Duration,
}

impl PiggybackedRenewal {
    pub(crate) fn confirm(&self, sent: Instant, ttl: Duration) {
        *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner) = Some(ConfirmedRenewal { sent, ttl });
    }

    fn confirmed(&self) -> Option<ConfirmedRenewal> {
        *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConfirmedRenewal {
    /// Whether the holder would renew again by now.
    fn is_due(self) -> bool {
        self.sent.elapsed() >= self.ttl / 3
    }

    fn left(self) -> Span {
        self.ttl.saturating_sub(self.sent.elapsed()).into()
    }
}

impl Caller {
    /// The caller for writes that also renew the session that `attach` names, if it names one.
    #[must_use]
    pub fn renewing(self, attach: &Attach) -> Self {
        let Attach::Session(session) = *attach else { return self };
        Self { renewal: Some(PiggybackedRenewal { session, confirmed: Arc::default() }), ..self }
    }
}

impl App {
    /// Takes the renewal that the caller's next write can carry.
    pub(crate) fn take_renewal(&self, caller: &mut Caller) -> Option<PiggybackedRenewal> {
        caller.renewal.take().filter(|renewal| {
            self.node.read(Store::level).writes_carry_renewals()
                && self.may_renew_session(&caller.principal, renewal.session)
        })
    }

    /// Returns how long `session` certainly lives, for a response that grants it something. `private` is the session that
    /// the request's last write was to open, with its TTL. Any other session is renewed, unless a write has just done that.
    ///
    /// The result is zero if the session has ended, the caller may not renew it, or no leader confirms a renewal.
    pub async fn grant_validity(
        &self,
        caller: &Caller,
        private: Option<(SessionId, Span)>,
        session: SessionId,
    ) -> Span {
        if let Some((_, ttl)) = private.filter(|(opened, _)| *opened == session) {
            return ttl;
        }

        let piggybacked = caller.renewal.as_ref().filter(|renewal| renewal.session == session);
        let earlier = piggybacked.and_then(PiggybackedRenewal::confirmed);
        let earlier_validity = || earlier.map_or(Span::ZERO, ConfirmedRenewal::left);
        if earlier.is_some_and(|it| !it.is_due()) || !self.may_renew_session(&caller.principal, session) {
            return earlier_validity();
        }

        let sent = Instant::now();
        match Box::pin(self.node.renew(session, self.deadline())).await {
            Ok(ttl) => ConfirmedRenewal { sent, ttl }.left(),
            Err(RenewError::Expired) => Span::ZERO,
            Err(RenewError::Unavailable(_)) => earlier_validity(),
        }
    }

    /// Returns how long a session certainly lives, after a write that gave it something without its holder's request. That
    /// shows no sign of life, so it renews nothing.
    pub async fn validity_without_renewal(&self, session: SessionId) -> Span {
        let left = self.remaining_ttls(&[session]).await.pop().flatten();
        left.map_or(Span::ZERO, Span::from)
    }
}
