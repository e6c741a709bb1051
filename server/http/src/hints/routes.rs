//! Finds the routes that a client may have meant by an unknown path, or by a method that its path does not support.

use http::Method;

use crate::endpoint::Endpoint;
use crate::handlers::{self, keys};

/// Longer paths get no advice, which would repeat them.
const MAX_PATH_BYTES: usize = 1024;

/// The segment after `/v1/`, such as `locks`.
fn collection(endpoint: &Endpoint) -> Option<&'static str> {
    endpoint.path.strip_prefix("/v1/")?.split('/').next()
}

fn describe(endpoint: &Endpoint) -> String {
    format!("{} {}", endpoint.method, endpoint.path)
}

/// Returns the routes whose paths extend the route `path`, such as a lock's `acquire` and `release`.
pub fn below(path: &str) -> Vec<String> {
    let extends = |it: &&Endpoint| it.path.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
    handlers::endpoints().filter(extends).map(describe).collect()
}

/// What to tell a client about a path that has no route.
pub struct Advice {
    pub text: String,
    /// The routes of the resource type that the path names.
    pub routes: Vec<String>,
}

/// Returns `None` if the path names no resource type.
pub fn for_unknown_path(method: &Method, path: &str) -> Option<Advice> {
    let relative = path.strip_prefix("/v1/").or_else(|| path.strip_prefix('/'));
    let segments: Vec<&str> = relative.filter(|_| path.len() <= MAX_PATH_BYTES)?.split('/').collect();
    let (given, rest) = segments.split_first()?;
    let found = handlers::endpoints().filter_map(collection).find(|name| is_meant_by(name, given))?;
    let endpoints: Vec<&Endpoint> =
        handlers::endpoints().filter(|it| collection(it) == Some(found)).collect();

    let base = format!("/v1/{found}");
    let is_recipe = endpoints.iter().any(|it| !it.recipe.is_empty());
    let text = if found != *given || !path.starts_with("/v1/") {
        format!("these routes start with {base}")
    } else if let [names @ .., ""] = rest {
        if is_recipe && !names.is_empty() && method == Method::GET {
            let prefix = rest.join("/");
            format!("remove the final slash, or list or watch names with a prefix at {base}?prefix={prefix}")
        } else {
            "remove the final slash, or add the name that is missing after it".to_owned()
        }
    } else if let Some(escaped) = with_escaped_name(&endpoints, method, rest).filter(|_| base != keys::PATH) {
        format!("see the field routes. If the name contains a slash, write it as %2F: {method} {escaped}")
    } else {
        "see the field routes. A slash in a name must be written as %2F".to_owned()
    };
    Some(Advice { text, routes: endpoints.into_iter().map(describe).collect() })
}

/// Whether `given` is the collection `name`, or its singular.
fn is_meant_by(name: &str, given: &str) -> bool {
    let is_plural = !given.is_empty() && matches!(name.strip_prefix(given), Some("" | "s" | "es"));
    is_plural || (name == "kv" && matches!(given, "key" | "keys"))
}

/// Returns the path of the most specific route that matches if surplus segments belong to the object's name. `segments`
/// follow the collection.
fn with_escaped_name(endpoints: &[&Endpoint], method: &Method, segments: &[&str]) -> Option<String> {
    let matching = endpoints.iter().filter(|it| it.method == method).filter_map(|endpoint| {
        let template: Vec<&str> = endpoint.path.split('/').collect();
        let position = template.iter().position(|part| part.starts_with('{'))?;
        let before = &template[..position];
        let after = &template[position + 1..];
        // `segments` lacks the empty segment, `v1` and the collection.
        let segments = segments.strip_prefix(before.get(3..)?)?;
        let (name, tail) = segments.split_at(segments.len().checked_sub(after.len())?);
        let fits = after.iter().zip(tail).all(|(part, given)| part.starts_with('{') || part == given);
        let escaped = name.join("%2F");
        let path = [before, &[escaped.as_str()], tail].concat().join("/");
        (fits && name.len() > 1).then_some((after.len(), path))
    });
    matching.max_by_key(|(specificity, _)| *specificity).map(|(_, path)| path)
}
