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
use crate::middleware::Next;
use crate::request::headers::LAST_EVENT_ID;

pub const EVENT_STREAM: &str = "text/event-stream";

pub fn make_retryable(
    request: Request,
    mut next: impl Next<Infallible>,
) -> impl Future<Output = Result<Response, Infallible>> {
    let client = EventSource::of(&request);
    next.call(request).map_ok(move |mut response| {
        if let Some(client) = client {
            client.make_retryable(&mut response);
        }
        response
    })
}

/// A client that requested server-sent events with the `Accept` header.
#[derive(Clone, Copy)]
struct EventSource {
    last_id: Option<u64>,
}

impl EventSource {
    fn of(request: &Request) -> Option<Self> {
        let headers = request.headers();
        let is_one = request.method() == Method::GET
            && headers.get(header::ACCEPT)?.as_bytes().starts_with(EVENT_STREAM.as_bytes())
            && request.uri().path().starts_with("/v1/");
        is_one.then(|| Self {
            last_id: headers.get(LAST_EVENT_ID).and_then(|id| id.to_str().ok()?.parse().ok()),
        })
    }

    /// Turns a 429, 503 or 504 response into a 200 stream with one `error` frame. Leaves other responses unchanged.
    fn make_retryable(self, response: &mut Response) {
        if !matches!(response.status().as_u16(), 429 | 503 | 504) {
            return;
        }
        let Some(problem) = take_whole(response.body_mut()) else { return };
        *response.body_mut() = self.frame(&String::from_utf8_lossy(&escape_line_separators(&problem))).into();
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    }

    fn frame(self, problem: &str) -> String {
        // Some clients forget their position when an event has no ID.
        let id = self.last_id.map(|id| format!("id: {id}\n")).unwrap_or_default();
        format!("retry: 1000\nevent: error\n{id}data: {{\"type\":\"error\",\"problem\":{problem}}}\n\n")
    }
}
