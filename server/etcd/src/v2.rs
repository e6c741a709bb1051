//! etcd's v2 API: a tree of keys, with form-encoded requests and JSON responses.
//!
//! `docs/migration/etcd-v2.md` lists the differences from etcd.

mod cluster;
mod error;
mod form;
mod keys;
mod redact;
mod request;
mod response;

use std::sync::Arc;

use coracle_app::auth::{ClientIdentity, RequestCredentials, admin};
use coracle_app::{App, etcd};
use coracle_store::auth::{AuthKeyKind, Verb};
use http::{HeaderValue, StatusCode, Uri, header};
use serde_json::json;

use self::error::Error;
use crate::auth::{self, EtcdCaller, EtcdEndpoint, MethodAccess};
use crate::http_message::{Body, Response, full_response};
use crate::request_body::Request;

const KEYS: &str = "/v2/keys";
const TEXT: &str = "text/plain; charset=utf-8";

/// The group of v2 endpoints that a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum V2Route {
    Keys,
    Machines,
    Members,
    Stats,
    Auth,
}

impl V2Route {
    pub fn from_path(path: &str) -> Option<Self> {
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

    /// The part of the path after the route's prefix.
    fn subpath(self, uri: &Uri) -> &str {
        uri.path()[self.name().len()..].trim_matches('/')
    }

    /// The access required for the path `rest` under this route. Clients list the members before they authenticate.
    fn access(self, rest: &str, only_reads: bool) -> MethodAccess {
        match (self, rest, only_reads) {
            (Self::Keys, _, false) => MethodAccess::Writes,
            (Self::Keys, _, true) | (Self::Stats, "self", true) => MethodAccess::Reads,
            (Self::Machines | Self::Members, _, true) | (Self::Auth, "enable", true) => {
                MethodAccess::AuthOptional
            }
            (Self::Stats, _, true) => MethodAccess::Cluster(Verb::Read),
            (_, _, true) => MethodAccess::ReadsPolicy,
            (_, _, false) => MethodAccess::Admin,
        }
    }

    pub async fn respond(self, app: App, identity: Arc<ClientIdentity>, request: Request) -> Response {
        let access = self.access(self.subpath(request.uri()), request.method().is_safe());
        let mut client = EtcdCaller::new(app, identity, EtcdEndpoint { name: self.name(), access });

        let is_head = request.method() == http::Method::HEAD;
        let mut response = if self.methods().split(',').any(|method| request.method() == method) {
            self.serve(&mut client, request).await.unwrap_or_else(|error| {
                if let Some(cause) = &error.source {
                    client.audit_if_denied(cause);
                }
                error.response()
            })
        } else {
            let mut response = full_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(self.methods()));
            response
        };

        if let Ok(id) = cluster::id(etcd::responder(&client.app).cluster).try_into() {
            response.headers_mut().insert("x-etcd-cluster-id", id);
        }
        if is_head { response.map(|_| Body::default()) } else { response }
    }

    async fn serve(self, client: &mut EtcdCaller, request: Request) -> Result<Response, Error> {
        let (head, body) = request.into_parts();
        let frees = || head.method == http::Method::DELETE;
        // The slot is released when the response headers are ready. A waiting request counts against its own limit.
        let _slot = if let Some(slot) = client.app.admit(|| frees() || self != Self::Keys) {
            slot
        } else {
            body.reservation.enqueue(&client.app)?;
            client.app.admit_queued().await?
        };

        let credentials =
            RequestCredentials::parse(head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes));
        auth::admit(client, &credentials, frees).await?;

        if matches!(self, Self::Members | Self::Machines) {
            coracle_app::cluster::member::await_urls(&client.app).await;
        }
        let response = if self == Self::Keys {
            keys::respond(client, &head, body).await
        } else {
            Ok(self.serve_local(client, self.subpath(&head.uri), head.method.is_safe()))
        };

        if client.endpoint.access.reads() {
            client.auth.recheck(&client.app)?;
        }
        response
    }

    /// Serves every route except keys, from this node's local state.
    fn serve_local(self, client: &EtcdCaller, rest: &str, only_reads: bool) -> Response {
        let app = &client.app;
        let has_none = |kind| admin::read_policy(app, |view, _| admin::names(view, kind, None, 1).is_empty());
        let ok = |body| response::json(StatusCode::OK, &body);

        match (self, rest) {
            (Self::Members, _) if !only_reads => message(
                StatusCode::NOT_IMPLEMENTED,
                "the v2 API cannot change members; use `coracle cluster` or the v3 API",
            ),
            (Self::Machines, "") => full_response(StatusCode::OK, TEXT, cluster::machines(client)),
            (Self::Members, "") => ok(cluster::members(client)),
            (Self::Members, "leader") => cluster::leader(client)
                .map_or_else(|| message(StatusCode::SERVICE_UNAVAILABLE, "During election"), ok),
            (Self::Stats, "self") => ok(cluster::self_stats(app, auth::may_read_stats(client))),
            (Self::Stats, "store") => ok(cluster::store_stats(app)),
            (Self::Stats, "leader") => cluster::leader_stats(app)
                .map_or_else(|| message(StatusCode::FORBIDDEN, "not current leader"), ok),
            (Self::Auth, "enable") if only_reads => ok(json!({"enabled": app.is_auth_enabled()})),
            (Self::Auth, "users") if only_reads && has_none(AuthKeyKind::User) => ok(json!({rest: null})),
            (Self::Auth, "roles") if only_reads && has_none(AuthKeyKind::Role) => ok(json!({rest: null})),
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
    Error::new(error::V2ErrorCode::InvalidField, cause).response()
}

fn message(status: StatusCode, message: &str) -> Response {
    response::json(status, &json!({"message": message}))
}
