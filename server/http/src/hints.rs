//! Names the right call when a request is probably a guess at another one.
//!
//! A hint never changes a request's outcome. It is the field `hint` of an error, or the warning of a success.

pub mod routes;

use coracle_api::ErrorCode;
use http::Method;

use crate::endpoint::Endpoint;
use crate::handlers::keys::escape_key;
use crate::response::problem::HttpError;

pub const ACQUIRE_LOCK: &str =
    "PUT only sets a lock's settings; to acquire it, use POST /v1/locks/{name}/acquire?ttl=30s";

/// What a client may have meant that sends an endpoint a parameter or body that it does not accept.
fn other_call(endpoint: &Endpoint) -> Option<&'static str> {
    Some(match (endpoint.method.as_str(), endpoint.path) {
        ("PUT", "/v1/locks/{name}") => ACQUIRE_LOCK,
        ("DELETE", "/v1/locks/{name}") => {
            "DELETE breaks every hold of a lock; to release your own, use POST /v1/locks/{name}/release?session=ID"
        }
        ("PUT", "/v1/semaphores/{name}") => {
            "PUT only sets a semaphore's limit; to acquire a permit, use POST /v1/semaphores/{name}/acquire?ttl=30s"
        }
        ("DELETE", "/v1/semaphores/{name}") => {
            "DELETE breaks every hold of a semaphore; to release your own, use POST /v1/semaphores/{name}/release?session=ID"
        }
        ("PUT", "/v1/queues/{name}") => {
            "PUT only sets a queue's settings; to send a message, use POST /v1/queues/{name}/messages"
        }
        ("PUT", "/v1/topics/{topic}") => {
            "PUT only sets a topic's settings; to publish a message, use POST /v1/topics/{topic}/messages"
        }
        ("PUT", "/v1/services/{name}") => {
            "PUT only sets a service's settings; to register an instance, use PUT /v1/services/{name}/instances/{id}?ttl=30s"
        }
        ("PUT", "/v1/barriers/{name}") => {
            "PUT only creates a barrier; to arrive at it, use POST /v1/barriers/{name}/enter?id=ID"
        }
        ("GET" | "DELETE", "/v1/kv/{*key}") => {
            "this path names one key; for all keys with a prefix, use /v1/kv?prefix=PREFIX"
        }
        _ => return None,
    })
}

/// Adds a hint to the error for a parameter or body that `endpoint` does not accept.
pub fn for_rejected_input(endpoint: &Endpoint, error: HttpError) -> HttpError {
    let is_settings = endpoint.method == Method::PUT
        && error.0.extra.get("errors").is_some_and(|errors| errors[0]["in"] == "body");
    match other_call(endpoint) {
        Some(hint) if is_settings || error.0.error_code() == ErrorCode::UnknownParameter => add(error, hint),
        _ => error,
    }
}

pub fn add(error: HttpError, hint: &str) -> HttpError {
    (*error.0).with("hint", hint).into()
}

/// Returns a hint if the key or object name looks like a prefix: `app/` or `app/*`. `family` is its resource type.
pub fn for_prefix(family: &str, name: &[u8]) -> Option<String> {
    let prefix = name.strip_suffix(b"*").or_else(|| name.ends_with(b"/").then_some(name))?;
    let what = if family == "kv" { "key" } else { "name" };
    Some(format!(
        "this request is for one exact {what}; for all that start with it, use /v1/{family}?prefix={}",
        escape_key(prefix)
    ))
}
