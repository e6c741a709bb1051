//! Builds the `overloaded` response. Its body is serialized in advance, because it is needed when the node has no time
//! to spare.

use axum::body::Body;
use axum::response::Response;
use coracle_api::{ErrorCode, PROBLEM_JSON, Problem, TraceParent};
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::message::request_id::RequestId;
use crate::response::json;
use crate::response::problem::retry_after;
use crate::response::respond::{self, REVISION};

/// A response template: its headers, and the body split at the request ID and at the revision.
pub struct OverloadResponse([Vec<u8>; 3], HeaderMap);

impl OverloadResponse {
    /// Builds the template for a node that processes at most `max` requests at once.
    pub fn new(max: usize) -> Self {
        let id = "{id}";
        let revision = u64::MAX;
        let detail = format!("too many concurrent requests; retry later max={max}");
        let mut problem =
            Problem::from_code(ErrorCode::Overloaded, detail).with("max", max).at_revision(revision);
        problem.instance = Some(format!("/requests/{id}"));
        let text = serde_json::to_string(&problem).unwrap_or_default();
        let (head, rest) = text.split_once(id).unwrap_or_default();
        let (between, tail) = rest.split_once(&revision.to_string()).unwrap_or_default();
        let mut headers = HeaderMap::with_capacity(7);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if let Some(after) = retry_after(ErrorCode::Overloaded) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(after.as_secs()));
        }
        Self([head.into(), between.into(), tail.into()], headers)
    }

    /// Fills in the template for one request.
    pub fn response(&self, id: &RequestId, revision: u64, trace: Option<TraceParent>) -> Response {
        let Self([head, between, tail], headers) = self;
        let mut body = Vec::with_capacity(head.len() + between.len() + tail.len() + 64);
        body.extend_from_slice(head);
        body.extend_from_slice(&id.text());
        body.extend_from_slice(between);
        json::number(&mut body, revision);
        body.extend_from_slice(tail);
        if let Some(trace) = trace {
            json::add_traceparent(&mut body, &trace.to_string());
        }
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        *response.headers_mut() = headers.clone();
        response.headers_mut().insert(REVISION, respond::number(revision));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_equals_the_serialized_problem() {
        let id = RequestId::next();
        let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let response = OverloadResponse::new(7).response(&id, 41, trace.parse().ok());
        assert_eq!(response.status(), ErrorCode::Overloaded.status());
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        assert_eq!(response.headers()[header::CONTENT_TYPE], PROBLEM_JSON);
        assert_eq!(response.headers()[REVISION], "41");
        let body = crate::message::take_whole(&mut response.into_body()).unwrap();
        let expected =
            Problem::from_code(ErrorCode::Overloaded, "too many concurrent requests; retry later max=7")
                .with("max", 7);
        let mut expected = expected.at_revision(41).with("traceparent", trace);
        expected.instance = Some(format!("/requests/{id}"));
        assert_eq!(std::str::from_utf8(&body).unwrap(), serde_json::to_string(&expected).unwrap());
    }
}
