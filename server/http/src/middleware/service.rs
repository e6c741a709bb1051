//! Runs every request through admission control, the host and origin checks, routing and authentication. Adds the
//! common headers and metrics to every response, and serializes errors.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use coracle_api::{CodeV2 as Code, PROBLEM_JSON, Problem, Retry};
use coracle_app::AdmissionSlot;
use coracle_raft::node::ReadBudget;
use futures::FutureExt;
use http::{HeaderName, HeaderValue, Method, StatusCode, Version, header};
use http_body::Body as _;

use crate::message::delegate::{self, DelegatedRequest};
use crate::message::incoming::UnreadBody;
use crate::message::request_id::RequestId;
use crate::message::{Body, Request, Response};
use crate::middleware::browser::{BEARER_CHALLENGE, BrowserRequest};
use crate::middleware::event_source::EventSource;
use crate::middleware::request_log::{self, RequestRecord, TRACEPARENT};
use crate::middleware::response_guard::AuthorizedRequest;
use crate::middleware::{auth, forwarded, origin};
use crate::request::call::{ClientInfo, HandlerFuture, HttpCall};
use crate::response::problem::{HandlerResult, HttpError, PendingProblem, retry_after};
use crate::response::respond::{LEADER, MEMBER, REQUEST_ID, REVISION};
use crate::response::{json, respond};
use crate::routes::router::{self, MethodRoute};
use crate::socket::{ClientGone, ClientSocket, while_connected};
use crate::state::HttpState;
use crate::state::identity::CLUSTER;

/// Tells nginx to pass on a stream's frames at once.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The whole HTTP service of a node; clones are cheap.
#[derive(Clone)]
pub struct HttpService(HttpState);

impl HttpService {
    #[must_use]
    pub fn new(state: HttpState) -> Self {
        Self(state)
    }

    /// Handles one request. A panic in a handler is caught and returned as the error `internal`.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub async fn handle(self, mut request: Request, client: Arc<ClientInfo>) -> Result<Response, ClientGone> {
        let started = Instant::now();
        let Self(state) = self;
        let client = forwarded::client(&state.config, &mut request, client);
        if !request.uri().path().starts_with("/v1/")
            && let Some(delegation) = (state.delegate)(&request)
        {
            return Box::pin(delegated(&state, delegation, request, &client)).await;
        }
        let id = RequestId::next();
        let method = request.method().clone();
        let mut record = RequestRecord::open(&state, &request, &client, id);
        let unread = UnreadBody::of(&mut request);
        let (event_source, browser) = (EventSource::of(&request), BrowserRequest::of(&request));
        // Only POST requests acquire resources that other clients may be waiting for.
        let socket = (method == Method::POST).then(|| client.socket.clone());
        let has_left =
            |socket: &Weak<ClientSocket>| socket.upgrade().is_none_or(|socket| socket.was_closed());
        let routed = router::resolve(&method, request.uri().path());
        if routed.1.as_ref().is_ok_and(|route| route.acquires) && socket.as_ref().is_some_and(has_left) {
            return Err(ClientGone);
        }
        let mut parked = None;
        let admitted = state.admit(|| routed.1.as_ref().is_ok_and(|route| route.is_limit_exempt()));
        let (route, mut response) = if let Some(admitted) = admitted {
            let (route, handled, authorized) =
                start_handler(&state, routed, request, client.clone(), admitted);
            if let Some(record) = &mut record {
                record.route = route;
            }
            let mut response = run_handler(&state, &id, record.as_deref(), handled).await;
            if let Some(authorized) = authorized {
                response = authorized.finish(&state, &client, response);
            }
            (route, complete(&state, &id, record.as_deref_mut(), response, socket, &mut parked).await?)
        } else {
            // Reject before any parsing, because under overload this is the most common path.
            drop(request);
            state.count_rejection(Code::Overloaded);
            if let Some(record) = &mut record {
                record.problem = Some(Code::Overloaded);
            }
            ("", state.overload.response(&id, state.revision().0, request_log::trace(record.as_deref())))
        };
        if method == Method::HEAD {
            response = without_body(response);
        }
        let headers = response.headers_mut();
        if state.is_shutting_down() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        headers.entry(header::CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
        headers.insert(MEMBER, state.member.clone());
        headers.insert(CLUSTER, state.identity.current(&state).1);
        if !headers.contains_key(REVISION) {
            headers.insert(REVISION, respond::number(state.revision().0));
        }
        if let Some(leader) = state.leader() {
            headers.insert(LEADER, respond::number(leader));
        }
        if let Ok(value) = HeaderValue::from_bytes(&id.text()) {
            headers.insert(REQUEST_ID, value);
        }
        if let Some(Ok(value)) =
            request_log::trace(record.as_deref()).map(|trace| trace.to_string().try_into())
        {
            headers.insert(TRACEPARENT, value);
        }
        state.metrics.record_response(
            route,
            &method,
            response.status(),
            parked.unwrap_or_else(Instant::now) - started,
        );
        if let Some(parked) = parked {
            state.metrics.waits.observe(parked.elapsed().as_secs_f64());
        }
        if let Some(record) = &mut record {
            record.status = Some(response.status());
        }
        if let Some(event_source) = event_source {
            event_source.make_retryable(&mut response);
        }
        if let Some(browser) = browser {
            browser.protect(&mut response);
        }
        unread.finish(response.headers_mut()).await;
        Ok(response)
    }
}

/// Passes a request to the etcd API, with the same metrics, logging and tracing as native requests.
async fn delegated(
    state: &HttpState,
    delegation: DelegatedRequest,
    mut request: Request,
    client: &ClientInfo,
) -> Result<Response, ClientGone> {
    let (started, id, method) = (Instant::now(), RequestId::next(), request.method().clone());
    let mut record = RequestRecord::open(state, &request, client, id);
    let browser = BrowserRequest::of(&request);
    // HTTP/2 detects dead clients with its own pings.
    let is_alone = request.version() < Version::HTTP_2;
    let closes = is_alone && state.is_shutting_down();
    // A gRPC client may keep its stream open until it has the response.
    let unread = (!delegation.is_grpc).then(|| UnreadBody::of(&mut request));
    if let Some(record) = &mut record {
        (record.route, record.is_grpc) = (delegation.route, delegation.is_grpc);
    }
    // Browsers do not speak gRPC, and gRPC clients often name a different host than they connect to.
    let answer = match if delegation.is_grpc { Ok(()) } else { origin::check(state, &request, client) } {
        Ok(()) => Ok((delegation.handle)(state.app.clone(), client.identity.clone(), request)),
        Err(error) => {
            let rejection = (error.0.code_v2() == Code::HostNotAllowed)
                .then(|| (delegation.reject_host)(&request, &error.0.detail));
            drop(request);
            rejection.map(|it| std::future::ready(it).boxed()).ok_or(error)
        }
    };
    let handled = Box::pin(async move { Ok(answer?.await.map(Body::Delegated)) });
    let answer = run_handler(state, &id, record.as_deref(), handled);
    let mut response = if is_alone && delegation.waits {
        while_connected(client.socket.clone(), answer).await?
    } else {
        answer.await
    };
    if is_alone && let Body::Delegated(body) = response.body_mut() {
        delegate::keepalive_while_streaming(body, &client.socket, state);
    }
    if !delegation.is_grpc
        && matches!(response.body(), Body::Delegated(it) if it.size_hint().exact().is_none())
    {
        response.headers_mut().insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    }
    if let Some(PendingProblem(problem)) = response.extensions_mut().remove() {
        response = problem_response(state, *problem, &id, record.as_deref_mut());
    }
    if let Some(browser) = browser {
        browser.protect(&mut response);
    }
    if let Some(unread) = unread {
        unread.finish(response.headers_mut()).await;
    }
    if closes {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let status = response.extensions().get().copied().unwrap_or(response.status());
    let took = started.elapsed();
    state.metrics.record_response(
        delegation.route,
        &method,
        status,
        if delegation.waits { Duration::ZERO } else { took },
    );
    if delegation.waits {
        state.metrics.waits.observe(took.as_secs_f64());
    }
    if let Some(record) = &mut record {
        record.status = Some(status);
        record.grpc_status =
            response.headers().get("grpc-status").and_then(|it| it.to_str().ok()?.parse().ok());
    }
    Ok(response)
}

/// Checks a routed request, and starts its handler. Returns the route label for metrics, the handler's future, and
/// the response check if the future does not perform it.
fn start_handler(
    state: &HttpState,
    (route, found): (&'static str, HandlerResult<&'static MethodRoute>),
    request: Request,
    client: Arc<ClientInfo>,
    admitted: AdmissionSlot,
) -> (&'static str, HandlerFuture, Option<AuthorizedRequest>) {
    if let Err(error) =
        origin::check(state, &request, &client).and_then(|()| state.identity.check(state, request.headers()))
    {
        return ("", Box::pin(std::future::ready(Err(error))), None);
    }
    match found.and_then(|found| {
        let call = HttpCall::new(state.clone(), request, &found.parameters, client, Some(admitted))?;
        Ok(auth::start(call, found))
    }) {
        Ok((handled, authorized)) => (route, handled, authorized),
        Err(error) => (route, Box::pin(std::future::ready(Err(error))), None),
    }
}

/// Awaits a deferred response and serializes its error, if any. With a `socket`, the wait is canceled when the client
/// disconnects. Sets `parked` to the time at which the wait began.
async fn complete(
    state: &HttpState,
    id: &RequestId,
    record: Option<&mut RequestRecord>,
    mut response: Response,
    socket: Option<Weak<ClientSocket>>,
    parked: &mut Option<Instant>,
) -> Result<Response, ClientGone> {
    // The handler's future is already dropped, so a waiting request keeps only what its response needs.
    while let Some(pending) = respond::take_deferred(&mut response) {
        parked.get_or_insert_with(Instant::now);
        let wait = run_handler(state, id, record.as_deref(), pending);
        response = match &socket {
            Some(socket) => while_connected(socket.clone(), wait).await?,
            None => wait.await,
        };
    }
    Ok(match response.extensions_mut().remove::<PendingProblem>() {
        Some(PendingProblem(problem)) => problem_response(state, *problem, id, record),
        None => response,
    })
}

/// Awaits a handler, limits the time of its archive reads, and turns both errors and panics into responses.
fn run_handler(
    state: &HttpState,
    id: &RequestId,
    record: Option<&RequestRecord>,
    answer: HandlerFuture,
) -> impl Future<Output = Response> + Unpin {
    let panicked = move |panic: Box<dyn Any + Send>| {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        let (panic, traceparent) = (message.unwrap_or("unknown"), request_log::trace_field(record));
        tracing::error!(request = %id, traceparent, panic, "a request handler panicked");
        let detail = "internal server error; see this node's log for details";
        Err(Problem::new_v2(Code::Internal, detail).into())
    };
    let budget = ReadBudget::request(state.config.request_timeout.as_duration());
    let answered = AssertUnwindSafe(budget.scope(request_log::in_trace(record, answer))).catch_unwind();
    answered.map(move |answered| answered.unwrap_or_else(panicked).unwrap_or_else(HttpError::into_response))
}

/// Turns a GET response into a HEAD response: drops the body but keeps its length.
fn without_body(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(length));
    }
    Response::from_parts(head, Body::Empty)
}

/// Serializes a problem, adding the request ID, trace context, revision and response headers.
fn problem_response(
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
        record.problem = Some(problem.code_v2());
    }
    if problem.code_v2() == Code::Unauthenticated {
        // The revision reveals how busy the cluster is, so hide it from unauthenticated clients.
        problem.revision = Some(0);
    } else if problem.revision.is_none() {
        problem.revision = Some(state.revision().0);
    }
    // Overload errors are counted but not logged, because logging would add to the load.
    if problem.status >= 500 && problem.code_v2() != Code::Overloaded {
        tracing::warn!(request = %id, traceparent, code = problem.code_v2().as_str(), detail = ?problem.detail, "request failed");
    }
    let mut body = Vec::with_capacity(512);
    json::to_json(&mut body, &problem);
    let mut response = Response::new(Body::from(body));
    *response.status_mut() =
        StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
    headers.insert(REVISION, respond::number(problem.revision.unwrap_or_default()));
    let sends_away = match problem.code_v2() {
        // A healthy node also returns these codes, for a revision that does not exist or when its disk is slow.
        Code::NotReady | Code::CommitTimeout => state.is_cut_off(),
        _ => problem.retry == Retry::OtherNode,
    };
    // Behind a load balancer, only a new connection can reach another node.
    if sends_away {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(after) = retry_after(problem.code_v2()) {
        let retry_hint = problem.extra.get("retry_after").and_then(serde_json::Value::as_u64);
        headers.insert(header::RETRY_AFTER, HeaderValue::from(retry_hint.unwrap_or(after.as_secs())));
    }
    if problem.code_v2() == Code::Unauthenticated {
        for challenge in [BEARER_CHALLENGE, r#"Basic realm="coracle", charset="UTF-8""#] {
            headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }
    if let Some(allowed) = problem.extra.get("allowed").and_then(|a| a.as_str())
        && let Ok(allowed) = HeaderValue::from_str(allowed)
    {
        headers.insert(header::ALLOW, allowed);
    }
    response
}
