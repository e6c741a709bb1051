//! The HTTP request and response types that the etcd APIs exchange with a connection, and functions for their bodies.

use std::error::Error;

use bytes::Bytes;
use coracle_api::Code;
use coracle_app::refusal::too_large;
use coracle_app::unsent::Packed;
use coracle_app::{App, Fault};
use futures::{Stream, StreamExt};
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited, StreamBody};
use tonic::Status;

use crate::intake::Intake;

/// Maximum size of a non-gRPC body. It fits the largest request that etcd accepts, in base64 or percent-encoding.
pub const BODY_BYTES: usize = 4 * 1024 * 1024;

pub type Body = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;
pub type Request = http::Request<Intake>;
pub type Response = http::Response<Body>;

/// A response with a complete body.
pub fn whole(status: StatusCode, content_type: &'static str, bytes: impl Into<Bytes>) -> Response {
    let bytes = bytes.into();
    let length = HeaderValue::from(bytes.len());
    let mut response = typed(content_type, Full::new(bytes).map_err(Into::into).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_LENGTH, length);
    response
}

/// A streaming response. Its headers are sent immediately, and each chunk when it is ready.
pub fn streamed(content_type: &'static str, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    typed(content_type, StreamBody::new(pieces.map(|piece| Ok(Frame::data(piece)))).boxed_unsync())
}

/// A response whose JSON is unpacked as the client reads it.
pub fn packed(app: &App, content_type: &'static str, json: Packed) -> Response {
    let mut rest = app.unsent.keep_packed(json.bytes, 0);
    let frames = std::iter::from_fn(move || Some(rest.piece()?.map(Frame::data).map_err(Into::into)));
    let mut response = typed(content_type, StreamBody::new(futures::stream::iter(frames)).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(json.length));
    response
}

/// Adds `Retry-After` if the error was caused by one of the caller's limits.
pub fn with_retry(mut response: Response, cause: Option<&Fault>) -> Response {
    if cause.is_some_and(|fault| matches!(fault.code, Code::RateLimited | Code::LimitReached)) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

fn typed(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Reads a whole body of at most [`BODY_BYTES`] within `--body-timeout`.
pub async fn read_body(app: &App, body: Intake) -> Result<Bytes, Fault> {
    let broken =
        |how: &str| Fault::new(Code::InvalidArgument, format!("cannot read the request body: {how}"));
    let collected = Limited::new(body, BODY_BYTES).collect();
    match tokio::time::timeout(app.config.body_timeout.as_duration(), collected).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(too_large("body_bytes", BODY_BYTES as u64, None))
        }
        Ok(Err(error)) => Err(match error.downcast_ref::<Status>() {
            Some(status) if status.code() == tonic::Code::ResourceExhausted => {
                Fault::new(Code::Overloaded, "too many large requests at once")
            }
            Some(status) => broken(status.message()),
            None => broken(&error.to_string()),
        }),
        Err(_) => {
            Err(Fault::new(Code::InvalidArgument, "timed out waiting for the request body (--body-timeout)"))
        }
    }
}
