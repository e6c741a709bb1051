//! Implements `Coracle-Values: base64`, with which a response has all stored values in `value_base64`.
//!
//! The handler, its deferred response and its stream are polled inside a [`ValueEncoding::scope`], so values are encoded
//! once, where they are serialized. Work that serializes on another thread must take the encoding along with [`bind`].

use std::future::poll_fn;

use coracle_api::{Problem, ValueEncoding};
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName};

use crate::message::{Body, Response};
use crate::request::call::HandlerFuture;
use crate::request::query::Query;
use crate::response::problem::HandlerResult;
use crate::response::respond;

const VALUES: HeaderName = HeaderName::from_static("coracle-values");

/// Parses the header and the equivalent parameter `values`, which every endpoint accepts. `documented` are the
/// endpoint's own parameters.
pub fn requested(
    headers: &HeaderMap,
    query: &mut Query,
    documented: &[&str],
) -> HandlerResult<ValueEncoding> {
    let mut encoding = ValueEncoding::Inline;
    // A lookup adds the name to the `known` parameters of an error, which should list it only where it has an effect.
    if query.has(&["values"]) || documented.contains(&"values") {
        encoding = query.one_of("values", &[("base64", ValueEncoding::Base64)])?.unwrap_or_default();
    }
    for value in headers.get_all(&VALUES) {
        if value != "base64" {
            return Err(Problem::invalid("header", VALUES.as_str(), "must be base64").into());
        }
        encoding = ValueEncoding::Base64;
    }
    Ok(encoding)
}

/// Runs a handler, and whatever continues its response later, with `encoding`.
pub fn with_encoding(encoding: ValueEncoding, mut handler: HandlerFuture) -> HandlerFuture {
    Box::pin(poll_fn(move |context| {
        encoding.scope(|| handler.as_mut().poll(context)).map_ok(|response| continue_with(encoding, response))
    }))
}

fn continue_with(encoding: ValueEncoding, mut response: Response) -> Response {
    if let Some(pending) = respond::take_deferred(&mut response) {
        return respond::defer(with_encoding(encoding, pending));
    }
    response.map(|body| match body {
        Body::Streamed(frames) => {
            let mut frames = frames.into_data_stream();
            let scoped = stream::poll_fn(move |context| encoding.scope(|| frames.poll_next_unpin(context)));
            Body::Streamed(axum::body::Body::from_stream(scoped))
        }
        serialized => serialized,
    })
}

/// Returns a function that runs `work` with the current request's encoding, on any thread.
pub fn bind<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let encoding = ValueEncoding::current();
    move || encoding.scope(work)
}
