//! Completes every response of the router: awaits a deferred one, serializes an error, and adds the common headers.
//! Reports the request to the metrics, the log and its trace.

use std::any::Any;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use coracle_api::{ErrorCode, PROBLEM_JSON, Problem, Retry};
use coracle_app::ApiError;
use coracle_app::request::body_budget::SMALL;
use coracle_raft::node::ReadBudget;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use http_body::Body as _;

use crate::endpoint::Endpoint;
use crate::message::request_id::RequestId;
use crate::message::take_whole;
use crate::middleware::browser::BEARER_CHALLENGE;
use crate::middleware::request_log::{self, RequestRecord, TRACEPARENT};
use crate::middleware::{InnerService, Refusal};
use crate::request::call::Context;
use crate::response::json;
use crate::response::problem::{HttpError, PendingProblem, retry_after};
use crate::response::respond::{self, LEADER, MEMBER, REQUEST_ID, REVISION};
use crate::socket::{ClientGone, while_connected};
use crate::state::HttpState;
use crate::state::identity::CLUSTER;
use crate::state::silence::SilenceHeader;

/// Responds to a request for `endpoint`. A router cannot fail, so [`ClientGone`] is an extension of the response.
pub fn respond(
    endpoint: &'static Endpoint,
    mut route: &'static str,
    mut request: Request,
    mut next: impl InnerService,
) -> impl Future<Output = Result<Response, Infallible>> {
    Context::of(request.extensions_mut()).endpoint = endpoint;
    let call = Context::of_request(&request);

    let id = RequestId::next();
    let method = request.method().clone();
    let state = call.state.clone();
    let started = call.received.into_std();
    let reports_silence = state.silence.applies_to(&request);
    let mut record = RequestRecord::open(&state, &request, &call.client, id, route);

    // Only POST requests acquire resources that other clients may be waiting for.
    let socket = (method == Method::POST).then(|| call.client.socket.clone());
    // Boxed, so that a waiting request keeps only what its deferred response needs.
    let handled = Box::pin(next.call(request));
    async move {
        let mut response = match run_handler(&state, &id, record.as_deref(), handled).await {
            Ok(response) => response,
            Err(Refusal::Failed(error)) => error.into_response(),
            Err(Refusal::ClientGone) => return Ok(Extension(ClientGone).into_response()),
            Err(Refusal::Misdirected(error)) => {
                route = "";
                error.into_response()
            }
            Err(Refusal::Overloaded) => {
                route = "";
                overloaded(&state, &id, record.as_deref_mut())
            }
        };

        let mut parked = None;
        while let Some(pending) = respond::take_deferred(&mut response) {
            parked.get_or_insert_with(Instant::now);
            let wait = run_handler(&state, &id, record.as_deref(), pending);
            let waited = match &socket {
                Some(socket) => while_connected(socket.clone(), wait).await,
                None => Ok(wait.await),
            };
            let Ok(result) = waited else { return Ok(Extension(ClientGone).into_response()) };
            response = result.unwrap_or_else(IntoResponse::into_response);
        }

        if method == Method::GET
            && !endpoint.is_limit_exempt()
            && let Err(error) = require_room(&state, response.body_mut())
        {
            response = HttpError::from(error).into_response();
        }
        if let Some(PendingProblem(problem)) = response.extensions_mut().remove() {
            response = problem_response(&state, *problem, &id, record.as_deref_mut());
        }
        add_common_headers(&state, &id, record.as_deref(), response.headers_mut());
        if reports_silence {
            SilenceHeader::add(&state, response.headers_mut());
        }

        let took = parked.unwrap_or_else(Instant::now) - started;
        state.metrics.record_response(route, &method, response.status(), took);
        if let Some(parked) = parked {
            state.metrics.waits.observe(parked.elapsed().as_secs_f64());
        }
        if let Some(record) = &mut record {
            record.route = route;
            record.status = Some(response.status());
        }
        Ok(response)
    }
}

/// Rejects a large response that there is no room for, so that it is not cut off later. Lists have waited for theirs.
fn require_room(state: &HttpState, body: &mut Body) -> Result<(), ApiError> {
    let is_large = body.size_hint().exact().is_some_and(|length| length > SMALL as u64);
    let Some(bytes) = is_large.then(|| take_whole(body)).flatten() else { return Ok(()) };

    // A shared buffer is a stored or cached value, which takes no more memory.
    let room = if bytes.is_unique() { state.require_room(bytes.len()) } else { Ok(()) };
    *body = bytes.into();
    room
}

fn overloaded(state: &HttpState, id: &RequestId, mut record: Option<&mut RequestRecord>) -> Response {
    state.count_rejection(ErrorCode::Overloaded);
    if let Some(record) = &mut record {
        record.problem = Some(ErrorCode::Overloaded);
    }
    state.overload.response(id, state.revision().0, request_log::trace(record.as_deref()))
}

fn add_common_headers(
    state: &HttpState,
    id: &RequestId,
    record: Option<&RequestRecord>,
    headers: &mut HeaderMap,
) {
    if state.is_shutting_down() {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }

    headers.entry(header::CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
    headers.insert(MEMBER, state.member.clone());
    headers.insert(CLUSTER, state.identity.current(state).1);
    // Comparing the first few names costs less than hashing this one.
    if !headers.keys().any(|name| name == REVISION) {
        headers.insert(REVISION, respond::number(state.revision().0));
    }
    if let Some(leader) = state.leader() {
        headers.insert(LEADER, respond::number(leader));
    }

    if let Ok(value) = HeaderValue::from_bytes(&id.text()) {
        headers.insert(REQUEST_ID, value);
    }
    if let Some(Ok(value)) = request_log::trace(record).map(|trace| trace.to_string().try_into()) {
        headers.insert(TRACEPARENT, value);
    }
}

/// Awaits a handler in the request's trace, limits the time of its archive reads, and turns a panic into an error.
pub(super) fn run_handler<T: 'static, E: From<Problem> + 'static>(
    state: &HttpState,
    id: &RequestId,
    record: Option<&RequestRecord>,
    answer: BoxFuture<'static, Result<T, E>>,
) -> impl Future<Output = Result<T, E>> + Unpin {
    let budget = ReadBudget::request(state.config.request_timeout.as_duration());
    let answered = AssertUnwindSafe(budget.scope(request_log::in_trace(record, answer))).catch_unwind();
    answered.map(move |answered| answered.unwrap_or_else(|panic| Err(panicked(&*panic, id, record).into())))
}

fn panicked(panic: &(dyn Any + Send), id: &RequestId, record: Option<&RequestRecord>) -> Problem {
    let message =
        panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    let panic = message.unwrap_or("unknown");
    let traceparent = request_log::trace_field(record);
    tracing::error!(request = %id, traceparent, panic, "a request handler panicked");
    Problem::from_code(ErrorCode::Internal, "internal server error; see this node's log for details")
}

/// Serializes a problem, adding the request ID, trace context, revision and response headers.
pub(super) fn problem_response(
    state: &HttpState,
    mut problem: Problem,
    id: &RequestId,
    record: Option<&mut RequestRecord>,
) -> Response {
    problem.instance = Some(format!("/requests/{id}"));
    let traceparent = request_log::trace_field(record.as_deref());
    if let Some(trace) = request_log::trace(record.as_deref()) {
        problem = problem.with("traceparent", trace.to_string());
    }
    if let Some(record) = record {
        record.problem = Some(problem.error_code());
    }

    if problem.error_code() == ErrorCode::Unauthenticated {
        // The revision reveals how busy the cluster is, so hide it from unauthenticated clients.
        problem.revision = Some(0);
    } else if problem.revision.is_none() {
        problem.revision = Some(state.revision().0);
    }
    // Overload errors are counted but not logged, because logging would add to the load.
    if problem.status >= 500 && problem.error_code() != ErrorCode::Overloaded {
        tracing::warn!(request = %id, traceparent, code = problem.error_code().as_str(), detail = ?problem.detail, "request failed");
    }

    let mut body = Vec::with_capacity(512);
    json::to_json(&mut body, &problem);
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = (status, Body::from(body)).into_response();
    add_problem_headers(state, &problem, response.headers_mut());
    response
}

/// Adds the headers that describe a problem, and that tell the client how to retry.
fn add_problem_headers(state: &HttpState, problem: &Problem, headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    headers.insert(REVISION, respond::number(problem.revision.unwrap_or_default()));

    let sends_away = match problem.error_code() {
        // A healthy node also returns these codes, for a revision that does not exist or when its disk is slow.
        ErrorCode::NotReady | ErrorCode::CommitTimeout => !state.can_serve(),
        _ => problem.retry == Retry::OtherNode,
    };
    // Behind a load balancer, only a new connection can reach another node.
    if sends_away {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }

    if let Some(after) = retry_after(problem.error_code()) {
        let retry_hint = problem.extra.get("retry_after").and_then(serde_json::Value::as_u64);
        headers.insert(header::RETRY_AFTER, HeaderValue::from(retry_hint.unwrap_or(after.as_secs())));
    }
    if problem.error_code() == ErrorCode::Unauthenticated {
        for challenge in [BEARER_CHALLENGE, r#"Basic realm="coracle", charset="UTF-8""#] {
            headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    if let Some(allowed) = problem.extra.get("allowed").and_then(|a| a.as_str())
        && let Ok(allowed) = HeaderValue::from_bytes(allowed.as_bytes())
    {
        headers.insert(header::ALLOW, allowed);
    }
}
