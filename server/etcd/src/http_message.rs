//! The HTTP body and response types of the etcd APIs, and functions that build responses.

use std::error::Error;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::request::body_budget::{Packed, take_room};
use coracle_app::{ApiError, App, ErrorField};
use futures::{Stream, StreamExt};
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};

pub type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;
pub type Response = http::Response<Body>;

/// A response with a complete body.
pub fn full_response(status: StatusCode, content_type: &'static str, bytes: impl Into<Bytes>) -> Response {
    let bytes = bytes.into();
    let length = HeaderValue::from(bytes.len());
    let mut response = with_content_type(content_type, Full::new(bytes).map_err(Into::into).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_LENGTH, length);
    response
}

/// A streaming response. Its headers are sent immediately, and each chunk when it is ready.
pub fn streaming_response(
    content_type: &'static str,
    chunks: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    with_content_type(
        content_type,
        StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk)))).boxed_unsync(),
    )
}

/// A response whose JSON is unpacked as the client reads it.
pub fn packed_response(app: &App, content_type: &'static str, json: Packed) -> Response {
    let mut rest = app.body_budget.keep_packed(json.bytes, take_room());
    let frames = std::iter::from_fn(move || Some(rest.next_chunk()?.map(Frame::data).map_err(Into::into)));
    let mut response =
        with_content_type(content_type, StreamBody::new(futures::stream::iter(frames)).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(json.length));
    response
}

/// Adds `Retry-After` if the error was caused by one of the caller's limits.
pub fn with_retry_after(mut response: Response, cause: Option<&ApiError>) -> Response {
    if let Some(error) =
        cause.filter(|error| matches!(error.code, ErrorCode::RateLimited | ErrorCode::LimitReached))
    {
        let seconds = error.fields.iter().find_map(|field| match field {
            ("retry_after", ErrorField::Number(seconds)) => Some(*seconds),
            _ => None,
        });
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds.unwrap_or(1)));
    }
    response
}

fn with_content_type(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
