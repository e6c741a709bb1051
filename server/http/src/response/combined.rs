//! Serializes the responses to the parts of a request, each as a [`coracle_api::CombinedResult`].

use axum::response::Response;
use http::header;

use crate::message::take_whole;
use crate::response::json;

/// Appends a JSON list. None of the responses may be a stream.
pub fn write_results(out: &mut Vec<u8>, responses: impl IntoIterator<Item = Response>) {
    json::list(out, responses, |out, mut response| {
        out.extend_from_slice(br#"{"status":"#);
        json::number(out, response.status().as_u16().into());
        if let Some(seconds) = response.headers().get(header::RETRY_AFTER) {
            json::field(out, "retry_after");
            out.extend_from_slice(seconds.as_bytes());
        }

        json::field(out, "body");
        out.extend_from_slice(&take_whole(response.body_mut()).expect("a part is never a stream"));
        out.push(b'}');
    });
}
