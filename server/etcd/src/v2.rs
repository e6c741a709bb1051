//! ① ⑦ The door for version 2: keys in a tree, by forms and JSON. What differs from etcd stands in `docs/ETCD_V2.md`.

mod ask;
mod cluster;
mod error;
mod form;
mod keys;
mod say;

use coracle_app::{App, etcd};
use coracle_store::Principal;
use http::{HeaderValue, StatusCode, header};
use serde_json::json;

use crate::message::{Body, Request, Response, whole};

const KEYS: &str = "/v2/keys";
const TEXT: &str = "text/plain; charset=utf-8";

/// Where a request leads.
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

    /// What its paths begin with.
    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => KEYS,
            Self::Machines => "/v2/machines",
            Self::Members => "/v2/members",
            Self::Stats => "/v2/stats",
            Self::Auth => "/v2/auth",
        }
    }

    /// As `Allow` lists them.
    fn methods(self) -> &'static str {
        match self {
            Self::Keys => "HEAD,GET,PUT,POST,DELETE",
            Self::Machines => "GET,HEAD",
            Self::Members => "GET,POST,DELETE,PUT",
            Self::Stats => "GET",
            Self::Auth => "GET,PUT,DELETE",
        }
    }

    pub async fn answer(self, app: App, principal: Principal, request: Request) -> Response {
        let is_head = request.method() == http::Method::HEAD;
        let mut response = if !self.methods().split(',').any(|method| request.method() == method) {
            let mut response = whole(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(self.methods()));
            response
        } else if self == Self::Keys {
            keys::answer(&app, principal, request).await.unwrap_or_else(|error| error.response())
        } else {
            if matches!(self, Self::Members | Self::Machines) {
                coracle_app::member::await_urls(&app).await;
            }
            let rest = request.uri().path()[self.name().len()..].trim_matches('/');
            self.look(&app, rest, request.method().is_safe())
        };
        if let Ok(id) = cluster::id(etcd::speaker(&app).cluster).try_into() {
            response.headers_mut().insert("x-etcd-cluster-id", id);
        }
        if is_head { response.map(|_| Body::default()) } else { response }
    }

    /// All but keys: what this node knows without asking another.
    fn look(self, app: &App, rest: &str, only_reads: bool) -> Response {
        let ok = |body| say::json(StatusCode::OK, &body);
        match (self, rest) {
            (Self::Members, _) if !only_reads => message(
                StatusCode::NOT_IMPLEMENTED,
                "members are changed by `coracle cluster` or by the v3 API, and not by v2",
            ),
            (Self::Machines, "") => whole(StatusCode::OK, TEXT, cluster::machines(app)),
            (Self::Members, "") => ok(cluster::members(app)),
            (Self::Members, "leader") => cluster::leader(app)
                .map_or_else(|| message(StatusCode::SERVICE_UNAVAILABLE, "During election"), ok),
            (Self::Stats, "self") => ok(cluster::own(app)),
            (Self::Stats, "store") => ok(cluster::store(app)),
            (Self::Stats, "leader") => cluster::followers(app)
                .map_or_else(|| message(StatusCode::FORBIDDEN, "not current leader"), ok),
            (Self::Auth, "enable") if only_reads => ok(json!({"enabled": false})),
            (Self::Auth, "users" | "roles") if only_reads => ok(json!({rest: null})),
            (Self::Auth, _) => message(StatusCode::NOT_IMPLEMENTED, "auth: there are no users and roles"),
            _ => message(StatusCode::NOT_FOUND, "Not found"),
        }
    }
}

fn message(status: StatusCode, message: &str) -> Response {
    say::json(status, &json!({"message": message}))
}
