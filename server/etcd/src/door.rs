//! ① Which requests are etcd's, and by which of its doors they come.

use std::sync::Arc;

use coracle_app::App;
use coracle_app::access::Visitor;
use http::{HeaderValue, Version, header};

use crate::intake::Intake;
use crate::message::Response;
use crate::methods::{self, Method};
use crate::{gateway, grpc, maintenance, v2};

/// As it comes from a connection.
pub type Request = http::Request<hyper::body::Incoming>;

/// Where a request leads. `None` is a method that there is not.
#[derive(Clone, Copy)]
pub struct Route(Door);

#[derive(Clone, Copy)]
enum Door {
    Grpc(Option<&'static Method>),
    Json(Option<&'static Method>),
    V2(v2::Route),
    Health,
}

/// The route of a request, if it is one for etcd.
#[must_use]
pub fn route(request: &Request) -> Option<Route> {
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
    (path == "/health").then_some(Route(Door::Health))
}

/// Only by HTTP/2, which a browser speaks with nobody whose certificate is not for the name that it has asked for.
fn is_grpc(request: &Request) -> bool {
    let named = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = named.and_then(|named| named.strip_prefix(b"application/grpc"));
    request.version() == Version::HTTP_2 && matches!(rest, Some([] | [b'+' | b';', ..]))
}

impl Route {
    /// What it is counted under.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self.0 {
            Door::Grpc(method) => method.map_or("", |method| method.grpc),
            Door::Json(method) => method.map_or("", |method| method.json),
            Door::V2(route) => route.name(),
            Door::Health => "/health",
        }
    }

    /// Whether a page could make a browser send it. None speaks gRPC, whose clients often name another host than they reach.
    #[must_use]
    pub fn is_open_to_browsers(self) -> bool {
        !matches!(self.0, Door::Grpc(_))
    }

    /// Whether the time of its answer is that of a wait, which says nothing of the node.
    #[must_use]
    pub fn waits(self) -> bool {
        matches!(self.0, Door::Grpc(Some(method)) | Door::Json(Some(method)) if method.waits())
    }

    /// Answer the request. It takes its own place among those that are worked on.
    pub async fn answer(self, app: App, visitor: Arc<Visitor>, request: Request) -> Response {
        let request = Intake::of(&app, request);
        // What was made of the body takes its room until the answer is there.
        let _load = request.body().load.clone();
        match self.0 {
            Door::Grpc(method) => grpc::answer(app, visitor, method, request).await,
            Door::Json(method) => Box::pin(gateway::answer(app, visitor, method, request)).await,
            Door::V2(route) => Box::pin(route.answer(app, visitor, request)).await,
            Door::Health => Box::pin(maintenance::health(&app, request.uri())).await,
        }
    }
}
