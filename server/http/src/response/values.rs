//! Implements `Coracle-Values: base64`, with which a response has all stored values in `value_base64`.
//!
//! The handler, its deferred response and its stream are polled inside a [`ValueEncoding::scope`], so values are encoded
//! once, where they are serialized. Work that serializes on another thread must take the encoding along with [`bind`].

use std::future::poll_fn;

use axum::body::Body;
use axum::response::Response;
use coracle_api::ValueEncoding;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderName};

use crate::message::is_stream;
use crate::request::param::{Param, one_of};
use crate::request::query::QueryString;
use crate::response::problem::{HandlerResult, bad_header};
use crate::response::respond;

const VALUES: HeaderName = HeaderName::from_static("coracle-values");

/// Every endpoint accepts this parameter, but it is documented only where it has an effect.
pub const PARAM: Param = one_of(&["base64"])
    .named("values")
    .description("Return every stored value in `value_base64`, never in `value`. This preserves its exact bytes in any \
         JSON parser.")
    .header("Coracle-Values", "base64");

/// Parses the header and the equivalent parameter.
pub fn requested(
    headers: &HeaderMap,
    query: &mut QueryString,
    has_effect: bool,
) -> HandlerResult<ValueEncoding> {
    // A lookup adds the name to the `known` parameters of an error.
    let mut is_base64 =
        (has_effect || query.has(&[PARAM.name])) && query.one_of(PARAM.name, &["base64"])?.is_some();
    for value in headers.get_all(&VALUES) {
        if value != "base64" {
            return Err(bad_header(VALUES.as_str(), "must be base64"));
        }
        is_base64 = true;
    }
    Ok(if is_base64 { ValueEncoding::Base64 } else { ValueEncoding::Inline })
}

/// Runs a handler, and whatever continues its response later, with `encoding`.
pub fn with_encoding<E: 'static>(
    encoding: ValueEncoding,
    mut handler: BoxFuture<'static, Result<Response, E>>,
) -> BoxFuture<'static, Result<Response, E>> {
    Box::pin(poll_fn(move |context| {
        encoding.scope(|| handler.as_mut().poll(context)).map_ok(|response| continue_with(encoding, response))
    }))
}

fn continue_with(encoding: ValueEncoding, mut response: Response) -> Response {
    if let Some(pending) = respond::take_deferred(&mut response) {
        return respond::defer(with_encoding(encoding, pending));
    }
    if !is_stream(response.body()) {
        return response;
    }
    response.map(|frames| {
        let mut frames = frames.into_data_stream();
        Body::from_stream(stream::poll_fn(move |context| encoding.scope(|| frames.poll_next_unpin(context))))
    })
}

/// Returns a function that runs `work` with the current request's encoding, on any thread.
pub fn bind<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let encoding = ValueEncoding::current();
    move || encoding.scope(work)
}
