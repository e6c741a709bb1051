//! Converts a [`Fault`] to an HTTP problem. The errors themselves and their messages are defined in `coracle_app`.

use std::time::Duration;

use coracle_api::{Code, Problem};
use coracle_app::{Fact, Fault, Reason, refusal};
use coracle_raft::node::{Circumstance, MemberError, RenewError};
use coracle_store::HistoryError;
use serde_json::Value;

use crate::door::message::Response;
use crate::say::wire;

/// The error of a failed request. It is boxed to keep results small, because most requests succeed.
#[derive(Debug)]
pub struct Refused(pub Box<Problem>);

/// The result type of handlers.
pub type Answer<T = Response> = Result<T, Refused>;

impl From<Problem> for Refused {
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
        let (start, end) =
            (text.floor_char_boundary(END_BYTES), text.ceil_char_boundary(text.len() - END_BYTES));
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

impl Refused {
    /// Wraps the problem in a response extension. The middleware, which knows the request ID, writes the body later.
    pub fn into_response(self) -> Response {
        let mut response = Response::default();
        response.extensions_mut().insert(Carried(self.0));
        response
    }
}

/// A response extension with a problem that the middleware has yet to serialize.
#[derive(Debug, Clone)]
pub struct Carried(pub Box<Problem>);

/// Builds the error for an invalid query parameter or its equivalent header.
pub fn bad_query(name: &str, detail: impl Into<String>) -> Refused {
    Problem::invalid("query", name, detail).into()
}

/// Builds the error for an invalid body.
pub fn bad_body(detail: impl Into<String>) -> Refused {
    Problem::invalid("body", "body", detail).into()
}

impl From<Fault> for Refused {
    fn from(fault: Fault) -> Self {
        let Reason { code, effect, detail, revision, argument, facts } = fault.into_reason();
        let mut problem = match argument {
            // Names are in the path.
            Some("name") => Problem::invalid("path", "name", detail),
            // The list in the body of a request for several objects.
            Some("items") => Problem::invalid("body", "body", format!("items: {detail}")),
            Some(name) => Problem::invalid("query", name, detail),
            None => Problem::new(code, detail),
        };
        (problem.effect, problem.revision) = (effect, revision.map(|revision| revision.0));
        for (name, fact) in facts {
            problem = match fact {
                Fact::Nothing => problem.with(name, ()),
                Fact::Number(it) => problem.with(name, it),
                Fact::Signed(it) => problem.with(name, it),
                Fact::Text(it) => problem.with(name, it),
                Fact::Texts(it) => problem.with(name, it),
                Fact::Blockers(it) => problem.with(name, it.iter().map(wire::blocker).collect::<Vec<_>>()),
                Fact::Cycle(it) => problem.with(name, it.iter().map(wire::waits_for).collect::<Vec<_>>()),
            };
        }
        problem.into()
    }
}

/// Implements the conversion for errors that already convert to [`Fault`].
macro_rules! faults {
    ($($error:ty)*) => {
        $(impl From<$error> for Refused {
            fn from(error: $error) -> Self {
                Fault::from(error).into()
            }
        })*
    };
}

faults! { Circumstance RenewError HistoryError MemberError }

pub fn too_large(limit: &str, max: u64, actual: Option<u64>) -> Refused {
    refusal::too_large(limit, max, actual).into()
}

/// How long to wait before trying again, for codes that carry `Retry-After`.
pub fn retry_after(code: Code) -> Option<Duration> {
    match code {
        Code::RateLimited
        | Code::LimitReached
        | Code::TooManyWaiters
        | Code::TooManyStreams
        | Code::TooManyInFlight
        | Code::Overloaded
        | Code::NotReady => Some(Duration::from_secs(1)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
