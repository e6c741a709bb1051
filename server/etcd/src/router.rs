//! Recognizes the requests that belong to etcd, and routes each to gRPC, the JSON gateway, v2 or a health endpoint.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use coracle_app::App;
use coracle_app::auth::ClientIdentity;
use http::{HeaderValue, Request, StatusCode, Version, header};
use http_body_util::BodyExt;
use tonic::Status;

use crate::http_message::Response;
use crate::methods::{self, EtcdMethod};
use crate::request_body::MeteredBody;
use crate::{gateway, grpc, health, v2};

/// The route of an etcd request.
#[derive(Clone, Copy)]
pub struct EtcdRoute(EtcdApi);

/// The API that serves a request. `None` stands for an unknown method.
#[derive(Clone, Copy)]
enum EtcdApi {
    Grpc(Option<&'static EtcdMethod>),
    Json(Option<&'static EtcdMethod>),
    V2(v2::V2Route),
    Health,
    /// `/livez/NAME` or `/readyz/NAME`, with its `route` label for metrics.
    Check(&'static str),
}

/// Returns the route of a request, or `None` if the request is not for an etcd API.
#[must_use]
pub fn route<B>(request: &Request<B>) -> Option<EtcdRoute> {
    let path = request.uri().path();
    if is_grpc(request) {
        return Some(EtcdRoute(EtcdApi::Grpc(methods::by_grpc(path))));
    }

    if let Some(rest) =
        ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|version| path.strip_prefix(version))
    {
        return Some(EtcdRoute(EtcdApi::Json(methods::by_json(rest))));
    }

    if let Some(route) = v2::V2Route::from_path(path) {
        return Some(EtcdRoute(EtcdApi::V2(route)));
    }

    for (prefix, route) in [("/livez/", "/livez/{check}"), ("/readyz/", "/readyz/{check}")] {
        if path.starts_with(prefix) {
            return Some(EtcdRoute(EtcdApi::Check(route)));
        }
    }
    (path == "/health").then_some(EtcdRoute(EtcdApi::Health))
}

/// The response to a request for a host name that is not allowed, in the error format of the request's API.
#[must_use]
pub fn reject_host<B>(request: &Request<B>, message: &str) -> Response {
    let mut response = match route(request) {
        Some(EtcdRoute(EtcdApi::V2(_))) => v2::invalid(message),
        Some(EtcdRoute(EtcdApi::Health | EtcdApi::Check(_))) => health::report(Some(message.to_owned())),
        _ => gateway::error_response(&Status::permission_denied(format!("coracle: {message}"))),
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

impl EtcdRoute {
    /// The `route` label for metrics. Empty for an unknown method.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self.0 {
            EtcdApi::Grpc(method) => method.map_or("", |method| method.grpc),
            EtcdApi::Json(method) => method.map_or("", |method| method.json),
            EtcdApi::V2(route) => route.name(),
            EtcdApi::Health => "/health",
            EtcdApi::Check(route) => route,
        }
    }

    #[must_use]
    pub fn is_grpc(self) -> bool {
        matches!(self.0, EtcdApi::Grpc(_))
    }

    /// Whether the call waits for a lock or an election, so that its duration says nothing about the node's latency.
    #[must_use]
    pub fn waits(self) -> bool {
        matches!(self.0, EtcdApi::Grpc(Some(method)) | EtcdApi::Json(Some(method)) if method.waits())
    }

    #[must_use]
    pub fn is_health_check(self) -> bool {
        match self.0 {
            EtcdApi::Health | EtcdApi::Check(_) => true,
            EtcdApi::Grpc(method) => method.is_some_and(EtcdMethod::is_health_check),
            EtcdApi::Json(_) | EtcdApi::V2(_) => false,
        }
    }

    #[must_use]
    pub fn renews_leases(self) -> bool {
        matches!(self.0, EtcdApi::Grpc(Some(method)) | EtcdApi::Json(Some(method)) if method.renews_leases())
    }

    /// Serves the request. This includes admission under `--max-requests`.
    pub fn respond<B>(
        self,
        app: App,
        identity: Arc<ClientIdentity>,
        request: Request<B>,
    ) -> impl Future<Output = Response> + use<B>
    where
        B: http_body::Body<Data = Bytes, Error = Box<dyn Error + Send + Sync>> + Send + 'static,
    {
        let request = request.map(|body| MeteredBody::new(&app, body.boxed_unsync()));
        self.serve(app, identity, request)
    }

    async fn serve(self, app: App, identity: Arc<ClientIdentity>, request: Request<MeteredBody>) -> Response {
        // The decoded body counts until the response is ready.
        let _load = request.body().reservation.clone();
        match self.0 {
            EtcdApi::Grpc(method) => grpc::respond(app, identity, method, request).await,
            EtcdApi::Json(method) => Box::pin(gateway::respond(app, identity, method, request)).await,
            EtcdApi::V2(route) => Box::pin(route.respond(app, identity, request)).await,
            EtcdApi::Health => Box::pin(health::health(&app, request.uri())).await,
            EtcdApi::Check(_) => Box::pin(health::single_check(&app, request.uri())).await,
        }
    }
}
