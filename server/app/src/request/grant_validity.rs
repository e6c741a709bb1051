//! Determines the `valid_for` of a grant. It comes from opening the session, or from a leader that a majority has
//! confirmed during the same request. Nothing is remembered between requests.
//!
//! A request renews its session only when it arrives, because a client can freeze while it waits. The renewal travels
//! with the request's write, so it usually costs no round trip.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_api::Span;
use coracle_raft::node::RenewError;
use coracle_store::{Attach, SessionId};
use tokio::time::Instant;

use crate::{App, Caller};

/// For this long after its arrival, a request shows that its client is alive.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);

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
            caller.received.elapsed() < SIGN_OF_LIFE
                && self.may_renew_session(&caller.principal, renewal.session)
        })
    }

    /// Returns how long `session` certainly lives, for a response that grants it something. `private` is the session that
    /// the request's last write was to open, with its TTL.
    ///
    /// The result is zero if the session has ended, or no leader can be confirmed.
    pub async fn grant_validity(
        &self,
        caller: &Caller,
        private: Option<(SessionId, Span)>,
        session: SessionId,
    ) -> Span {
        if let Some((_, ttl)) = private.filter(|(opened, _)| *opened == session) {
            return ttl;
        }

        let named = caller.renewal.as_ref().filter(|renewal| renewal.session == session);
        let earlier = named.and_then(PiggybackedRenewal::confirmed);
        if let Some(earlier) = earlier.filter(|it| !it.is_due()) {
            return earlier.left();
        }

        // The node keeps a request's own session alive for as long as the request lasts.
        let sent = Instant::now();
        let deadline = if named.is_some() { caller.received + SIGN_OF_LIFE } else { self.deadline() };
        if sent < deadline && self.may_renew_session(&caller.principal, session) {
            match Box::pin(self.node.renew(session, deadline)).await {
                Ok(ttl) => return ConfirmedRenewal { sent, ttl }.left(),
                Err(RenewError::Expired) => return Span::ZERO,
                Err(RenewError::Unavailable(_)) => {}
            }
        }

        match Box::pin(self.read_barrier(self.deadline())).await {
            Ok(()) => Box::pin(self.validity_without_renewal(session)).await,
            Err(_) => earlier.map_or(Span::ZERO, ConfirmedRenewal::left),
        }
    }

    /// Returns how long a session certainly lives, counted from before a write or a read barrier that has confirmed the
    /// leader. It is for a session whose holder has shown no sign of life.
    pub async fn validity_without_renewal(&self, session: SessionId) -> Span {
        let left = self.remaining_ttls(&[session]).await.pop().flatten();
        left.map_or(Span::ZERO, Span::from)
    }
}
