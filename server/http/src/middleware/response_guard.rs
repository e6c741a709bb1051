//! Applies the [pipeline](coracle_app::auth::pipeline)'s checks to an HTTP response, and maps their errors to problems
//! and stream frames.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use coracle_app::ApiError;
use coracle_app::auth::pipeline::{AuditDetail, GuardedRequest, ResponseGuard};
use coracle_app::auth::{AuthContext, UsageKind};
use coracle_app::calendar::instant;
use coracle_store::Revision;
use futures::StreamExt;
use http::{HeaderValue, header};

use crate::endpoint::Endpoint;
use crate::message::is_stream;
use crate::middleware::endpoint::HttpEndpoint;
use crate::middleware::event_source::EVENT_STREAM;
use crate::response::AuditNote;
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HttpError, PendingProblem};
use crate::response::respond::{self, REVISION};

const JSON: &str = "application/json";

/// Returns the response to send: `response` once it has been checked and audited, or the error that replaces it.
pub fn finish(mut guard: ResponseGuard<HttpEndpoint>, mut response: Response) -> Response {
    let route = guard.request.endpoint.route;
    if let Some(wait) = respond::take_deferred(&mut response) {
        guard.request.endpoint.detach_target();
        return respond::defer(async move {
            let waited = guard.request.auth.wait(&guard.request.app, wait).await;
            let result = waited.map_err(|error| interrupted(route, error)).flatten();
            Ok(finish(guard, result.unwrap_or_else(HttpError::into_response)))
        });
    }

    let is_stream = is_stream(response.body());
    let GuardedRequest { app, auth, .. } = &guard.request;
    let checked =
        guard.recheck(response.extensions().get().map(|PendingProblem(problem)| problem.error_code()));
    // A large JSON document is sent in chunks, but does not stay open.
    let is_counted = is_stream && response.headers().get(header::CONTENT_TYPE).is_none_or(|it| it != JSON);
    let counted = || if is_counted { auth.count_usage(app, UsageKind::Stream) } else { Ok(()) };
    if let Err(error) = checked.and_then(|()| counted()) {
        return audited(&mut guard, interrupted(route, error).into_response());
    }

    let mut response = audited(&mut guard, response);
    if is_stream {
        let body = std::mem::take(response.body_mut());
        guard.request.endpoint.detach_target();
        let body = guarded_body(guard.request.clone(), body, response.headers().get(header::CONTENT_TYPE));
        *response.body_mut() = body;
    }
    response
}

/// Converts an error that interrupted the request. A write may already have been applied, so its effect is unknown.
fn interrupted(route: &Endpoint, error: ApiError) -> HttpError {
    if route.exposes_state { error } else { error.with_unknown_effect() }.into()
}

/// Adds the token expiry header, and writes an audit log entry if the response calls for one.
pub fn audited(guard: &mut ResponseGuard<HttpEndpoint>, mut response: Response) -> Response {
    let expires = guard.request.auth.expires_soon().map(instant);
    if let Some(value) = expires.and_then(|end| end.to_string().try_into().ok()) {
        response.headers_mut().insert(coracle_api::auth::TOKEN_EXPIRES, value);
    }
    if let Some(AuditNote(detail, principal)) = response.extensions_mut().remove() {
        guard.audit_detail = Some(AuditDetail::new(detail.into()));
        if let Some(principal) = principal {
            guard.request.auth = AuthContext::anonymous(principal);
        }
    }
    let error =
        response.extensions().get().map(|PendingProblem(problem)| (problem.error_code(), &*problem.detail));
    guard.audit(error, || response.headers().get(REVISION)?.to_str().ok()?.parse().ok().map(Revision));
    response
}

/// Ends `body` when the client loses its permissions: with an error frame if one fits there, otherwise by aborting.
fn guarded_body(
    request: GuardedRequest<HttpEndpoint>,
    body: Body,
    content_type: Option<&HeaderValue>,
) -> Body {
    // Whether the frames are server-sent events. `None` for a file download or a JSON document, which have no frames.
    let sse = content_type
        .filter(|it| *it != coracle_api::OCTET_STREAM && *it != JSON)
        .map(|it| it == EVENT_STREAM);
    let route = request.endpoint.route;
    let mut is_mid_frame = false;
    Body::from_stream(request.stream(body.into_data_stream()).map(move |item| match item {
        Ok(piece) => piece.inspect(|piece| is_mid_frame = !piece.ends_with(b"\n")),
        Err(error) => {
            let HttpError(problem) = interrupted(route, error);
            let Some(sse) = sse.filter(|_| !is_mid_frame) else {
                return Err(axum::Error::new(problem.detail));
            };
            let mut frames = FrameBuffer::new(sse);
            frames.error(&problem);
            Ok(frames.take())
        }
    }))
}
