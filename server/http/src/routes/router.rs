//! Maps a method and a path to a handler. The lookup table is built once from the rows in [`routes`].

use std::future::Future;
use std::pin::Pin;
use std::sync::OnceLock;

use coracle_api::{Code, Problem};
use coracle_app::App;
use coracle_store::access::{Use, Verb};
use http::Method;

use crate::ask::call::Call;
use crate::routes::access::Access;
use crate::routes::params::Where;
use crate::say::problem::{Answer, Refused};
use crate::{keys, routes};

/// A type-erased request handler.
pub type Handler = Box<dyn Fn(Call) -> Handled + Send + Sync>;

/// A running handler. It is boxed because hyper keeps the memory of its future for the lifetime of the connection, and
/// most connections are idle.
pub type Handled = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// The path prefix of all keys, which is also their route label. Keys bypass the lookup table.
const KEYS: &str = "/v1/kv";

/// The handler and required permission for one method of one path.
pub struct Way {
    pub method: Method,
    pub route: &'static str,
    pub access: Access,
    pub handler: Handler,
}

impl Way {
    fn new(method: Method, route: &'static str, handler: Handler) -> Self {
        Self { access: Access::of(&method, route), method, route, handler }
    }

    /// Whether the response exposes state directly, as opposed to the result of a write that the state machine
    /// authorized.
    pub fn reads(&self) -> bool {
        self.method.is_safe() || self.route.ends_with("/await") || self.access == Access::Session(Use::Renew)
    }

    /// Whether the request is exempt from load limits. That applies to requests that release or renew resources, and to
    /// the endpoints that operators use for monitoring.
    pub fn frees(&self) -> bool {
        self.method == Method::DELETE
            || ["/renew", "/hold", "/purge", "/release", "/resign", "/leave", "/ack", "/nack", "/logout"]
                .iter()
                .any(|it| self.route.ends_with(it))
            || matches!(self.route, "/" | "/livez" | "/readyz" | "/metrics" | "/version" | "/v1/cluster")
    }

    /// Whether requests are written to the audit log. Applications configure and purge objects routinely, so those
    /// requests are audited only if the audit log has its own file.
    pub fn is_audited(&self, app: &App) -> bool {
        match self.access {
            Access::Admin | Access::Privilege(_) => !self.method.is_safe() || self.route == "/v1/snapshot",
            Access::Password | Access::Cluster(Verb::Configure) => true,
            Access::Object(Verb::Break | Verb::Purge | Verb::Configure, _)
            | Access::Subscription(None | Some(Verb::Purge | Verb::Configure)) => {
                app.config.audit_log.is_some()
            }
            _ => app.config.audit_log.is_some() && self.route == "/v1/queues/{name}/open",
        }
    }
}

/// One path with its methods.
struct Route {
    path: &'static str,
    methods: Vec<Way>,
    parameters: Vec<(Method, &'static str)>,
}

/// Routes a request. Also returns the route label for metrics, which never contains a client-chosen name.
///
/// # Errors
/// The second element is `route_not_found` or `method_not_allowed` if there is no handler.
pub fn lead(method: &Method, path: &str) -> (&'static str, Answer<&'static Way>) {
    if is_key(path) {
        return (KEYS, Ok(keys(method)));
    }
    let Ok(found) = table().at(path) else {
        let detail = format!("no endpoint at this path; see /docs for the API reference path={path:?}");
        return ("other", Err(Problem::new(Code::RouteNotFound, detail).into()));
    };
    let Route { path, methods, .. } = found.value;
    let of = |method: &Method| methods.iter().find(|way| way.method == method);
    let taken = of(method).or_else(|| (method == Method::HEAD).then(|| of(&Method::GET)).flatten());
    (path, taken.ok_or_else(|| no_method(method, path, methods)))
}

/// Returns the names of the query parameters that an endpoint accepts.
pub fn parameters(method: &Method, path: &str) -> Vec<&'static str> {
    let all = table().at(path).map_or(&[][..], |found| &found.value.parameters);
    all.iter().filter(|(of, _)| of == method).map(|(_, name)| *name).collect()
}

/// Returns the route for a key request. Unknown methods get the POST route, whose handler rejects them.
fn keys(method: &Method) -> &'static Way {
    static WAYS: OnceLock<[Way; 5]> = OnceLock::new();
    let way = |method| Way::new(method, KEYS, Box::new(|call| Box::pin(keys::serve(call))));
    let ways =
        WAYS.get_or_init(|| [Method::GET, Method::PUT, Method::DELETE, Method::HEAD, Method::POST].map(way));
    ways.iter().find(|way| way.method == method).unwrap_or(&ways[4])
}

fn no_method(method: &Method, path: &str, methods: &[Way]) -> Refused {
    let mut allowed: Vec<&str> = methods.iter().map(|way| way.method.as_str()).collect();
    if let Some(get) = allowed.iter().position(|method| *method == "GET")
        && !allowed.contains(&"HEAD")
    {
        allowed.insert(get + 1, "HEAD");
    }
    let detail = format!("this path does not support the method method={method} path={path}");
    Problem::new(Code::MethodNotAllowed, detail).with("allowed", allowed.join(", ")).into()
}

fn is_key(path: &str) -> bool {
    path.strip_prefix(KEYS).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn table() -> &'static matchit::Router<Route> {
    static TABLE: OnceLock<matchit::Router<Route>> = OnceLock::new();
    TABLE.get_or_init(|| {
        let mut paths: Vec<Route> = Vec::new();
        for row in routes::families().into_iter().flat_map(|family| family.rows) {
            let place = paths.iter().position(|known| known.path == row.path).unwrap_or_else(|| {
                paths.push(Route { path: row.path, methods: Vec::new(), parameters: Vec::new() });
                paths.len() - 1
            });
            let in_query = row.params.iter().filter(|param| matches!(param.place, Where::Query));
            paths[place].parameters.extend(in_query.map(|param| (row.method.clone(), param.name)));
            paths[place].methods.push(Way::new(row.method, row.path, row.handler));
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
        let (route, handler) = lead(method, path);
        (route, handler.err().map(|refused| refused.0.code))
    }

    #[test]
    fn the_route_of_a_path_never_names_a_name() {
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
    fn a_method_that_a_path_does_not_take_is_told_those_it_takes() {
        let (route, handler) = lead(&Method::DELETE, "/v1/locks/a/acquire");
        let problem = handler.err().expect("refused").0;
        assert_eq!((route, problem.code), ("/v1/locks/{name}/acquire", Code::MethodNotAllowed));
        assert_eq!(problem.extra["allowed"], "POST");
        let (_, handler) = lead(&Method::POST, "/v1/locks/a");
        assert_eq!(handler.err().expect("refused").0.extra["allowed"], "GET, HEAD, PUT, DELETE");
    }
}
