//! Converts an [`ApiError`] to an HTTP problem. The errors and their messages are defined in `coracle_app`.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use coracle_api::{ErrorCode, Problem};
use coracle_app::error::rejection;
use coracle_app::{ApiError, ErrorDetails, ErrorField};
use coracle_raft::node::{MemberError, RenewError, Unavailable};
use coracle_store::HistoryError;
use serde_json::Value;

use crate::response::wire;

/// The error of a failed request. It is boxed to keep results small, because most requests succeed.
#[derive(Debug)]
pub struct HttpError(pub Box<Problem>);

/// The result type of handlers.
pub type HandlerResult<T = Response> = Result<T, HttpError>;

impl From<Problem> for HttpError {
    fn from(mut problem: Problem) -> Self {
        shorten(&mut problem.detail);
        problem.extra.values_mut().for_each(shorten_all);
        Self(Box::new(problem))
    }
}

/// Strings in a problem are shortened above this size, which fits the longest percent-encoded key.
const TEXT_BYTES: usize = 1600;
/// Bytes kept at each end of a shortened string. The client's input is in the middle.
const END_BYTES: usize = 300;

fn shorten(text: &mut String) {
    if text.len() > TEXT_BYTES {
        let start = text.floor_char_boundary(END_BYTES);
        let end = text.ceil_char_boundary(text.len() - END_BYTES);
        *text = format!("{}…{}", &text[..start], &text[end..]);
    }
}

fn shorten_all(value: &mut Value) {
    match value {
        Value::String(text) => shorten(text),
        Value::Array(items) => items.iter_mut().for_each(shorten_all),
        Value::Object(members) => members.values_mut().for_each(shorten_all),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl IntoResponse for HttpError {
    /// Wraps the problem in a response extension. The middleware, which knows the request ID, writes the body later.
    fn into_response(self) -> Response {
        axum::Extension(PendingProblem(self.0)).into_response()
    }
}

/// A response extension with a problem that the middleware has yet to serialize.
#[derive(Debug, Clone)]
pub struct PendingProblem(pub Box<Problem>);

/// Builds the error for an invalid query parameter or its equivalent header.
pub fn bad_query(name: &str, detail: impl Into<String>) -> HttpError {
    Problem::invalid("query", name, detail).into()
}

/// Builds the error for an invalid header.
pub fn bad_header(name: &str, detail: impl Into<String>) -> HttpError {
    Problem::invalid("header", name, detail).into()
}

/// Builds the error for an invalid body.
pub fn bad_body(detail: impl Into<String>) -> HttpError {
    Problem::invalid("body", "body", detail).into()
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> Self {
        let ErrorDetails { code, effect, detail, revision, argument, fields: facts } = error.into_details();
        let mut problem = match argument {
            // Names are in the path.
            Some("name") => Problem::invalid("path", "name", detail),
            // The list in the body of a request for several objects.
            Some("items") => Problem::invalid("body", "body", format!("items: {detail}")),
            Some("body") => Problem::invalid("body", "body", detail),
            Some(name) => Problem::invalid("query", name, detail),
            None => Problem::from_code(code, detail),
        };

        problem.effect = effect;
        problem.revision = revision.map(|revision| revision.0);
        for (name, fact) in facts {
            problem = match fact {
                ErrorField::Nothing => problem.with(name, ()),
                ErrorField::Number(it) => problem.with(name, it),
                ErrorField::Signed(it) => problem.with(name, it),
                ErrorField::Text(it) => problem.with(name, it),
                ErrorField::Texts(it) => problem.with(name, it),
                ErrorField::Blockers(it) => {
                    problem.with(name, it.iter().map(wire::blocker).collect::<Vec<_>>())
                }
                ErrorField::Cycle(it) => {
                    problem.with(name, it.iter().map(wire::waits_for).collect::<Vec<_>>())
                }
            };
        }
        problem.into()
    }
}

/// Implements the conversion for errors that already convert to [`ApiError`].
macro_rules! faults {
    ($($error:ty)*) => {
        $(impl From<$error> for HttpError {
            fn from(error: $error) -> Self {
                ApiError::from(error).into()
            }
        })*
    };
}

faults! { Unavailable RenewError HistoryError MemberError }

pub fn too_large(limit: &str, max: u64, actual: Option<u64>) -> HttpError {
    rejection::too_large(limit, max, actual).into()
}

/// How long to wait before trying again, for codes that carry `Retry-After`.
pub fn retry_after(code: ErrorCode) -> Option<Duration> {
    match code {
        ErrorCode::RateLimited
        | ErrorCode::LimitReached
        | ErrorCode::TooManyWaiters
        | ErrorCode::TooManyStreams
        | ErrorCode::TooManyInFlight
        | ErrorCode::Overloaded
        | ErrorCode::NotReady => Some(Duration::from_secs(1)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
