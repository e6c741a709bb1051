//! etcd's v2 API: a tree of keys, with form-encoded requests and JSON responses.
//!
//! `docs/migration/etcd-v2.md` lists the differences from etcd.

mod ask;
mod cluster;
mod error;
mod form;
mod keys;
mod say;
mod veil;

use std::sync::Arc;

use coracle_app::access::{Proof, Visitor, admin};
use coracle_app::{App, etcd};
use coracle_store::access::{Kind, Verb};
use http::{HeaderValue, StatusCode, header};
use serde_json::json;

use self::error::Error;
use crate::gate::{Access, Guest};
use crate::message::{Body, Request, Response, read_body, whole};
use crate::serve::HEARING;

const KEYS: &str = "/v2/keys";
const TEXT: &str = "text/plain; charset=utf-8";

/// The group of v2 endpoints that a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    Keys,
    Machines,
    Members,
    Stats,
    Auth,
}

impl Route {
    pub fn of(path: &str) -> Option<Self> {
        let leads = |route: &Self| {
            path.strip_prefix(route.name()).is_some_and(|it| it.is_empty() || it.starts_with('/'))
        };
        [Self::Keys, Self::Machines, Self::Members, Self::Stats, Self::Auth].into_iter().find(leads)
    }

    /// The path prefix of the route.
    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => KEYS,
            Self::Machines => "/v2/machines",
            Self::Members => "/v2/members",
            Self::Stats => "/v2/stats",
            Self::Auth => "/v2/auth",
        }
    }

    /// The allowed HTTP methods, formatted for the `Allow` header.
    fn methods(self) -> &'static str {
        match self {
            Self::Keys => "HEAD,GET,PUT,POST,DELETE",
            Self::Machines => "GET,HEAD",
            Self::Members => "GET,POST,DELETE,PUT",
            Self::Stats => "GET",
            Self::Auth => "GET,PUT,DELETE",
        }
    }

    /// The access required for the path `rest` under this route. Clients list the members before they authenticate.
    fn access(self, rest: &str, only_reads: bool) -> Access {
        match (self, rest, only_reads) {
            (Self::Keys, _, false) => Access::Writes,
            (Self::Keys, _, true) | (Self::Stats, "self", true) => Access::Reads,
            (Self::Machines | Self::Members, _, true) | (Self::Auth, "enable", true) => Access::Anybody,
            (Self::Stats, _, true) => Access::Cluster(Verb::Read),
            (_, _, true) => Access::Inspects,
            (_, _, false) => Access::Administers,
        }
    }

    pub async fn answer(self, app: App, visitor: Arc<Visitor>, request: Request) -> Response {
        let mut guest = Guest::new(app, visitor, self.name());
        let is_head = request.method() == http::Method::HEAD;
        let mut response = if self.methods().split(',').any(|method| request.method() == method) {
            self.serve(&mut guest, request).await.unwrap_or_else(|error| {
                if let Some(fault) = &error.fault {
                    guest.refused(fault);
                }
                error.response()
            })
        } else {
            let mut response = whole(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(self.methods()));
            response
        };
        if let Ok(id) = cluster::id(etcd::speaker(&guest.app).cluster).try_into() {
            response.headers_mut().insert("x-etcd-cluster-id", id);
        }
        if is_head { response.map(|_| Body::default()) } else { response }
    }

    async fn serve(self, guest: &mut Guest, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let (rest, only_reads) =
            (head.uri.path()[self.name().len()..].trim_matches('/'), head.method.is_safe());
        let (access, frees) = (self.access(rest, only_reads), || head.method == http::Method::DELETE);
        // The slot is released when the response headers are ready. A waiting request counts against its own limit.
        let place = if let Some(place) = guest.app.admit(|| frees() || self != Self::Keys) {
            place
        } else {
            body.load.enqueue(&guest.app)?;
            guest.app.admit_queued().await?
        };
        let proof = Proof::of(head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes));
        if let Err(fault) = guest.enter(access, &proof, frees).await {
            drop(place);
            let _ = tokio::time::timeout(HEARING, read_body(&guest.app, body)).await;
            return Err(fault.into());
        }
        if matches!(self, Self::Members | Self::Machines) {
            coracle_app::member::await_urls(&guest.app).await;
        }
        let answer = if self == Self::Keys {
            keys::answer(guest, &head, body).await
        } else {
            Ok(self.look(guest, rest, only_reads))
        };
        if access.reads() {
            guest.pass.check(&guest.app)?;
        }
        answer
    }

    /// Serves every route except keys, from this node's local state.
    fn look(self, guest: &Guest, rest: &str, only_reads: bool) -> Response {
        let app = &guest.app;
        let has_none = |kind| admin::look(app, |view, _| admin::names(view, kind, None, 1).is_empty());
        let ok = |body| say::json(StatusCode::OK, &body);
        match (self, rest) {
            (Self::Members, _) if !only_reads => message(
                StatusCode::NOT_IMPLEMENTED,
                "the v2 API cannot change members; use `coracle cluster` or the v3 API",
            ),
            (Self::Machines, "") => whole(StatusCode::OK, TEXT, cluster::machines(guest)),
            (Self::Members, "") => ok(cluster::members(guest)),
            (Self::Members, "leader") => cluster::leader(guest)
                .map_or_else(|| message(StatusCode::SERVICE_UNAVAILABLE, "During election"), ok),
            (Self::Stats, "self") => ok(cluster::own(app, guest.sees_counts())),
            (Self::Stats, "store") => ok(cluster::store(app)),
            (Self::Stats, "leader") => cluster::followers(app)
                .map_or_else(|| message(StatusCode::FORBIDDEN, "not current leader"), ok),
            (Self::Auth, "enable") if only_reads => ok(json!({"enabled": app.is_closed()})),
            (Self::Auth, "users") if only_reads && has_none(Kind::User) => ok(json!({rest: null})),
            (Self::Auth, "roles") if only_reads && has_none(Kind::Role) => ok(json!({rest: null})),
            (Self::Auth, _) => message(
                StatusCode::NOT_IMPLEMENTED,
                "auth: the v2 API cannot read or change users and roles; use /v1/auth or the v3 API",
            ),
            _ => message(StatusCode::NOT_FOUND, "Not found"),
        }
    }
}

/// The error for a request that is invalid as a whole.
pub fn invalid(cause: &str) -> Response {
    Error::new(error::Code::InvalidField, cause).response()
}

fn message(status: StatusCode, message: &str) -> Response {
    say::json(status, &json!({"message": message}))
}
