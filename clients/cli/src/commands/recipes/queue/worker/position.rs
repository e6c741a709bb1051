//! The session in which `queue work` waits for messages.
//!
//! It keeps the worker's position between two receives, so that an idle worker writes nothing. Closing it is the only
//! way to withdraw a receive that a proxy keeps open.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Coracle, Error, Job, Queue, Session};
use tokio::time::Instant;

use super::WorkerArgs;

/// The server's default, for a queue that does not exist yet.
const DEFAULT_VISIBILITY: Duration = Duration::from_secs(30);
const MIN_TTL: Duration = Duration::from_secs(15);
const MAX_TTL: Duration = Duration::from_hours(24);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the worker assumes that the server is too old to keep its position.
const KEEP_RETRY_INTERVAL: Duration = Duration::from_mins(10);

/// How long a receive waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    For(Duration),
    /// Like `For`, if the next receive from the same queue follows at once.
    Continuing(Duration),
}

/// Messages, and the session that their deliveries depend on.
#[derive(Default)]
pub struct Received {
    pub jobs: Vec<Job>,
    pub session: Option<Session>,
}

pub struct Position<'a> {
    client: Coracle,
    options: &'a WorkerArgs,
    /// The session, and the TTL that it was opened with.
    session: RefCell<Option<(Session, Duration)>>,
    next_keep: Cell<Instant>,
}

impl<'a> Position<'a> {
    pub fn new(client: Coracle, options: &'a WorkerArgs) -> Self {
        Self { client, options, session: RefCell::default(), next_keep: Instant::now().into() }
    }

    /// Receives up to `max` messages. The result is also empty if the session has ended, which the next call replaces.
    pub async fn receive(&self, queue: &Queue, max: u32, wait: Wait) -> Result<Received, Error> {
        // With a session, the server does not apply the queue's timeout by itself.
        let config = match queue.info().await {
            Err(error) if error.error_code() == Some(ErrorCode::QueueNotFound) => None,
            info => Some(info?.full_config()),
        };
        let configured = config.as_ref().and_then(|config| config.visibility);
        let visibility = self.options.visibility.or(configured).map_or(DEFAULT_VISIBILITY, Span::as_duration);
        let is_required = config.is_some_and(|config| config.single_active);
        // The session outlasts any outage that a delivery would, unless other workers wait for it to end.
        let ttl =
            if is_required { MIN_TTL } else { (visibility.saturating_mul(3) / 2).clamp(MIN_TTL, MAX_TTL) };
        let session = match self.session(queue, ttl).await {
            // A full cluster needs its workers most.
            Err(error) if !is_required && has_no_room(&error) => None,
            session => Some(session?),
        };

        let (Wait::For(time) | Wait::Continuing(time)) = wait;
        let mut receive = queue.receive().max(max).visibility(visibility).wait(time);
        if let Some(owner) = &self.options.owner {
            receive = receive.owner(owner);
        }
        let Some(session) = session else {
            return Ok(Received { jobs: receive.await?, session: None });
        };
        receive = receive.session(session.id());
        let keeps = wait == Wait::Continuing(time) && self.next_keep.get() <= Instant::now();
        if keeps {
            receive = receive.keep_position();
        }
        let received = tokio::select! {
            biased;
            () = expiry(&session) => return Ok(Received::default()),
            received = receive.into_future() => received,
        };
        match received.as_ref().err().and_then(Error::error_code) {
            Some(ErrorCode::UnknownParameter) if keeps => {
                self.next_keep.set(Instant::now() + KEEP_RETRY_INTERVAL);
            }
            Some(ErrorCode::SessionExpired | ErrorCode::EpochChanged) => self.give_up(),
            _ => return Ok(Received { jobs: received?, session: Some(session) }),
        }
        Ok(Received::default())
    }

    pub fn has_session(&self) -> bool {
        self.session.borrow().is_some()
    }

    /// Leaves the session to the running jobs. It closes when the last of them ends.
    pub fn give_up(&self) {
        self.session.take();
    }

    /// Closes the session, which also lets another worker become the active consumer at once. Otherwise it expires.
    pub async fn close(&self) {
        if let Some((session, _)) = self.session.take() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
    }

    async fn session(&self, queue: &Queue, ttl: Duration) -> Result<Session, Error> {
        let is_usable =
            |(session, its_ttl): &(Session, Duration)| *its_ttl == ttl && !session.valid_for().is_zero();
        let current = self.session.borrow().clone();
        if let Some((session, _)) = current.filter(is_usable) {
            return Ok(session);
        }
        self.give_up();
        let session = self.client.session().name(session_name(queue)).ttl(ttl).open().await?;
        self.session.replace(Some((session.clone(), ttl)));
        Ok(session)
    }
}

/// Shortens the queue's name, which can be as long as a session's.
fn session_name(queue: &Queue) -> String {
    format!("queue work {:.100}", queue.name())
}

/// Resolves when the session is no longer valid, without the stream that [`Session::lost`] opens.
async fn expiry(session: &Session) {
    while !session.valid_for().is_zero() {
        tokio::time::sleep(session.valid_for()).await;
    }
}

fn has_no_room(error: &Error) -> bool {
    matches!(
        error.error_code(),
        Some(ErrorCode::QuotaExceeded | ErrorCode::DiskFull | ErrorCode::LimitReached)
    )
}
