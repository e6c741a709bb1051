//! Chooses how a worker waits: in which session, and whether it keeps its position between two receives.
//!
//! A worker has a session of its own unless it is given one. Closing it is the only way to withdraw a receive that a proxy
//! keeps open.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::ErrorCode;
use tokio::time::Instant;

use crate::{Coracle, Error, Session, SessionState};

const MIN_TTL: Duration = Duration::from_secs(15);
const MAX_TTL: Duration = Duration::from_hours(24);
/// More handlers would come close to the 1,000 items that can be attached to a session.
const MAX_CONCURRENCY: usize = 900;
/// How long a worker does without a session after the cluster had no room for one.
const SESSION_RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// How long a worker assumes that the server is too old to keep its position.
const KEEP_RETRY_INTERVAL: Duration = Duration::from_mins(10);
/// How long a shutdown waits for the cluster to close the session. That then continues in the background.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that a worker's receives share.
pub(super) struct WorkerPosition {
    client: Coracle,
    /// The TTL of the worker's own session, if it may have one.
    ttl: Option<Duration>,
    state: Mutex<State>,
}

struct State {
    own_session: Option<Session>,
    next_session: Instant,
    next_keep: Instant,
}

impl WorkerPosition {
    pub fn new(client: Coracle, visibility: Duration, concurrency: usize) -> Self {
        // With a renewal every third of this TTL, the session outlasts any outage that a delivery would.
        let ttl = (visibility.saturating_mul(3) / 2).clamp(MIN_TTL, MAX_TTL);
        let state = State { own_session: None, next_session: Instant::now(), next_keep: Instant::now() };
        Self { client, ttl: (concurrency <= MAX_CONCURRENCY).then_some(ttl), state: Mutex::new(state) }
    }

    /// Returns the worker's own session, and opens it if necessary. Returns `None` if the worker has to do without.
    pub async fn own_session(&self) -> Result<Option<Session>, Error> {
        let (current, next_session) = {
            let state = self.state();
            (state.own_session.clone(), state.next_session)
        };
        match current {
            Some(session) if !matches!(session.state(), SessionState::Lost(_)) => return Ok(Some(session)),
            _ => self.discard_own_session(),
        }

        let Some(ttl) = self.ttl.filter(|_| next_session <= Instant::now()) else { return Ok(None) };
        match self.client.session().ttl(ttl).open().await {
            Ok(session) => Ok(Some(self.state().own_session.insert(session).clone())),
            // A full cluster needs its workers most.
            Err(error) if has_no_room(&error) => {
                self.state().next_session = Instant::now() + SESSION_RETRY_INTERVAL;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub fn has_own_session(&self) -> bool {
        self.state().own_session.is_some()
    }

    pub fn discard_own_session(&self) {
        let session = self.state().own_session.take();
        session.inspect(Session::close_later);
    }

    /// Closes the worker's own session, which withdraws its receive and requeues its deliveries without counting them.
    pub async fn close(&self) {
        let session = self.state().own_session.take();
        if let Some(session) = session {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
    }

    pub fn may_keep(&self) -> bool {
        self.state().next_keep <= Instant::now()
    }

    pub fn note_keep_rejected(&self) {
        self.state().next_keep = Instant::now() + KEEP_RETRY_INTERVAL;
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
