//! Opens sessions, and inspects and manages the sessions of any client.

use std::time::Duration;

use coracle_api::{
    ErrorCode, OnExpire, Progress, ResultPage, Session as SessionView, SessionClosed, SessionCreate,
    SessionCreated, SessionId, SessionRenew, SessionRenewed, Span,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::cleanup::{CleanupTask, IfUnanswered, LINGER, RetryLimit, send_or_undo};
use crate::client::Meta;
use crate::keepalive::close_call;
use crate::transport::ApiResponse;
use crate::{Coracle, Error, ListQuery, Session, WatchBuilder};

/// A builder for opening a session.
#[derive(Debug, Clone)]
#[must_use = "a session is opened by open()"]
pub struct OpenSession {
    client: Coracle,
    create: SessionCreate,
}

impl OpenSession {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client, create: SessionCreate::default() }
    }

    /// Sets how long the session lives after its last renewal. The server's default is 15 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.create.ttl = Some(ttl.into());
        self
    }

    /// Sets a human-readable name in place of the [default](crate::default_session_name).
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.create.name = Some(name.into());
        self
    }

    pub fn meta(mut self, meta: Meta) -> Self {
        self.create.meta = meta;
        self
    }

    /// Sets what happens to the attached keys when the session ends.
    pub fn on_expire(mut self, on_expire: OnExpire) -> Self {
        self.create.on_expire = Some(on_expire);
        self
    }

    /// Sets how long a lock is unavailable after this session expires while holding it.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.create.lock_delay = Some(delay.into());
        self
    }

    /// Marks the session as stalled if its progress ([`Session::report`]) does not change for this long.
    pub fn stall_after(mut self, timeout: Duration) -> Self {
        self.create.stall_after = Some(timeout.into());
        self
    }

    /// Opens the session and starts renewing it in the background.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn open(mut self) -> Result<Session, Error> {
        self.create.name.get_or_insert_with(|| crate::default_session_name(""));

        let response = match open(&self.client, &self.create).await {
            // The first response was lost, and the session expired before the retry. Nothing was attached to it.
            Err(error)
                if matches!(
                    error.error_code(),
                    Some(ErrorCode::SessionExpired | ErrorCode::EpochChanged)
                ) =>
            {
                open(&self.client, &self.create).await
            }
            response => response,
        }?;
        let created: SessionCreated = response.json()?;
        let ttl = created.ttl.as_duration();
        let valid_for = created.valid_for.as_duration();
        Ok(Session::start_keepalive(self.client, created.id, ttl, valid_for, response.sent))
    }
}

/// Creates a session, and closes it again if the caller is cancelled before the response arrives.
async fn open(client: &Coracle, create: &SessionCreate) -> Result<ApiResponse, Error> {
    let closer = client.clone();
    let close = move |response: &ApiResponse| {
        let SessionCreated { id, ttl, .. } = response.json().ok()?;
        Some(CleanupTask::new(&closer, close_call(id), RetryLimit::For(ttl.as_duration())))
    };
    let call = ApiCall::write(Method::POST, "/v1/sessions").json(create)?;
    send_or_undo(client, call, LINGER, IfUnanswered::Abandon, close).await
}

/// The API to inspect and manage any client's sessions. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Sessions {
    client: Coracle,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Sessions {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Lists all sessions.
    pub async fn list(&self) -> Result<Vec<SessionView>, Error> {
        all_pages(&self.client, &ApiCall::get("/v1/sessions")).await
    }

    /// Starts a request to filter or count sessions.
    pub fn query(&self) -> ListQuery<SessionView> {
        ListQuery::new(&self.client, "/v1/sessions")
    }

    pub async fn show(&self, id: SessionId) -> Result<SessionView, Error> {
        self.client.request_json(ApiCall::get(format!("/v1/sessions/{id}"))).await
    }

    /// Closes a session, which releases everything that it holds.
    pub async fn close(&self, id: SessionId) -> Result<SessionClosed, Error> {
        self.client.request_json(close_call(id)).await
    }

    /// Renews a session once.
    #[doc(alias = "keep_alive")]
    pub async fn renew(&self, id: SessionId) -> Result<SessionRenewed, Error> {
        self.client.request_json(ApiCall::new(Method::POST, format!("/v1/sessions/{id}/renew"))).await
    }

    /// Renews a session once and reports its progress.
    pub async fn report(&self, id: SessionId, progress: Progress) -> Result<SessionRenewed, Error> {
        let body = SessionRenew { progress: Some(progress), meta: None };
        self.client
            .request_json(ApiCall::write(Method::POST, format!("/v1/sessions/{id}/renew")).json(&body)?)
            .await
    }

    /// Creates a session without renewing it in the background.
    pub async fn create(&self, create: &SessionCreate) -> Result<SessionCreated, Error> {
        open(&self.client, create).await?.json()
    }

    /// Takes over an existing session and renews it in the background.
    pub async fn attach(&self, id: SessionId) -> Result<Session, Error> {
        let ttl: Span = self.show(id).await?.ttl;
        let response =
            self.client.send(ApiCall::new(Method::POST, format!("/v1/sessions/{id}/renew"))).await?;
        let renewed: SessionRenewed = response.json()?;
        let valid_for = renewed.valid_for.as_duration();
        Ok(Session::start_keepalive(self.client.clone(), id, ttl.as_duration(), valid_for, response.sent))
    }

    /// Watches one session and what is attached to it.
    pub fn watch_one(&self, id: SessionId) -> WatchBuilder<SessionView> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(format!("/v1/sessions/{id}")))
    }

    /// Watches all sessions.
    pub fn watch(&self) -> WatchBuilder<SessionView> {
        WatchBuilder::new(self.client.clone(), ApiCall::get("/v1/sessions"))
    }
}

/// Fetches all pages of a list and returns their items.
pub(crate) async fn all_pages<T: serde::de::DeserializeOwned>(
    client: &Coracle,
    call: &ApiCall,
) -> Result<Vec<T>, Error> {
    let mut items = Vec::new();
    let mut cursor = None;
    loop {
        let page: ResultPage<T> = client.request_json(call.clone().query_some("cursor", cursor)).await?;
        items.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(items);
        }
    }
}
