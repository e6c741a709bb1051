//! Adapts responses for legacy builds of the Rust client and the CLI, which support neither `exact_base64` nor
//! normalized names.
//!
//! These clients treat `value` as the stored bytes, so a JSON value with different exact bytes is sent to them as
//! `value_base64`.

use axum::body::Body;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use coracle_app::request::body_budget::Packed;
use futures::TryStreamExt;
use http::{HeaderMap, header};
use serde::de::IgnoredAny;

use crate::message::{IsPacked, take_whole};
use crate::response::respond;

const VALUE: &str = ",\"value\":";
const EXACT: &str = ",\"exact_base64\":";

/// Whether the request comes from a legacy client.
pub fn is_legacy_client(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent == "coracle-client/0.1.0")
}

/// Rewrites a response, which may be deferred or streamed, for a legacy client.
pub fn adapt_response(mut response: Response) -> Response {
    if let Some(pending) = respond::take_deferred(&mut response) {
        return respond::defer(async move { pending.await.map(adapt_response) });
    }
    // This header marks a raw value, which must not be changed even if it looks like an API response.
    if response.headers().contains_key(header::CONTENT_SECURITY_POLICY) {
        return response;
    }

    if let Some(json) = take_whole(response.body_mut()) {
        match rewrite_as_base64(&json) {
            Some(edited) if response.extensions_mut().remove::<IsPacked>().is_some() => {
                response.headers_mut().remove(header::CONTENT_LENGTH);
                respond::set_packed(&mut response, Packed::edited(edited));
            }
            edited => *response.body_mut() = edited.unwrap_or(json).into(),
        }
        return response;
    }

    response.map(|pieces| {
        let mut begun = BytesMut::new();
        let lines = pieces.into_data_stream().try_filter_map(move |piece| {
            let end = piece.iter().rposition(|byte| *byte == b'\n').map(|at| begun.len() + at + 1);
            begun.extend_from_slice(&piece);
            let whole = end.map(|end| begun.split_to(end).freeze());
            if begun.is_empty() {
                // An idle stream must not keep the buffer of its largest frame.
                begun = BytesMut::new();
            }
            std::future::ready(Ok(whole.map(|json| rewrite_as_base64(&json).unwrap_or(json))))
        });
        Body::from_stream(lines)
    })
}

/// Replaces each pair of `value` and `exact_base64` with `value_base64`. Returns `None` if nothing needs to change.
fn rewrite_as_base64(json: &[u8]) -> Option<Bytes> {
    let mut rest = std::str::from_utf8(json).ok().filter(|text| text.contains(EXACT))?;
    // The parser rejects the raw control characters of a packed body, so it reads a copy without them.
    let blanked: Vec<u8> = json.iter().map(|byte| b' '.max(*byte)).collect();
    let mut out = String::with_capacity(rest.len());

    while let Some((before, from_value)) = rest.split_once(VALUE) {
        // Skip the value as a whole, because it may contain fields with the same names.
        let from = json.len() - from_value.len();
        let mut reader = serde_json::Deserializer::from_slice(&blanked[from..]).into_iter::<IgnoredAny>();
        reader.next()?.ok()?;
        let (value, after) = from_value.split_at(reader.byte_offset());

        if let Some(exact) = after.strip_prefix(EXACT) {
            out.extend([before, ",\"value_base64\":"]);
            rest = exact;
        } else {
            out.extend([before, VALUE, value]);
            rest = after;
        }
    }

    out.push_str(rest);
    Some(out.into())
}
