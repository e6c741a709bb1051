//! Maps a method and a path to a handler. The lookup table is built once from the rows in [`routes`].

use std::sync::OnceLock;

use coracle_api::{CodeV2 as Code, Problem};
use coracle_app::auth::audit::Audit;
use coracle_store::auth::SessionAccess;
use http::Method;

use crate::handlers::keys;
use crate::request::call::Handler;
use crate::response::problem::{HandlerResult, HttpError};
use crate::routes;
use crate::routes::params::ParamLocation;
use crate::routes::permissions::RoutePermission;

/// The path prefix of all keys, which is also their route label. Keys bypass the lookup table.
const KEYS: &str = "/v1/kv";

/// The handler and required permission for one method of one path.
pub struct MethodRoute {
    pub method: Method,
    pub path: &'static str,
    pub permission: RoutePermission,
    /// Whether the request is skipped if its client has already disconnected.
    pub acquires: bool,
    pub audit: Audit,
    /// The names of the accepted query parameters.
    pub parameters: Vec<&'static str>,
    pub handler: Handler,
}

impl MethodRoute {
    fn new(method: Method, path: &'static str, parameters: Vec<&'static str>, handler: Handler) -> Self {
        Self {
            permission: RoutePermission::of(&method, path),
            method,
            path,
            acquires: false,
            audit: Audit::Never,
            parameters,
            handler,
        }
    }

    /// Whether the response exposes state directly, as opposed to the result of a write that the state machine
    /// authorized.
    pub fn exposes_state(&self) -> bool {
        self.method.is_safe()
            || self.path.ends_with("/await")
            || self.permission == RoutePermission::Session(SessionAccess::Renew)
    }

    /// Whether the request is exempt from load limits. That applies to requests that release or renew resources, and to
    /// the endpoints that operators use for monitoring.
    pub fn is_limit_exempt(&self) -> bool {
        self.method == Method::DELETE
            || ["/renew", "/hold", "/purge", "/release", "/resign", "/leave", "/ack", "/nack", "/logout"]
                .iter()
                .any(|it| self.path.ends_with(it))
            || self.path.starts_with("/console/")
            || matches!(self.path, "/" | "/livez" | "/readyz" | "/metrics" | "/version")
            || matches!(self.path, "/v1/cluster" | "/v1/summary")
    }
}

/// One path with its methods.
struct PathRoutes {
    path: &'static str,
    methods: Vec<MethodRoute>,
}

/// Routes a request. Also returns the route label for metrics, which never contains a client-chosen name.
///
/// # Errors
/// The second element is `route_not_found` or `method_not_allowed` if there is no handler.
pub fn resolve(method: &Method, path: &str) -> (&'static str, HandlerResult<&'static MethodRoute>) {
    if is_key(path) {
        return (KEYS, Ok(key_route(method, path)));
    }
    let Ok(found) = table().at(path) else {
        let detail = format!("no endpoint at this path; see /docs for the API reference path={path:?}");
        return ("other", Err(Problem::new_v2(Code::RouteNotFound, detail).into()));
    };
    let PathRoutes { path, methods } = found.value;
    let of = |method: &Method| methods.iter().find(|route| route.method == method);
    let found = of(method).or_else(|| (method == Method::HEAD).then(|| of(&Method::GET)).flatten());
    (path, found.ok_or_else(|| method_not_allowed(method, path, methods)))
}

/// Returns the route for a key request. Unknown methods get the POST route, whose handler rejects them.
fn key_route(method: &Method, path: &str) -> &'static MethodRoute {
    static ROUTES: OnceLock<[[MethodRoute; 5]; 3]> = OnceLock::new();
    // The accepted parameters depend on whether the path has a key.
    let of_path = |path| {
        let rows = table().at(path).map_or(&[][..], |found| &found.value.methods);
        [Method::GET, Method::PUT, Method::DELETE, Method::HEAD, Method::POST].map(|method| {
            let row = rows.iter().find(|row| row.method == method);
            let parameters = row.map(|row| row.parameters.clone()).unwrap_or_default();
            let route =
                MethodRoute::new(method, KEYS, parameters, Box::new(|call| Box::pin(keys::serve(call))));
            MethodRoute { audit: row.map_or(Audit::Never, |row| row.audit), ..route }
        })
    };
    let routes =
        &ROUTES.get_or_init(|| [KEYS, "/v1/kv/", "/v1/kv/a"].map(of_path))[(path.len() - KEYS.len()).min(2)];
    routes.iter().find(|route| route.method == method).unwrap_or(&routes[4])
}

fn method_not_allowed(method: &Method, path: &str, methods: &[MethodRoute]) -> HttpError {
    let mut allowed: Vec<&str> = methods.iter().map(|route| route.method.as_str()).collect();
    if let Some(get) = allowed.iter().position(|method| *method == "GET")
        && !allowed.contains(&"HEAD")
    {
        allowed.insert(get + 1, "HEAD");
    }
    let detail = format!("this path does not support the method method={method} path={path}");
    Problem::new_v2(Code::MethodNotAllowed, detail).with("allowed", allowed.join(", ")).into()
}

fn is_key(path: &str) -> bool {
    path.strip_prefix(KEYS).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn table() -> &'static matchit::Router<PathRoutes> {
    static TABLE: OnceLock<matchit::Router<PathRoutes>> = OnceLock::new();
    TABLE.get_or_init(|| {
        let mut paths: Vec<PathRoutes> = Vec::new();
        for row in routes::route_groups().into_iter().flat_map(|group| group.rows) {
            let index = paths.iter().position(|known| known.path == row.path).unwrap_or_else(|| {
                paths.push(PathRoutes { path: row.path, methods: Vec::new() });
                paths.len() - 1
            });
            let in_query = row.params.iter().filter(|param| matches!(param.location, ParamLocation::Query));
            let parameters = in_query.map(|param| param.name).collect();
            let route = MethodRoute::new(row.method, row.path, parameters, row.handler);
            paths[index].methods.push(MethodRoute { acquires: row.acquires, audit: row.audit, ..route });
        }
        let mut table = matchit::Router::new();
        for path in paths {
            table.insert(path.path, path).expect("route paths must not conflict");
        }
        table
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(method: &Method, path: &str) -> (&'static str, Option<Code>) {
        let (route, handler) = resolve(method, path);
        (route, handler.err().map(|error| error.0.code_v2()))
    }

    #[test]
    fn route_labels_contain_no_client_chosen_names() {
        for (path, route_of_it) in [
            ("/v1/locks/secret", "/v1/locks/{name}"),
            ("/v1/locks/secret%2Fx", "/v1/locks/{name}"),
            ("/v1/sessions/7587d8aa00000001", "/v1/sessions/{id}"),
            ("/v1/kv", "/v1/kv"),
            ("/v1/kv/", "/v1/kv"),
            ("/v1/kv//a", "/v1/kv"),
            ("/livez", "/livez"),
        ] {
            assert_eq!(route(&Method::GET, path), (route_of_it, None), "{path}");
            assert_eq!(route(&Method::HEAD, path), (route_of_it, None), "{path}");
        }
        for path in ["/v1/locks/", "/v1/locks/secret/acquire/more", "/v1/nothing/secret", "/v1/kvx"] {
            assert_eq!(route(&Method::GET, path), ("other", Some(Code::RouteNotFound)), "{path}");
        }
    }

    #[test]
    fn claims_and_receives_are_the_acquiring_routes() {
        let rows = routes::route_groups().into_iter().flat_map(|group| group.rows);
        let mut paths: Vec<_> = rows.filter(|row| row.acquires).map(|row| row.path).collect();
        paths.sort_unstable();
        assert_eq!(
            paths,
            [
                "/v1/barriers/{name}/enter",
                "/v1/elections/{name}/campaign",
                "/v1/locks",
                "/v1/locks/{name}/acquire",
                "/v1/queues/{name}/receive",
                "/v1/semaphores/{name}/acquire",
                "/v1/topics/{topic}/subscriptions/{name}/receive",
            ]
        );
        assert!(paths.iter().all(|path| resolve(&Method::POST, path).1.is_ok_and(|route| route.acquires)));
    }

    #[test]
    fn key_routes_have_the_parameters_of_their_rows() {
        let accepts_prefix = |path| key_route(&Method::DELETE, path).parameters.contains(&"prefix");
        assert!(accepts_prefix("/v1/kv") && !accepts_prefix("/v1/kv/a/b"));
        assert!(key_route(&Method::DELETE, "/v1/kv/a/b").parameters.contains(&"if_match"));
    }

    #[test]
    fn method_not_allowed_lists_the_allowed_methods() {
        let (route, handler) = resolve(&Method::DELETE, "/v1/locks/a/acquire");
        let problem = handler.err().expect("refused").0;
        assert_eq!((route, problem.code_v2()), ("/v1/locks/{name}/acquire", Code::MethodNotAllowed));
        assert_eq!(problem.extra["allowed"], "POST");
        let (_, handler) = resolve(&Method::POST, "/v1/locks/a");
        assert_eq!(handler.err().expect("refused").0.extra["allowed"], "GET, HEAD, PUT, DELETE");
    }
}
