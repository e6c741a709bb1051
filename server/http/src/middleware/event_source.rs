//! Reports transient errors in a form that a browser's `EventSource` retries.
//!
//! An `EventSource` gives up permanently on any status other than 200, but reconnects when a stream ends (HTML Standard
//! 9.2.3).

use std::convert::Infallible;

use axum::extract::Request;
use axum::response::Response;
use coracle_api::escape_line_separators;
use futures::TryFutureExt;
use http::{HeaderValue, Method, StatusCode, header};

use crate::message::take_whole;
use crate::middleware::InnerService;
use crate::request::headers::LAST_EVENT_ID;

pub const EVENT_STREAM: &str = "text/event-stream";

pub fn make_retryable(
    request: Request,
    mut next: impl InnerService<Infallible>,
) -> impl Future<Output = Result<Response, Infallible>> {
    let headers = request.headers();
    let is_event_source = request.method() == Method::GET
        && headers.get(header::ACCEPT).is_some_and(|it| it.as_bytes().starts_with(EVENT_STREAM.as_bytes()))
        && request.uri().path().starts_with("/v1/");
    let last_id = is_event_source.then(|| headers.get(LAST_EVENT_ID)?.to_str().ok()?.parse().ok()).flatten();
    next.call(request).map_ok(move |mut response| {
        if is_event_source && matches!(response.status().as_u16(), 429 | 503 | 504) {
            convert_to_stream(&mut response, last_id);
        }
        response
    })
}

/// Turns a problem into a 200 stream with one `error` frame.
fn convert_to_stream(response: &mut Response, last_id: Option<u64>) {
    let Some(problem) = take_whole(response.body_mut()) else { return };
    let problem = escape_line_separators(&problem);
    let data = format!(r#"{{"type":"error","problem":{}}}"#, String::from_utf8_lossy(&problem));
    // Some clients forget their position when an event has no ID.
    let id = last_id.map_or_default(|id| format!("id: {id}\n"));
    *response.body_mut() = format!("retry: 1000\nevent: error\n{id}data: {data}\n\n").into();
    *response.status_mut() = StatusCode::OK;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
}
