//! Chooses how a worker waits: in which session, and whether it keeps its position between two receives.
//!
//! A worker has a session of its own unless it is given one. Closing it is the only way to withdraw a receive that a proxy
//! keeps open. The session is short, so deliveries are detached from it unless the server requires otherwise.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::ErrorCode;
use tokio::time::Instant;

use crate::recipes::receive::DeliverySource;
use crate::{Coracle, Error, Session, SessionState};

const TTL: Duration = Duration::from_secs(15);
/// How long a worker does without a session after the cluster had no room for one.
const SESSION_RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// How long a worker sends acknowledgements separately after a proxy has rejected them in a receive.
const FALLBACK_PERIOD: Duration = Duration::from_mins(10);
/// How long a shutdown waits for the cluster to close the session. That then continues in the background.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that a worker's receives share.
pub(super) struct WorkerPosition {
    client: Coracle,
    state: Mutex<State>,
}

struct State {
    own_session: Option<Session>,
    next_session: Instant,
    separate_acks_until: Instant,
    /// Whether the server has shown that it identifies its one consumer by a session.
    is_session_required: bool,
}

impl WorkerPosition {
    pub fn new(source: &DeliverySource) -> Self {
        let now = Instant::now();
        let state = State {
            own_session: None,
            next_session: now,
            separate_acks_until: now,
            is_session_required: false,
        };
        Self { client: source.client.clone(), state: Mutex::new(state) }
    }

    /// Returns the worker's own session, and opens it if necessary. Returns `None` if the worker has to do without.
    pub async fn own_session(&self) -> Result<Option<Session>, Error> {
        let is_required = self.is_session_required();
        let (current, next_session) = {
            let state = self.state();
            (state.own_session.clone(), state.next_session)
        };
        match current {
            Some(session) if !matches!(session.state(), SessionState::Lost(_)) => return Ok(Some(session)),
            _ => self.discard_own_session(),
        }

        if !is_required && next_session > Instant::now() {
            return Ok(None);
        }
        match self.client.session().ttl(TTL).open().await {
            Ok(session) => Ok(Some(self.state().own_session.insert(session).clone())),
            // A full cluster needs its workers most.
            Err(error) if !is_required && has_no_room(&error) => {
                self.state().next_session = Instant::now() + SESSION_RETRY_INTERVAL;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub fn has_own_session(&self) -> bool {
        self.state().own_session.is_some()
    }

    /// Leaves the session to the deliveries that are attached to it. It closes when the last of them ends.
    pub fn take_own_session(&self) -> Option<Session> {
        self.state().own_session.take()
    }

    pub fn discard_own_session(&self) {
        self.take_own_session().inspect(Session::close_later);
    }

    /// Closes the worker's own session, which withdraws its receive.
    pub async fn close(&self) {
        if let Some(session) = self.take_own_session() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
    }

    /// Whether a receive may carry acknowledgements, which must not wait for a new session.
    pub fn can_carry_acks(&self, is_session_given: bool) -> bool {
        let state = self.state();
        let now = Instant::now();
        let is_session_ready = match &state.own_session {
            Some(session) => !matches!(session.state(), SessionState::Lost(_)),
            None => is_session_given || (!state.is_session_required && state.next_session > now),
        };
        is_session_ready && state.separate_acks_until <= now
    }

    /// Keeps acknowledgements out of receives for a while.
    pub fn separate_acks(&self) {
        self.state().separate_acks_until = Instant::now() + FALLBACK_PERIOD;
    }

    pub fn is_session_required(&self) -> bool {
        self.state().is_session_required
    }

    pub fn require_session(&self) {
        self.state().is_session_required = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn has_no_room(error: &Error) -> bool {
    matches!(
        error.error_code(),
        Some(ErrorCode::QuotaExceeded | ErrorCode::DiskFull | ErrorCode::LimitReached)
    )
}
