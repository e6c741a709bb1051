//! Rejects a write whose headers state a condition that its endpoint would not check.

use http::{HeaderMap, HeaderName, header};

use crate::request::call::Context;
use crate::request::guards::IF_HELD;
use crate::response::problem::{HandlerResult, bad_header};

pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The headers that the last extractor of a handler honors.
#[derive(Clone, Copy)]
pub struct Honored {
    pub guards: bool,
    pub idempotency_key: bool,
}

impl Honored {
    pub const ALL: Self = Self { guards: true, idempotency_key: true };
}

/// Checks a write after all its parameters have been parsed.
pub fn reject_ignored(call: &Context, headers: &HeaderMap, honored: Honored) -> HandlerResult<()> {
    let is_ignored = |name: &&HeaderName| match **name {
        header::IF_MATCH | header::IF_NONE_MATCH => !call.query.has_read_entity_tags,
        header::IF_UNMODIFIED_SINCE => true,
        _ => {
            (**name == IF_HELD && !honored.guards) || (**name == IDEMPOTENCY_KEY && !honored.idempotency_key)
        }
    };

    match headers.keys().find(is_ignored) {
        Some(name) => {
            Err(bad_header(name.as_str(), "is not supported by this request, so nothing was changed"))
        }
        None => Ok(()),
    }
}
