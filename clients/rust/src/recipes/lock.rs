//! Acquires locks, semaphore permits and leadership through their wait queues, and manages locks.

mod first_try;

use std::sync::Arc;
use std::time::Duration;

use coracle_api::{
    AcquireMany, AcquiredMany, Broken, ErrorCode, Lock, LockConfig, Mode, Released, Renewed, SessionId,
    Value, Waiting,
};
use reqwest::{Method, StatusCode};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::call::{ApiCall, MAX_LONG_POLL};
use crate::claim_target::{ClaimRoutes, ClaimTarget};
use crate::cleanup::{DEFAULT_CLEANUP_TIMEOUT, RetryLimit};
use crate::escape::escape;
use crate::recipes::claim_handle::{ClaimHandle, ClaimName};
use crate::recipes::nesting::EnclosingSessions;
use crate::session::all_pages;
use crate::session_status::GrantToken;
use crate::transport::ApiResponse;
use crate::{ClaimGuard, Coracle, Error, ListQuery, LossReason, Session, WatchBuilder};

/// How often a waiter asks for its position, if it has a callback for that. Each time is a log entry.
const POSITION_REPORT_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) static LOCKS: ClaimRoutes =
    ClaimRoutes { name: "locks", acquire_verb: "acquire", release_verb: "release" };

/// The fields that all grant responses have in common.
#[derive(serde::Deserialize)]
struct GrantResponse {
    token: u64,
    #[serde(default, deserialize_with = "mode_or_shared")]
    mode: Mode,
    /// The revision of the response.
    #[serde(skip)]
    revision: Option<u64>,
}

impl GrantResponse {
    fn read(response: &ApiResponse) -> Result<Self, Error> {
        Ok(Self { revision: response.number_header("coracle-revision"), ..response.json()? })
    }
}

/// Reads a mode that a newer server has added as shared, which promises the holder the least.
fn mode_or_shared<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Mode, D::Error> {
    let mode: String = serde::Deserialize::deserialize(deserializer)?;
    Ok(if mode == Mode::Exclusive.as_str() { Mode::Exclusive } else { Mode::Shared })
}

type Callback<T> = Option<Arc<dyn Fn(&T) + Send + Sync>>;

/// A builder for acquiring a lock, permits or leadership. If no session is given, the claim has a dedicated one, which
/// ends on release.
#[derive(Clone)]
#[must_use = "nothing is claimed before acquire()"]
pub struct Acquire {
    client: Coracle,
    claim: ClaimTarget,
    session: Option<Session>,
    session_name: Option<String>,
    ttl: Option<Duration>,
    /// Additional query parameters, such as the mode, permits or priority.
    parameters: Vec<(&'static str, String)>,
    value: Option<Value>,
    owner: Option<String>,
    wait: Duration,
    on_waiting: Callback<Waiting>,
    on_error: Callback<Error>,
    within: EnclosingSessions,
}

impl Acquire {
    pub(crate) fn new(client: Coracle, claim: ClaimTarget) -> Self {
        Self {
            client,
            claim,
            session: None,
            session_name: None,
            ttl: None,
            parameters: Vec::new(),
            value: None,
            owner: None,
            wait: Duration::ZERO,
            on_waiting: None,
            on_error: None,
            within: EnclosingSessions::default(),
        }
    }

    /// Attaches the claim to `session`. A session holds a lock only once: acquiring it again returns the same hold,
    /// which ends when its last guard is released.
    pub fn session(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self
    }

    /// Sets the TTL of the dedicated session that is opened if none is given. The server's default is 15 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets the name of the dedicated session. It is then opened and closed with requests of its own, even if the object
    /// is free. Otherwise the owner identifies the holder, by default with [`crate::default_session_name`].
    pub fn session_name(mut self, name: impl Into<String>) -> Self {
        self.session_name = Some(name.into());
        self
    }

    /// Declares that the lock `outer` is not released while this one is awaited, so that a deadlock fails with
    /// `would_deadlock`. Inside [`ClaimGuard::run`], that is automatic for a lock with a dedicated session.
    pub fn within(mut self, outer: &ClaimGuard) -> Self {
        self.within = self.within.with(outer.enclosing().ids()).with([outer.session_id()]);
        self
    }

    /// Like [`Self::within`], for a lock that another process holds with this session.
    pub fn within_session(mut self, session: SessionId) -> Self {
        self.within = self.within.with([session]);
        self
    }

    /// Acquires a lock in shared mode, together with other readers.
    pub fn shared(self) -> Self {
        self.with_parameter("mode", Mode::Shared.as_str().to_owned())
    }

    /// Sets the number of semaphore permits, which are granted all at once. The default is 1.
    pub fn permits(self, permits: u64) -> Self {
        self.with_parameter("permits", permits.to_string())
    }

    /// Sets the semaphore's limit. The semaphore is created with it if it does not exist.
    pub fn limit(self, limit: u64) -> Self {
        self.with_parameter("limit", limit.to_string())
    }

    /// Sets the priority in an election. Candidates with a higher priority are elected first.
    pub fn priority(self, priority: u8) -> Self {
        self.with_parameter("priority", priority.to_string())
    }

    /// Sets a free-form description of a lock or semaphore claim, visible to clients that inspect the object.
    pub fn note(self, note: impl Into<String>) -> Self {
        self.with_parameter("note", note.into())
    }

    pub(crate) fn with_value(mut self, value: Value) -> Self {
        self.value = Some(value);
        self
    }

    fn with_parameter(mut self, name: &'static str, what: String) -> Self {
        self.parameters.retain(|(known, _)| *known != name);
        self.parameters.push((name, what));
        self
    }

    /// Sets a human-readable name for this client, shown among the holders, waiters and blockers.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.owner = Some(owner.into());
        self
    }

    /// Sets how long to wait in the wait queue. Zero, the default, tries once. [`Duration::MAX`] waits indefinitely.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets a callback that receives the position in the wait queue after 10 s, and then about once per minute.
    pub fn on_waiting(mut self, callback: impl Fn(&Waiting) + Send + Sync + 'static) -> Self {
        self.on_waiting = Some(Arc::new(callback));
        self
    }

    /// Sets a callback for the errors after which the wait starts over. Without one, they are logged.
    pub fn on_error(mut self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_error = Some(Arc::new(callback));
        self
    }

    /// Acquires the claim. Dropping the future withdraws the claim, even if it has just been granted.
    ///
    /// A waiter with a dedicated session outlasts temporary faults until its wait ends. It then rejoins the wait queue
    /// at the end.
    ///
    /// # Errors
    /// If the object is unavailable, an error such as `lock_held` without a wait, and [`Error::NotAcquired`] after one.
    /// [`Error::SessionLost`] if a given session ends first. See [`Error`] for other failures.
    pub async fn acquire(self) -> Result<ClaimGuard, Error> {
        let transport = &self.client.transport;
        let mut backoff = Backoff::default();
        // A leader that has lost its term in an outage campaigns again before it can open a session.
        let is_candidate = self.claim.routes.name == "elections" && transport.affinity.chosen().is_some();
        let rotation = &transport.rotation;
        let mut waiting_since = is_candidate.then(Instant::now);

        loop {
            let generation = rotation.generation();
            let error = match self.attempt(&mut waiting_since).await {
                Err(error) if self.session.is_none() => error,
                result => return result,
            };

            // A credential rotation has cost the waiter its session or its position. It owned nothing, so it starts over.
            if (is_session_gone(&error) || error.error_code() == Some(ErrorCode::ClaimEnded))
                && (rotation.generation() != generation || rotation.is_rejected())
            {
                continue;
            }
            if is_session_gone(&error) {
                waiting_since.get_or_insert_with(Instant::now);
            }
            let left =
                waiting_since.map_or(Duration::ZERO, |since| self.wait.saturating_sub(since.elapsed()));
            if left.is_zero() || !(error.is_temporary() || is_session_gone(&error)) {
                return Err(error);
            }

            if let Some(callback) = &self.on_error {
                callback(&error);
            } else {
                tracing::warn!(claim = %self.claim, %error, "a wait starts over after an error");
            }
            let pause = error.retry_delay(backoff.next()).min(left);
            // After closing, the next attempt fails at once.
            let _ = tokio::time::timeout(pause, self.client.lifecycle.closing()).await;
        }
    }

    async fn attempt(&self, waiting_since: &mut Option<Instant>) -> Result<ClaimGuard, Error> {
        if self.tries_first() {
            match self.try_once().await {
                Err(error) if is_busy(&error) && !self.wait.is_zero() => {}
                // The session may have ended while the grant was in transit.
                Ok(guard) if guard.check().is_err() => {
                    waiting_since.get_or_insert_with(Instant::now);
                    return Err(Error::SessionLost(guard.lost().await));
                }
                result => return result,
            }
        }

        let (session, own) = match &self.session {
            Some(session) => (session.clone(), false),
            None => (self.open_session().await?, true),
        };

        let name = ClaimName::generate(&self.client);
        let release = self.claim.release(session.id());
        let mut handle =
            ClaimHandle::new(&self.client, name, vec![release], RetryLimit::WhileAlive(session.liveness()))
                .await;

        let end = waiting_since.get_or_insert_with(Instant::now).checked_add(self.wait);
        let result = tokio::select! {
            biased;
            reason = session.wait_for_loss(None) => Err(Error::SessionLost(reason)),
            result = self.wait_for_grant(&mut handle, session.id(), end) => result,
        };

        match result {
            Ok(granted) => Ok(self.guard(handle, &granted, session, own)),
            Err(error) if own => {
                handle.cancel_cleanup();
                session.close_after(Some(&error)).await;
                Err(error)
            }
            Err(error) => {
                handle.withdraw(&error).await;
                Err(error)
            }
        }
    }

    fn guard(
        &self,
        mut handle: ClaimHandle,
        granted: &GrantResponse,
        session: Session,
        own: bool,
    ) -> ClaimGuard {
        let &GrantResponse { token, mode, revision } = granted;
        handle.set_release_call(&self.claim.release(session.id()).query("token", token.to_string()));
        let grant = GrantToken { token, revision: revision.unwrap_or(token) };
        ClaimGuard::new(handle, self.claim.clone(), grant, mode, session, own).nested_in(self.within.clone())
    }

    fn write_call(&self) -> ApiCall {
        ApiCall::write(Method::POST, self.claim.path(self.claim.routes.acquire_verb))
    }

    fn with_options(&self, call: ApiCall, owner: Option<&str>) -> ApiCall {
        let mut call = call.query_some("owner", owner);
        for (name, what) in &self.parameters {
            call = call.query(name, what);
        }
        if self.claim.is_lock() {
            call = EnclosingSessions::current().with(self.within.ids()).apply_to(call);
        }
        if let Some(value) = &self.value {
            call = call.body(value.bytes.clone(), &value.content_type);
        }
        call
    }

    async fn open_session(&self) -> Result<Session, Error> {
        let mut open = self.client.session();
        if let Some(ttl) = self.ttl {
            open = open.ttl(ttl);
        }
        if let Some(name) = self.session_name.as_ref().or(self.owner.as_ref()) {
            open = open.name(name);
        }
        open.open().await
    }

    /// Long-polls until the claim is granted or the wait ends. The position belongs to the session, so each poll may go
    /// to a different node, and a repeated poll returns the hold that was already granted.
    async fn wait_for_grant(
        &self,
        handle: &mut ClaimHandle,
        session: SessionId,
        end: Option<Instant>,
    ) -> Result<GrantResponse, Error> {
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let call =
                self.write_call().query("session", session.to_string()).waiting(left.min(MAX_LONG_POLL));
            let call = self.with_options(call.flag("keep", !self.wait.is_zero()), self.owner.as_deref());

            let credentials = self.client.transport.rotation.generation();
            let response = handle.send(call).await?;
            if response.status != StatusCode::ACCEPTED {
                return GrantResponse::read(&response);
            }

            let waiting: Waiting = response.json()?;
            if let Some(callback) = &self.on_waiting {
                callback(&waiting);
            }
            if end.is_some_and(|end| Instant::now() >= end) {
                return Err(Error::NotAcquired { name: self.claim.name.clone(), position: waiting.position });
            }

            let report_at = self.on_waiting.is_some().then(|| Instant::now() + POSITION_REPORT_INTERVAL);
            let until = end.into_iter().chain(report_at).min();
            tokio::select! {
                () = wait_for_change(&self.client, session, response.number_header("coracle-revision"), until) => {}
                // The position depends on the token of the latest acquire.
                () = self.client.transport.rotation.replaced_after(credentials) => {}
            }
        }
    }
}

/// Continues a wait by reading, because each acquire is a log entry. Returns once the session may have changed, as it does
/// with a grant, or when one more step would reach `until`.
async fn wait_for_change(
    client: &Coracle,
    session: SessionId,
    mut after: Option<u64>,
    until: Option<Instant>,
) {
    while let Some(revision) =
        after.filter(|_| until.is_none_or(|until| Instant::now() + MAX_LONG_POLL < until))
    {
        let call = ApiCall::get(format!("/v1/sessions/{session}")).query("after", revision.to_string());
        let response = client.send(call.waiting(MAX_LONG_POLL)).await.ok();
        let unchanged = response.filter(|response| response.status == StatusCode::NOT_MODIFIED);
        after = unchanged.and_then(|response| response.number_header("coracle-revision"));
    }
}

fn is_busy(error: &Error) -> bool {
    matches!(error.error_code(), Some(ErrorCode::LockHeld | ErrorCode::PermitsExhausted))
}

fn is_session_gone(error: &Error) -> bool {
    matches!(error, Error::SessionLost(reason) if *reason != LossReason::Closed)
        || matches!(error.error_code(), Some(ErrorCode::SessionExpired | ErrorCode::SessionNotFound))
}

impl std::fmt::Debug for Acquire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Acquire({:?})", self.claim)
    }
}

/// The API to inspect and manage any client's locks. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Locks {
    client: Coracle,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Locks {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Lists all locks that are held, waited for or configured.
    pub async fn list(&self) -> Result<Vec<Lock>, Error> {
        self.list_prefix("").await
    }

    /// Like [`Self::list`], for names that start with `prefix`. It requires permission only on those names.
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<Lock>, Error> {
        let prefix = Some(prefix).filter(|it| !it.is_empty());
        all_pages(&self.client, &ApiCall::get("/v1/locks").query_some("prefix", prefix)).await
    }

    /// Starts a request to filter or count locks.
    pub fn query(&self) -> ListQuery<Lock> {
        ListQuery::new(&self.client, "/v1/locks")
    }

    /// Returns a lock's holders, and its waiters in the order in which they will be granted.
    pub async fn show(&self, name: &str) -> Result<Lock, Error> {
        self.client.request_json(ApiCall::get(lock_path(name))).await
    }

    /// Forcibly ends all holds, and grants the lock to the next waiters. The old fencing tokens become invalid
    /// immediately.
    pub async fn break_holds(&self, name: &str, reason: &str) -> Result<Broken, Error> {
        self.client
            .request_json(ApiCall::write(Method::DELETE, lock_path(name)).query("reason", reason))
            .await
    }

    /// Like [`Self::break_holds`], but fails with `fence_stale` if a holder has a fencing token greater than
    /// `max_token`. Pass the greatest token that you saw, so that a later holder is never affected.
    pub async fn break_holds_up_to(&self, name: &str, reason: &str, max_token: u64) -> Result<Broken, Error> {
        let call = ApiCall::write(Method::DELETE, lock_path(name)).query("reason", reason);
        self.client.request_json(call.query("max_token", max_token.to_string())).await
    }

    /// Transfers a hold from one session to another, bypassing the wait queue.
    pub async fn transfer(&self, name: &str, from: SessionId, to: SessionId) -> Result<Renewed, Error> {
        let call = ApiCall::write(Method::POST, lock_path(name) + "/transfer")
            .query("session", from.to_string())
            .query("to", to.to_string());
        self.client.request_json(call).await
    }

    /// Releases a session's hold, or removes it from the wait queue.
    pub async fn release(&self, name: &str, session: SessionId) -> Result<Released, Error> {
        self.client.request_json(ClaimTarget::new(&LOCKS, name).release(session)).await
    }

    /// Changes a lock's settings. Those that are `None` keep their values, and zero is the default of each.
    pub async fn configure(&self, name: &str, config: &LockConfig) -> Result<Lock, Error> {
        self.client.request_json(ApiCall::settings(lock_path(name), &[]).json(config)?).await
    }

    /// Acquires several locks atomically: all or none. The caller must keep `session` alive. Dropping the future
    /// withdraws the claims.
    pub async fn acquire_all(
        &self,
        session: SessionId,
        locks: &AcquireMany,
        wait: Duration,
    ) -> Result<AcquiredMany, Error> {
        let call =
            ApiCall::write(Method::POST, "/v1/locks").query("session", session.to_string()).waiting(wait);
        let call = EnclosingSessions::current().apply_to(call.json(locks)?);

        let releases =
            locks.items.iter().map(|lock| ClaimTarget::new(&LOCKS, &*lock.name).release(session)).collect();
        let mut handle = ClaimHandle::new(
            &self.client,
            ClaimName::generate(&self.client),
            releases,
            RetryLimit::For(DEFAULT_CLEANUP_TIMEOUT),
        )
        .await;

        let result = handle.send(call).await.and_then(|response| response.json());
        match &result {
            Ok(_) => handle.cancel_cleanup(),
            Err(error) => handle.withdraw(error).await,
        }
        result
    }

    /// Watches one lock.
    pub fn watch(&self, name: &str) -> WatchBuilder<Lock> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(lock_path(name)))
    }
}

pub(crate) fn lock_path(name: &str) -> String {
    format!("/v1/locks/{}", escape(name.as_bytes()))
}
