//! The session in which `queue work` waits for messages.
//!
//! It keeps the worker's position between two receives, so that an idle worker writes nothing. Closing it is the only
//! way to withdraw a receive that a proxy keeps open. Deliveries outlast it, except in a `single_active` queue.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Coracle, Error, Job, Queue, Session};
use tokio::time::Instant;

use super::WorkerArgs;

/// The server's default, for a queue that does not exist yet.
const DEFAULT_VISIBILITY: Duration = Duration::from_secs(30);
const TTL: Duration = Duration::from_secs(15);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the worker assumes that the server is too old for `keep` and `detach`.
const LEGACY_INTERVAL: Duration = Duration::from_mins(10);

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
    session: RefCell<Option<Session>>,
    legacy_until: Cell<Instant>,
}

impl<'a> Position<'a> {
    pub fn new(client: Coracle, options: &'a WorkerArgs) -> Self {
        Self { client, options, session: RefCell::default(), legacy_until: Instant::now().into() }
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
        let is_legacy = self.legacy_until.get() > Instant::now();
        let session = if is_legacy && !is_required {
            None
        } else {
            match self.session(queue).await {
                // A full cluster needs its workers most.
                Err(error) if !is_required && has_no_room(&error) => None,
                session => Some(session?),
            }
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
        let keeps = wait == Wait::Continuing(time) && !is_legacy;
        if keeps {
            receive = receive.keep_position();
        }
        if !is_required {
            receive = receive.detach();
        }

        let received = tokio::select! {
            biased;
            () = expiry(&session), if is_required => return Ok(Received::default()),
            received = receive.into_future() => received,
        };
        match received.as_ref().err().and_then(Error::error_code) {
            Some(ErrorCode::UnknownParameter) if keeps || !is_required => {
                self.legacy_until.set(Instant::now() + LEGACY_INTERVAL);
            }
            Some(ErrorCode::SessionExpired | ErrorCode::EpochChanged) => self.give_up(),
            _ => {
                let jobs = received?;
                let is_attached = jobs.iter().any(|job| job.message().session.is_some());
                return Ok(Received { jobs, session: is_attached.then_some(session) });
            }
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
    /// Then cancels the last `receive`, and waits until any messages that were in transit are requeued.
    pub async fn close<R>(&self, receive: R) {
        let end = Instant::now() + CLOSE_TIMEOUT;
        if let Some(session) = self.session.take() {
            let _ = tokio::time::timeout_at(end, session.close()).await;
        }

        drop(receive);
        let _ = tokio::time::timeout_at(end, self.client.close()).await;
    }

    async fn session(&self, queue: &Queue) -> Result<Session, Error> {
        let current = self.session.borrow().clone();
        if let Some(session) = current.filter(|session| !session.valid_for().is_zero()) {
            return Ok(session);
        }
        self.give_up();
        let name = coracle_client::default_session_name(&format!("queues/{}", queue.name()));
        let session = self.client.session().name(name).ttl(TTL).open().await?;
        self.session.replace(Some(session.clone()));
        Ok(session)
    }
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
