//! Barriers: waiting at a gate, and entering and leaving cyclic and double barriers.

use std::time::Duration;

use coracle_api as api;
use coracle_api::SessionId;
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use crate::call::{ApiCall, MAX_LONG_POLL};
use crate::cleanup::{DEFAULT_CLEANUP_TIMEOUT, RetryLimit};
use crate::escape::escape;
use crate::recipes::claim_handle::{ClaimHandle, ClaimName};
use crate::{Coracle, Error, Session, WatchBuilder};

/// A handle to one barrier. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Barrier {
    client: Coracle,
    name: String,
    path: String,
    ttl: Option<api::Span>,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Barrier {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        let path = format!("/v1/barriers/{}", escape(name.as_bytes()));
        Self { client, name, path, ttl: None }
    }

    /// Sets the TTL for [`Self::create`]: the barrier is deleted this long after its last use. By default it never
    /// expires.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl.into());
        self
    }

    /// Creates the barrier. Does nothing if it already exists with the same configuration.
    pub async fn create(&self, config: &api::BarrierConfig) -> Result<api::Barrier, Error> {
        let new = api::NewBarrier { ttl: self.ttl, ..config.clone().into() };
        self.client.request_json(ApiCall::write(Method::PUT, &self.path).json(&new)?).await
    }

    /// Returns the barrier's state, including which participants are present and which are missing.
    pub async fn show(&self) -> Result<api::Barrier, Error> {
        self.client.request_json(ApiCall::get(&self.path)).await
    }

    pub async fn delete(&self) -> Result<api::Deleted, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, &self.path)).await
    }

    /// Prepares to enter the barrier as participant `id`. With [`Enter::session`] or [`Enter::ttl`], the arrival is
    /// attached to a session. Otherwise it lasts until its generation ends.
    pub fn enter(&self, id: impl Into<String>) -> Enter {
        let session = None;
        let ttl = None;
        let generation = None;
        Enter { barrier: self.clone(), id: id.into(), session, ttl, wait: Duration::ZERO, generation }
    }

    /// Leaves a double barrier and waits up to `wait` for the others to leave. If the wait times out, the result is
    /// `Ok` with [`api::Leaving::inside`] above 0. Fails with `barrier_broken` if another participant has failed, or was
    /// removed with its session.
    pub async fn leave(&self, id: &str, wait: Duration) -> Result<api::Leaving, Error> {
        self.leave_and_wait(id, wait, false).await
    }

    /// Like [`Self::leave`], but also fails if this participant was only waiting to enter.
    pub async fn leave_strict(&self, id: &str, wait: Duration) -> Result<api::Leaving, Error> {
        self.leave_and_wait(id, wait, true).await
    }

    /// Leaves a double barrier as a participant that has not finished its work, so that [`Self::leave`] fails for
    /// the others. It does not wait for them.
    pub async fn leave_failed(&self, id: &str) -> Result<api::Leaving, Error> {
        self.client.send_cleanup(self.failure_call(id, None)).await?.json()
    }

    async fn leave_and_wait(&self, id: &str, wait: Duration, is_strict: bool) -> Result<api::Leaving, Error> {
        let end = Instant::now().checked_add(wait);
        let mut generation = None;
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let call = self
                .leave_call(id, None)
                .flag("strict", is_strict)
                .waiting(left.min(MAX_LONG_POLL))
                .query_some("generation", generation);
            let response = self.client.send(call).await?;
            let leaving: api::Leaving = response.json()?;
            if response.status != StatusCode::ACCEPTED || end.is_some_and(|end| Instant::now() >= end) {
                return Ok(leaving);
            }
            generation = leaving.generation;
        }
    }

    /// Opens a gate, creating it if it does not exist.
    pub async fn open(&self) -> Result<api::Gate, Error> {
        self.client.request_json(ApiCall::write(Method::POST, format!("{}/open", self.path))).await
    }

    /// Closes a gate, creating it if it does not exist.
    pub async fn close(&self) -> Result<api::Gate, Error> {
        self.client.request_json(ApiCall::write(Method::POST, format!("{}/close", self.path))).await
    }

    /// Waits until a gate opens. An opening between two polls is not missed. [`Duration::MAX`] waits indefinitely.
    ///
    /// # Errors
    /// `barrier_waiting` or `barrier_not_found` if the wait times out.
    pub async fn wait_open(&self, wait: Duration) -> Result<api::Gate, Error> {
        let end = Instant::now().checked_add(wait);
        let mut after = None;
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let last = left <= MAX_LONG_POLL && end.is_some();
            let call = ApiCall::write(Method::POST, format!("{}/await", self.path))
                .waiting(left.min(MAX_LONG_POLL))
                .flag("keep", !last)
                .query_some("after", after);

            match self.client.send(call).await {
                Ok(response) if response.status == StatusCode::ACCEPTED => {
                    after.get_or_insert(response.json::<api::Gate>()?.revision);
                }
                Ok(response) => return response.json(),
                Err(error) if !last && error.error_code() == Some(api::ErrorCode::BarrierNotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Watches the barrier.
    pub fn watch(&self) -> WatchBuilder<api::Barrier> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(&self.path))
    }

    /// Also withdraws a waiting participant, which may have just been admitted.
    fn failure_call(&self, id: &str, session: Option<SessionId>) -> ApiCall {
        self.leave_call(id, session).flag("failed", true)
    }

    fn leave_call(&self, id: &str, session: Option<SessionId>) -> ApiCall {
        ApiCall::write(Method::POST, format!("{}/leave", self.path))
            .query("id", id)
            .query_some("session", session)
    }
}

/// A builder for entering a barrier. Finish it with [`Enter::wait_for_all`].
#[derive(Debug, Clone)]
#[must_use = "call wait_for_all() to enter the barrier"]
pub struct Enter {
    barrier: Barrier,
    id: String,
    session: Option<SessionId>,
    ttl: Option<Duration>,
    wait: Duration,
    generation: Option<u64>,
}

impl Enter {
    /// Attaches the arrival to `session`. If the session is lost, a cyclic barrier breaks for the other participants.
    pub fn session(self, session: &Session) -> Self {
        self.session_id(session.id())
    }

    /// Like [`Self::session`], with a session ID.
    pub fn session_id(mut self, session: SessionId) -> Self {
        self.session = Some(session);
        self
    }

    /// Attaches the arrival to a private session that expires `ttl` after the last request. A participant inside a
    /// double barrier is then removed.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets how long to wait. With zero, the default, entering succeeds only for the last participant.
    /// [`Duration::MAX`] waits indefinitely.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Enters the barrier and waits for all participants. Dropping the future or timing out withdraws the arrival,
    /// which breaks a cyclic barrier for the others.
    ///
    /// # Errors
    /// `barrier_broken` if the generation breaks. If participants are missing, `barrier_waiting` without a wait and
    /// [`Error::NotAcquired`] after one. See [`Error`] for other failures.
    pub async fn wait_for_all(mut self) -> Result<api::Entered, Error> {
        let end = Instant::now().checked_add(self.wait);
        let client = &self.barrier.client;
        // The server does not accept a claim name for an arrival with a private session.
        let name = if self.ttl.is_some() { ClaimName::NONE } else { ClaimName::generate(client) };
        let step_out = self.barrier.failure_call(&self.id, self.session);
        let mut handle = ClaimHandle::new(
            client,
            name,
            vec![step_out],
            RetryLimit::For(self.ttl.unwrap_or(DEFAULT_CLEANUP_TIMEOUT)),
        )
        .await;

        let result = self.poll_until(&mut handle, end).await;
        match &result {
            Err(error) if error.error_code() != Some(api::ErrorCode::BarrierBroken) => {
                handle.withdraw(error).await;
            }
            _ => handle.cancel_cleanup(),
        }
        result
    }

    async fn poll_until(
        &mut self,
        handle: &mut ClaimHandle,
        end: Option<Instant>,
    ) -> Result<api::Entered, Error> {
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let call = ApiCall::write(Method::POST, format!("{}/enter", self.barrier.path))
                .query("id", &self.id)
                .query_some("session", self.session)
                .query_some("ttl", self.ttl.map(api::Span::from))
                .waiting(left.min(MAX_LONG_POLL))
                .flag("keep", !self.wait.is_zero())
                .query_some("generation", self.generation);
            let response = handle.send(call).await?;
            if response.status != StatusCode::ACCEPTED {
                return response.json();
            }

            let entering: api::Entering = response.json()?;
            self.generation = entering.generation;
            handle.set_release_call(
                &self.barrier.failure_call(&self.id, self.session).query_some("generation", self.generation),
            );
            if end.is_some_and(|end| Instant::now() >= end) {
                let name = self.barrier.name.clone();
                return Err(Error::NotAcquired { name, position: entering.position });
            }
        }
    }
}
