//! Records what is reported about a finished request: its `debug` log line and its tracing spans.
//!
//! Only a request that is traced or logged has a record. The record is emitted on drop, so it also covers requests
//! whose client disconnects.

use std::sync::Arc;

use coracle_api::{ErrorCode, TraceParent};
use coracle_raft::telemetry::request_trace::{self, TracedRequest};
use coracle_store::Trace;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use tokio::time::Instant;
use tracing::field::{DisplayValue, display};

use crate::message::request_id::RequestId;
use crate::middleware::span::SpanRecorder;
use crate::request::call::ClientInfo;
use crate::state::HttpState;

pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The data collected about one request for the log and for tracing.
pub struct RequestRecord {
    pub id: RequestId,
    pub method: Method,
    pub started: Instant,
    pub route: &'static str,
    /// Set once the response is ready. For gRPC, it is the HTTP equivalent of the gRPC status.
    pub status: Option<StatusCode>,
    pub is_grpc: bool,
    /// The status of a gRPC call that failed before its first message.
    pub grpc_status: Option<u64>,
    pub problem: Option<ErrorCode>,
    /// Set only if the request is logged.
    path: Option<Box<str>>,
    /// The trace context reported in the response, the log and events. It is the client's, with this node's span as the
    /// parent if one is recorded.
    trace: Option<(TraceParent, Arc<TracedRequest>)>,
    recording: Option<SpanRecorder>,
}

impl RequestRecord {
    pub fn open(
        state: &HttpState,
        request: &http::Request<impl Sized>,
        client: &ClientInfo,
        id: RequestId,
        route: &'static str,
    ) -> Option<Box<Self>> {
        let client_trace = client_traceparent(request.headers());
        let is_logged = tracing::enabled!(tracing::Level::DEBUG);
        if client_trace.is_none() && !is_logged && state.config.otlp.is_none() {
            return None;
        }

        let recording = SpanRecorder::begin(state, request, client, client_trace);
        let trace = recording.as_ref().map(|span| span.own_context).or(client_trace);
        Some(Box::new(Self {
            id,
            method: request.method().clone(),
            started: Instant::now(),
            route,
            status: None,
            is_grpc: false,
            grpc_status: None,
            problem: None,
            path: is_logged.then(|| request.uri().path().into()),
            trace: trace
                .map(|trace| (trace, TracedRequest::new(Trace(trace.to_bytes()), recording.is_some()))),
            recording,
        }))
    }
}

pub fn trace(record: Option<&RequestRecord>) -> Option<TraceParent> {
    Some(record?.trace.as_ref()?.0)
}

/// Returns the trace context as a log field, which is omitted if the request has none.
pub fn trace_field(record: Option<&RequestRecord>) -> Option<DisplayValue<TraceParent>> {
    trace(record).map(display)
}

/// Runs `work` in the request's trace context, if it has one.
pub fn in_trace<T: 'static>(
    record: Option<&RequestRecord>,
    work: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    match record.and_then(|record| record.trace.as_ref()) {
        Some((_, call)) => Box::pin(request_trace::scope(Some(call.clone()), work)),
        None => work,
    }
}

/// Parses the client's `traceparent` header. An invalid or repeated header is ignored.
fn client_traceparent(headers: &HeaderMap) -> Option<TraceParent> {
    let mut lines = headers.get_all(TRACEPARENT).into_iter();
    lines.next().filter(|_| lines.next().is_none())?.to_str().ok()?.parse().ok()
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            tracing::debug!(
                method = %self.method,
                path = %coracle_host::audit::mask_tokens(path),
                status = self.status.map(|status| status.as_u16()),
                code = self.problem.map(ErrorCode::as_str),
                took = ?self.started.elapsed(),
                request = %self.id,
                traceparent = trace_field(Some(self)),
                "{}",
                if self.status.is_some() { "request completed" } else { "client disconnected before the response" }
            );
        }
        if let Some(recording) = &self.recording
            && let Some((_, call)) = &self.trace
        {
            recording.end(self, &call.take_times());
        }
    }
}
