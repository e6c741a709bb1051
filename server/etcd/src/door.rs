//! Recognizes the requests that belong to etcd, and routes each to gRPC, the JSON gateway, v2 or a health endpoint.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use coracle_app::App;
use coracle_app::access::Visitor;
use http::{HeaderValue, Request, StatusCode, Version, header};
use http_body_util::BodyExt;
use tonic::Status;

use crate::intake::Intake;
use crate::message::Response;
use crate::methods::{self, Method};
use crate::{gateway, grpc, health, v2};

/// The route of an etcd request.
#[derive(Clone, Copy)]
pub struct Route(Door);

/// The API that serves a request. `None` stands for an unknown method.
#[derive(Clone, Copy)]
enum Door {
    Grpc(Option<&'static Method>),
    Json(Option<&'static Method>),
    V2(v2::Route),
    Health,
    /// `/livez/NAME` or `/readyz/NAME`, with its `route` label for metrics.
    Check(&'static str),
}

/// Returns the route of a request, or `None` if the request is not for an etcd API.
#[must_use]
pub fn route<B>(request: &Request<B>) -> Option<Route> {
    let path = request.uri().path();
    if is_grpc(request) {
        return Some(Route(Door::Grpc(methods::by_grpc(path))));
    }
    if let Some(rest) =
        ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|version| path.strip_prefix(version))
    {
        return Some(Route(Door::Json(methods::by_json(rest))));
    }
    if let Some(route) = v2::Route::of(path) {
        return Some(Route(Door::V2(route)));
    }
    for (prefix, route) in [("/livez/", "/livez/{check}"), ("/readyz/", "/readyz/{check}")] {
        if path.starts_with(prefix) {
            return Some(Route(Door::Check(route)));
        }
    }
    (path == "/health").then_some(Route(Door::Health))
}

/// The response to a request for a host name that is not allowed, in the error format of the request's API.
#[must_use]
pub fn reject_host<B>(request: &Request<B>, message: &str) -> Response {
    let mut response = match route(request) {
        Some(Route(Door::V2(_))) => v2::invalid(message),
        Some(Route(Door::Health | Door::Check(_))) => health::report(Some(message.to_owned())),
        _ => gateway::refusal(&Status::permission_denied(format!("coracle: {message}"))),
    };
    *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
    response
}

/// gRPC is recognized only on HTTP/2. A browser uses HTTP/2 only with a server whose certificate matches the requested
/// host name.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let named = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = named.and_then(|named| named.strip_prefix(b"application/grpc"));
    request.version() == Version::HTTP_2 && matches!(rest, Some([] | [b'+' | b';', ..]))
}

impl Route {
    /// The `route` label for metrics. Empty for an unknown method.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self.0 {
            Door::Grpc(method) => method.map_or("", |method| method.grpc),
            Door::Json(method) => method.map_or("", |method| method.json),
            Door::V2(route) => route.name(),
            Door::Health => "/health",
            Door::Check(route) => route,
        }
    }

    #[must_use]
    pub fn is_grpc(self) -> bool {
        matches!(self.0, Door::Grpc(_))
    }

    /// Whether the call waits for a lock or an election, so that its duration says nothing about the node's latency.
    #[must_use]
    pub fn waits(self) -> bool {
        matches!(self.0, Door::Grpc(Some(method)) | Door::Json(Some(method)) if method.waits())
    }

    /// Serves the request. This includes admission under `--max-requests`.
    pub fn answer<B>(
        self,
        app: App,
        visitor: Arc<Visitor>,
        request: Request<B>,
    ) -> impl Future<Output = Response> + use<B>
    where
        B: http_body::Body<Data = Bytes, Error = Box<dyn Error + Send + Sync>> + Send + 'static,
    {
        let request = request.map(|body| Intake::new(&app, body.boxed_unsync()));
        self.serve(app, visitor, request)
    }

    async fn serve(self, app: App, visitor: Arc<Visitor>, request: Request<Intake>) -> Response {
        // The decoded body counts against `--max-unsent` until the response is ready.
        let _load = request.body().load.clone();
        match self.0 {
            Door::Grpc(method) => grpc::answer(app, visitor, method, request).await,
            Door::Json(method) => Box::pin(gateway::answer(app, visitor, method, request)).await,
            Door::V2(route) => Box::pin(route.answer(app, visitor, request)).await,
            Door::Health => Box::pin(health::health(&app, request.uri())).await,
            Door::Check(_) => Box::pin(health::single_check(&app, request.uri())).await,
        }
    }
}
