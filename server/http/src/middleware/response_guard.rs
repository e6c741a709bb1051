//! Applies access control to responses: re-checks permissions, ends waits and streams when access is revoked, and
//! writes the audit log.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::BodyDataStream;
use bytes::Bytes;
use coracle_app::ApiError;
use coracle_app::auth::{
    AuditOutcome, AuditedRequest, AuthContext, RevocationWatcher, UsageKind, denial_index,
};
use coracle_store::{Principal, Revision};
use futures::{Stream, StreamExt};
use http::header;
use http::uri::PathAndQuery;

use crate::message::{Body, Response};
use crate::middleware::event_source::EVENT_STREAM;
use crate::request::call::ClientInfo;
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HttpError, PendingProblem};
use crate::response::respond::{self, REVISION};
use crate::routes::router::MethodRoute;
use crate::state::HttpState;

/// A response extension that requests an audit log entry with this detail and, if set, on behalf of this principal.
#[derive(Clone)]
pub struct AuditNote(pub String, pub Option<Principal>);

/// What the auth middleware keeps of an authorized request in order to check its response.
pub struct AuthorizedRequest {
    pub route: &'static MethodRoute,
    pub auth: AuthContext,
    pub target: Option<PathAndQuery>,
}

impl AuthorizedRequest {
    /// Checks the response. Most responses need no [`HttpResponseGuard`] and are returned unchanged.
    pub fn finish(self, state: &HttpState, client: &Arc<ClientInfo>, response: Response) -> Response {
        let is_plain = !matches!(response.body(), Body::Streamed(_))
            && response.extensions().is_empty()
            && self.auth.expires_soon().is_none()
            && (!self.route.exposes_state() || self.auth.recheck(state).is_ok());
        if is_plain { response } else { HttpResponseGuard::new(state, client, self).finish(response) }
    }
}

/// Follows one request until its response is complete, to re-check its permissions and to audit it.
pub struct HttpResponseGuard {
    state: HttpState,
    client: Arc<ClientInfo>,
    pub auth: AuthContext,
    route: &'static MethodRoute,
    target: Option<PathAndQuery>,
    /// Whether the request must be audited and has no audit log entry yet.
    needs_audit: bool,
}

impl HttpResponseGuard {
    pub fn new(
        state: &HttpState,
        client: &Arc<ClientInfo>,
        AuthorizedRequest { route, auth, target }: AuthorizedRequest,
    ) -> Self {
        Self {
            state: state.clone(),
            client: client.clone(),
            auth,
            route,
            target,
            needs_audit: route.is_audited(state),
        }
    }

    pub fn finish(mut self, mut response: Response) -> Response {
        if let Some(wait) = respond::take_deferred(&mut response) {
            self.detach_target();
            return respond::defer(async move {
                let mut revocation = RevocationWatcher::new(&self.state, self.auth.clone());
                let waited = match self.auth.count_usage(&self.state, UsageKind::Wait) {
                    Ok(()) => revocation.run_until_revoked(wait).await,
                    Err(error) => Err(error),
                };
                let answer = waited.map_err(|error| self.interrupted(error)).flatten();
                Ok(self.finish(answer.unwrap_or_else(HttpError::into_response)))
            });
        }
        let is_stream = matches!(response.body(), Body::Streamed(_));
        let is_refused =
            response.extensions().get().is_some_and(|PendingProblem(it)| denial_index(it.code).is_some());
        let checked =
            if self.route.exposes_state() && !is_refused { self.auth.recheck(&self.state) } else { Ok(()) };
        let counted =
            || if is_stream { self.auth.count_usage(&self.state, UsageKind::Stream) } else { Ok(()) };
        if let Err(error) = checked.and_then(|()| counted()) {
            return self.audited(self.interrupted(error).into_response());
        }
        let mut response = self.audited(response);
        if is_stream && let Body::Streamed(body) = std::mem::take(response.body_mut()) {
            self.detach_target();
            let kind = response.headers().get(header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
            let sse = kind
                .filter(|it| *it != coracle_api::OCTET_STREAM.as_bytes())
                .map(|it| it == EVENT_STREAM.as_bytes());
            let revocation = RevocationWatcher::new(&self.state, self.auth.clone());
            let watched = GuardedStream {
                pieces: Some(body.into_data_stream()),
                revocation,
                guard: self,
                sse,
                is_mid_frame: false,
            };
            *response.body_mut() = Body::Streamed(axum::body::Body::from_stream(watched));
        }
        response
    }

    /// Copies the target before a long wait, because it is a slice of the connection's read buffer.
    fn detach_target(&mut self) {
        self.target = self.target.take().and_then(|target| target.as_str().parse().ok());
    }

    /// Converts an error that interrupted the request. A write may already have been applied, so its effect is unknown.
    fn interrupted(&self, error: ApiError) -> HttpError {
        if self.route.exposes_state() { error } else { error.with_unknown_effect() }.into()
    }

    /// Adds the token expiry header, and writes an audit log entry if the response calls for one.
    fn audited(&mut self, mut response: Response) -> Response {
        let expires = self.auth.expires_soon().map(|end| coracle_api::Instant::from_unix_ms(end.0));
        if let Some(value) = expires.and_then(|end| end.to_string().try_into().ok()) {
            response.headers_mut().insert(coracle_api::auth::TOKEN_EXPIRES, value);
        }
        let noted = response.extensions_mut().remove::<AuditNote>();
        let problem = response.extensions().get().map(|PendingProblem(problem)| problem);
        let refusal = problem.filter(|it| denial_index(it.code).is_some());
        if std::mem::take(&mut self.needs_audit) || noted.is_some() || refusal.is_some() {
            let revision = response.headers().get(REVISION).and_then(|it| it.to_str().ok()?.parse().ok());
            let done = AuditOutcome::Succeeded(revision.map_or_else(|| self.state.revision(), Revision));
            let AuditNote(detail, who) = noted.unwrap_or(AuditNote(String::new(), None));
            let detail = refusal.map_or(&detail, |it| &it.detail);
            self.write_audit(who.as_ref(), detail, problem.map_or(done, |it| AuditOutcome::Failed(it.code)));
        }
        response
    }

    fn write_audit(&self, who: Option<&Principal>, detail: &str, ending: AuditOutcome) {
        // Log only known parameters, because a client may have put a secret in the query by mistake.
        let target = self.target.as_ref().map_or(self.route.path, PathAndQuery::path);
        let query = self.target.as_ref().and_then(PathAndQuery::query).unwrap_or_default();
        let is_shown = |pair: &&str| AUDITED_PARAMS.contains(&pair.split('=').next().unwrap_or_default());
        let query = query.split('&').filter(is_shown).collect::<Vec<_>>().join("&");
        let what =
            format!("{} {target}{}{query}", self.route.method, if query.is_empty() { "" } else { "?" });
        let who = &who.unwrap_or(&self.auth.principal).0;
        self.state.audit(
            AuditedRequest { client: &self.client.visitor, principal: who, action: &what, detail },
            ending,
        );
    }
}

/// The query parameters that identify a request's subject and are written to the audit log.
const AUDITED_PARAMS: &[&str] = &[
    "key",
    "prefix",
    "start",
    "end",
    "all",
    "family",
    "reason",
    "revision",
    "keep",
    "in_flight",
    "items",
    "to",
    "replace",
];

impl Drop for HttpResponseGuard {
    fn drop(&mut self) {
        if self.needs_audit {
            self.write_audit(None, "", AuditOutcome::Unknown);
        }
    }
}

/// A response stream that ends with an error when the client loses its permissions.
struct GuardedStream {
    pieces: Option<BodyDataStream>,
    revocation: RevocationWatcher,
    guard: HttpResponseGuard,
    /// Whether the frames are server-sent events. `None` for a file download, which has no frames.
    sse: Option<bool>,
    /// Whether the last piece ended in the middle of a frame.
    is_mid_frame: bool,
}

impl Stream for GuardedStream {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { pieces: Some(pieces), revocation, .. } = &mut *self else { return Poll::Ready(None) };
        let error = match revocation.poll_revoked(context) {
            Poll::Ready(error) => error,
            Poll::Pending => match pieces.poll_next_unpin(context) {
                // A revocation is visible in the state before its watchers are woken, so check each piece.
                Poll::Ready(Some(Ok(piece))) => match revocation.auth.recheck(&revocation.app) {
                    Ok(()) => {
                        self.is_mid_frame = !piece.ends_with(b"\n");
                        return Poll::Ready(Some(Ok(piece)));
                    }
                    Err(error) => error,
                },
                other => return other,
            },
        };
        self.pieces = None;
        self.guard.write_audit(None, &error.detail, AuditOutcome::Failed(error.code));
        let HttpError(problem) = self.guard.interrupted(error);
        Poll::Ready(Some(match self.sse.filter(|_| !self.is_mid_frame) {
            Some(sse) => {
                let mut frames = FrameBuffer::new(sse);
                frames.error(&problem);
                Ok(frames.take())
            }
            None => Err(axum::Error::new(problem.detail)),
        }))
    }
}
