//! The access-control steps of a request, for every protocol. In order:
//!
//! 1. [`GuardedRequest::admit`] authenticates the client and applies its rate limit.
//! 2. [`GuardedRequest::authorize`] checks the permissions that are known before the handler runs.
//! 3. [`AuthContext::wait`] ends a waiting handler when access is revoked.
//! 4. [`ResponseGuard::recheck`] checks the permissions again, and [`ResponseGuard::audit`] logs the outcome.
//! 5. [`GuardedRequest::stream`] ends a streaming response when access is revoked.
//!
//! A protocol supplies the credentials, the permissions and a [`GuardedEndpoint`], and maps the errors to its own format.
//! [`authenticate_cached`] and [`is_authorized_by_cache`] are a synchronous shortcut for steps 1 and 2.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};

use coracle_api::ErrorCode;
use coracle_store::Revision;
use coracle_store::auth::RequiredPermission;
use futures::{Stream, StreamExt, stream};

use super::{
    AuditOutcome, AuthContext, AuthRequirement, ClientIdentity, RequestCredentials, RevocationWatcher,
    denial_index,
};
use crate::{ApiError, App};

/// What access control needs to know about the route or method of a request.
pub trait GuardedEndpoint {
    /// The name under which the dry run reports the request.
    fn name(&self) -> &'static str;
    /// The request as the audit log records it. It must not contain secrets.
    fn action(&self) -> Cow<'static, str>;
    fn authentication(&self) -> Authentication;
    /// Whether the operator uses it to set up access control, so the dry run does not report missing credentials.
    fn is_setup(&self) -> bool;
    /// Whether the response contains data that the state machine has not authorized as part of a write.
    fn exposes_state(&self) -> bool;
}

/// How an endpoint treats the credentials of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    Required,
    /// A client without a valid token is served as anonymous, and sees less.
    Optional,
    Ignored,
    /// They are ignored, and the handler checks a password in the body. Password checks have their own queue.
    PasswordInBody,
}

/// The permissions that a request needs before its handler runs.
pub type Permissions = [Option<AuthRequirement>; 2];

/// How current the policy that grants a request must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyRead {
    /// This node's copy is enough.
    Local,
    /// It includes all acknowledged writes. For operations that the state machine does not authorize.
    Linearizable,
    /// Linearizable if possible. For operations that are needed most when there is no majority.
    LinearizableOrLocal,
}

/// Authenticates a request from this node's state. On `None`, pass the credentials to [`GuardedRequest::admit`].
#[must_use]
pub fn authenticate_cached(
    app: &App,
    identity: &ClientIdentity,
    endpoint: &impl GuardedEndpoint,
    credentials: &RequestCredentials,
) -> Option<AuthContext> {
    if matches!(endpoint.authentication(), Authentication::Ignored | Authentication::PasswordInBody) {
        return Some(identity.anonymous_context());
    }
    app.authenticate_cached(identity, credentials).inspect(|auth| start_dry_run(app, endpoint, auth))
}

fn start_dry_run(app: &App, endpoint: &impl GuardedEndpoint, auth: &AuthContext) {
    if endpoint.authentication() == Authentication::Required {
        auth.start_dry_run(app, endpoint.name(), || endpoint.is_setup());
    }
}

/// Whether the rest of steps 1 and 2 succeeds from cached state, with [`PolicyRead::Local`]. If not, the request must
/// take those steps, which find the error. `permissions` returns `None` for a malformed request.
#[must_use]
pub fn is_authorized_by_cache(
    app: &App,
    auth: &AuthContext,
    permissions: impl FnOnce() -> Option<Permissions>,
    is_limit_exempt: impl FnOnce() -> bool,
) -> bool {
    let is_granted = |permission| auth.authorize_cached(app, permission).is_none();
    auth.is_anonymous()
        || (permissions().is_some_and(|all| all.into_iter().flatten().all(is_granted))
            && auth.count_request(app, is_limit_exempt).is_ok())
}

/// One request under access control: who sent it, and to which endpoint.
#[derive(Clone)]
pub struct GuardedRequest<E> {
    pub app: App,
    pub identity: Arc<ClientIdentity>,
    pub auth: AuthContext,
    pub endpoint: E,
    /// Authentication is enabled, and the client is served as anonymous under [`Authentication::Optional`].
    pub is_unauthenticated: bool,
}

impl<E: GuardedEndpoint> GuardedRequest<E> {
    /// Creates a request that has not been authenticated yet.
    #[must_use]
    pub fn new(app: App, identity: Arc<ClientIdentity>, endpoint: E) -> Self {
        Self { app, auth: identity.anonymous_context(), identity, endpoint, is_unauthenticated: false }
    }

    /// Authenticates the client and counts the request against its rate limit. `credentials` is `None` if `self.auth`
    /// already comes from [`authenticate_cached`].
    ///
    /// # Errors
    /// The credentials are invalid, the rate limit is exceeded, or the leader cannot be reached.
    pub async fn admit(
        &mut self,
        credentials: Option<&RequestCredentials>,
        is_limit_exempt: impl FnOnce() -> bool,
    ) -> Result<(), ApiError> {
        if let Some(credentials) = credentials {
            match authenticate_cached(&self.app, &self.identity, &self.endpoint, credentials) {
                Some(auth) => self.auth = auth,
                None => Box::pin(self.authenticate(credentials)).await?,
            }
        }
        self.auth.count_request(&self.app, is_limit_exempt)
    }

    async fn authenticate(&mut self, credentials: &RequestCredentials) -> Result<(), ApiError> {
        // A wrong password is never ignored, because it could then be guessed without an entry in the audit log.
        let is_optional = self.endpoint.authentication() == Authentication::Optional
            && !matches!(credentials, RequestCredentials::Password(..));
        if is_optional && !matches!(credentials, RequestCredentials::Token(_) | RequestCredentials::Jwt(_)) {
            self.is_unauthenticated = self.app.is_auth_enabled();
            return Ok(());
        }

        match self.app.authenticate(&self.identity, credentials).await {
            Ok(auth) => {
                start_dry_run(&self.app, &self.endpoint, &auth);
                self.auth = auth;
            }
            Err(_) if is_optional => self.is_unauthenticated = true,
            Err(error) => {
                // The audit log names the principal that the client claimed to be.
                self.auth = AuthContext::anonymous(self.app.claimed_principal(&self.identity, credentials));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Whether the admitted request occupies a `--max-requests` slot. Anonymous clients that send headers and no body
    /// must not use up the slots that authenticated clients need.
    #[must_use]
    pub fn needs_slot(&self) -> bool {
        match self.endpoint.authentication() {
            Authentication::Required => true,
            Authentication::Optional | Authentication::Ignored => {
                !(self.auth.is_anonymous() && self.app.is_auth_enabled())
            }
            Authentication::PasswordInBody => false,
        }
    }

    /// Requires `permissions`, according to a policy that is as current as `read` specifies.
    ///
    /// # Errors
    /// A permission is denied, or the leader cannot be reached.
    pub async fn authorize(&self, permissions: Permissions, read: PolicyRead) -> Result<(), ApiError> {
        if !self.auth.skips_checks() {
            for permission in permissions.into_iter().flatten() {
                self.auth.authorize(&self.app, permission).await?;
            }
        }
        if read == PolicyRead::Local {
            return Ok(());
        }
        match Box::pin(self.auth.recheck_linearizable(&self.app)).await {
            Err(_) if read == PolicyRead::LinearizableOrLocal => self.auth.recheck(&self.app),
            confirmed => confirmed,
        }
    }

    /// Requires a permission that only the handler can determine. `need` is evaluated only if it is checked.
    ///
    /// # Errors
    /// The permission is denied, or the leader cannot be reached.
    pub async fn require(&self, need: impl FnOnce() -> RequiredPermission) -> Result<(), ApiError> {
        if self.auth.skips_checks() { Ok(()) } else { Box::pin(self.auth.authorize(&self.app, need())).await }
    }

    /// Yields `items` while the client keeps its permissions. If it loses them, that error is audited and ends the
    /// stream.
    pub fn stream<S: Stream + Unpin>(self, items: S) -> impl Stream<Item = Result<S::Item, ApiError>> {
        let mut watcher = RevocationWatcher::new(&self.app, self.auth.clone());
        let mut items = Some(items);
        stream::poll_fn(move |context| {
            let Some(rest) = &mut items else { return Poll::Ready(None) };
            let error = match watcher.poll_revoked(context) {
                Poll::Ready(error) => error,
                Poll::Pending => {
                    let Some(item) = ready!(rest.poll_next_unpin(context)) else { return Poll::Ready(None) };
                    // A policy change is visible in the state before its watchers are woken, so check each item.
                    match self.auth.recheck(&self.app) {
                        Ok(()) => return Poll::Ready(Some(Ok(item))),
                        Err(error) => error,
                    }
                }
            };
            items = None;
            self.audit(&error.detail, AuditOutcome::Failed(error.code));
            Poll::Ready(Some(Err(error)))
        })
    }

    /// Writes an audit entry for this request.
    pub fn audit(&self, detail: &str, outcome: AuditOutcome) {
        self.app.audit(self.identity.from, &self.auth.principal.0, &self.endpoint.action(), detail, outcome);
    }

    /// Writes an audit entry if `error` is a denial, and returns whether it is.
    pub fn audit_if_denied(&self, error: &ApiError) -> bool {
        if is_denial(error.code) {
            self.audit(&error.detail, AuditOutcome::Failed(error.code));
        }
        is_denial(error.code)
    }
}

fn is_denial(code: ErrorCode) -> bool {
    denial_index(code).is_some()
}

/// The detail of an audit entry, which the handler may set. It must not contain secrets.
pub type AuditDetail = Arc<OnceLock<String>>;

/// Checks and audits the response to a request. If it is dropped first, it audits the outcome as unknown.
pub struct ResponseGuard<E: GuardedEndpoint> {
    pub request: GuardedRequest<E>,
    /// Present while an audited request has no audit entry yet.
    pub audit_detail: Option<AuditDetail>,
}

impl<E: GuardedEndpoint> ResponseGuard<E> {
    /// Checks that the client may still see the response, which failed with `error` if that is set. An error can expose
    /// state too, unless it is a denial.
    ///
    /// # Errors
    /// The client lost a permission that the request used. Send this error instead of the response.
    pub fn recheck(&self, error: Option<ErrorCode>) -> Result<(), ApiError> {
        let GuardedRequest { app, auth, endpoint, .. } = &self.request;
        if endpoint.exposes_state() && !error.is_some_and(is_denial) { auth.recheck(app) } else { Ok(()) }
    }

    /// Writes the audit entry if the request is audited or was denied. `error` is the code and the message of a failed
    /// response. `revision` returns that of a successful one, or `None` for the current revision.
    pub fn audit(&mut self, error: Option<(ErrorCode, &str)>, revision: impl FnOnce() -> Option<Revision>) {
        let request = &self.request;
        let detail = self.audit_detail.take();
        if let Some((code, message)) = error.filter(|(code, _)| is_denial(*code)) {
            request.audit(message, AuditOutcome::Failed(code));
        } else if let Some(detail) = detail {
            let outcome = match error {
                Some((code, _)) => AuditOutcome::Failed(code),
                None => AuditOutcome::Succeeded(revision().unwrap_or_else(|| request.app.revision())),
            };
            request.audit(detail.get().map_or("", String::as_str), outcome);
        }
    }
}

impl<E: GuardedEndpoint> Drop for ResponseGuard<E> {
    fn drop(&mut self) {
        if let Some(detail) = &self.audit_detail {
            self.request.audit(detail.get().map_or("", String::as_str), AuditOutcome::Unknown);
        }
    }
}
