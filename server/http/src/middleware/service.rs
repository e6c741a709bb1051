//! Sends each request of a connection to the router of the native API, or delegates it to etcd's API.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use bytes::Bytes;
use coracle_api::ErrorCode;
use futures::future::Either;
use futures::{FutureExt, TryFutureExt};
use http::{HeaderValue, Version, header};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use tower::Service;

use crate::endpoint::Urgency;
use crate::message::delegate::{self, DelegatedBody, DelegatedFuture, DelegatedKind, DelegatedRequest};
use crate::message::incoming::UnreadBody;
use crate::message::request_id::RequestId;
use crate::message::{self, IncomingRequest, OutgoingBody, OutgoingResponse};
use crate::middleware::browser::BrowserRequest;
use crate::middleware::report::{problem_response, run_handler};
use crate::middleware::request_log::RequestRecord;
use crate::middleware::{forwarded, origin};
use crate::request::call::{ClientInfo, Context, ContextSlot};
use crate::response::problem::HttpError;
use crate::response::respond::ACCEL_BUFFERING;
use crate::socket::{ClientGone, while_connected};
use crate::state::HttpState;

/// The whole HTTP service of a node; clones are cheap.
#[derive(Clone)]
pub struct HttpService {
    pub state: HttpState,
    pub router: Router,
}

impl HttpService {
    /// Handles one request.
    ///
    /// # Errors
    /// Fails if the client has disconnected.
    pub fn handle(
        &self,
        request: IncomingRequest,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Result<OutgoingResponse, ClientGone>> + use<> {
        if client.reserved.is_none() {
            return Either::Left(self.route(request, client));
        }

        let routed = coracle_app::without_waiting(self.route(request, client));
        Either::Right(Box::pin(routed.map_ok(|mut response| {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            response
        })))
    }

    fn route(
        &self,
        mut request: IncomingRequest,
        client: Arc<ClientInfo>,
    ) -> impl Future<Output = Result<OutgoingResponse, ClientGone>> + use<> {
        // This is not an async function, which would hold the request once for each step, and copy it between them.
        let Self { state, mut router } = self.clone();
        let client = forwarded::client(&state.config, &mut request, client);
        if !request.uri().path().starts_with("/v1/")
            && let Some(delegation) = (state.delegate)(&request)
        {
            return Either::Left(Box::pin(delegated(state, delegation, request, client)));
        }

        let unread = UnreadBody::of(&mut request);
        let call = Box::new(Context::new(state, request.uri().clone(), client));
        request.extensions_mut().insert(ContextSlot(Some(call)));
        let routed = Box::pin(router.call(request));

        Either::Right(async move {
            let Ok(mut response) = routed.await;
            if let Some(gone) = response.extensions_mut().remove() {
                return Err(gone);
            }
            unread.finish(response.headers_mut()).await;
            Ok(message::outgoing(response))
        })
    }
}

/// Passes a request to the etcd API, with the same metrics, logging and tracing as native requests.
async fn delegated(
    state: HttpState,
    delegation: DelegatedRequest,
    mut request: IncomingRequest,
    client: Arc<ClientInfo>,
) -> Result<OutgoingResponse, ClientGone> {
    let state = &state;
    let started = Instant::now();
    let id = RequestId::next();
    let method = request.method().clone();
    let mut record = RequestRecord::open(state, &request, &client, id, delegation.route);
    let browser = BrowserRequest::of(&request);

    // HTTP/2 detects dead clients with its own pings.
    let is_alone = request.version() < Version::HTTP_2;
    let closes = is_alone && state.is_shutting_down();
    // A gRPC client may keep its stream open until it has the response.
    let unread = (!delegation.is_grpc).then(|| UnreadBody::of(&mut request));
    if let Some(record) = &mut record {
        record.is_grpc = delegation.is_grpc;
    }

    let DelegatedRequest { route, is_grpc, waits, .. } = delegation;
    let answer = start_delegated(state, delegation, request, &client);
    let handled = Box::pin(async move { Ok(answer?.await.map(OutgoingBody::Delegated)) });
    let answer = run_handler(state, &id, record.as_deref(), handled);
    let answer =
        if is_alone && waits { while_connected(client.socket.clone(), answer).await? } else { answer.await };
    let mut response = answer.unwrap_or_else(|HttpError(problem)| {
        message::outgoing(problem_response(state, *problem, &id, record.as_deref_mut()))
    });

    if let OutgoingBody::Delegated(body) = response.body_mut()
        && body.size_hint().exact().is_none()
    {
        if is_alone {
            delegate::keepalive_while_streaming(body, &client.socket, state);
        }
        if !is_grpc {
            response.headers_mut().insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
        }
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
    let mut took = started.elapsed();
    if waits {
        state.metrics.waits.observe(took.as_secs_f64());
        took = Duration::ZERO;
    }
    state.metrics.record_response(route, &method, status, took);
    if let Some(record) = &mut record {
        record.status = Some(status);
        record.grpc_status =
            response.headers().get("grpc-status").and_then(|it| it.to_str().ok()?.parse().ok());
    }
    Ok(response)
}

/// Hands a request to its handler, unless its connection, host or origin is rejected.
fn start_delegated(
    state: &HttpState,
    delegation: DelegatedRequest,
    request: IncomingRequest,
    client: &Arc<ClientInfo>,
) -> Result<DelegatedFuture, HttpError> {
    // etcd's clients build their locks from ordinary calls, so any of them may use a reserved connection.
    let urgency = if delegation.kind == DelegatedKind::HealthCheck { Urgency::Vital } else { Urgency::Claim };
    if client.reserved.as_ref().is_some_and(|slot| !slot.try_admit(urgency)) {
        return Err(state.too_many_connections().into());
    }

    // Browsers do not speak gRPC, and gRPC clients often name a different host than they connect to.
    let checked = if delegation.is_grpc { Ok(()) } else { origin::check(state, &request, client, false) };
    match checked {
        Ok(()) => {
            let response = (delegation.handle)(state.app.clone(), client.identity.clone(), request);
            let is_renewing = delegation.kind == DelegatedKind::Renewals;
            Ok(if is_renewing { mark_when_renewed(response, client.clone()) } else { response })
        }
        Err(error) if error.0.error_code() == ErrorCode::HostNotAllowed => {
            Ok(std::future::ready((delegation.reject_host)(&request, &error.0.detail)).boxed())
        }
        Err(error) => Err(error),
    }
}

/// Gives a stream of renewals its rank once it has a response. Before that, it may not even be authenticated.
fn mark_when_renewed(response: DelegatedFuture, client: Arc<ClientInfo>) -> DelegatedFuture {
    let inspect = move |frame: &Frame<Bytes>| {
        if frame.is_data() {
            client.mark_renewing();
        }
    };
    let wrap = |body: DelegatedBody| {
        // gRPC reports an error in a head that ends the stream.
        if body.is_end_stream() { body } else { body.inspect_frame(inspect).boxed_unsync() }
    };
    response.map(|response| response.map(wrap)).boxed()
}
