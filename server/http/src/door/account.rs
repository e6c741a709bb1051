//! ① ⑦ What is told of one request afterwards: its line in the log at `debug`, and its spans.
//!
//! Only a request that is traced or logged has an account. It is given when it is dropped, so also for a caller that leaves.

use std::sync::Arc;

use coracle_api::{Code, TraceParent};
use coracle_raft::traced::{self, Traced};
use coracle_store::Trace;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use tokio::time::Instant;
use tracing::field::{DisplayValue, display};

use crate::ask::call::Peer;
use crate::door::edge::Edge;
use crate::door::front::RequestId;
use crate::door::message::Request;
use crate::door::span::Recording;
use crate::routes::router::Handled;

pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// See the module.
pub struct Account {
    pub id: RequestId,
    pub method: Method,
    pub started: Instant,
    pub route: &'static str,
    /// Once it is answered. For gRPC, the HTTP equivalent of its status.
    pub status: Option<StatusCode>,
    pub is_grpc: bool,
    /// Of a gRPC call that failed before its first message.
    pub grpc_status: Option<u64>,
    pub problem: Option<Code>,
    /// If it is logged.
    path: Option<Box<str>>,
    /// What answer, log and events say: the caller's, or with the span of this node as the parent if there is one.
    trace: Option<(TraceParent, Arc<Traced>)>,
    recording: Option<Recording>,
}

impl Account {
    pub fn open(edge: &Edge, request: &Request, peer: &Peer, id: RequestId) -> Option<Box<Self>> {
        let (callers, is_logged) = (callers(request.headers()), tracing::enabled!(tracing::Level::DEBUG));
        if callers.is_none() && !is_logged && edge.config.otlp.is_none() {
            return None;
        }
        let recording = Recording::begin(edge, request, peer, callers);
        let trace = recording.as_ref().map(Recording::own).or(callers);
        Some(Box::new(Self {
            id,
            method: request.method().clone(),
            started: Instant::now(),
            route: "",
            status: None,
            is_grpc: false,
            grpc_status: None,
            problem: None,
            path: is_logged.then(|| request.uri().path().into()),
            trace: trace.map(|trace| (trace, Traced::new(Trace(trace.to_bytes()), recording.is_some()))),
            recording,
        }))
    }
}

pub fn trace(account: Option<&Account>) -> Option<TraceParent> {
    Some(account?.trace.as_ref()?.0)
}

/// The same as a field of a log line, which is left out if there is none.
pub fn logged(account: Option<&Account>) -> Option<DisplayValue<TraceParent>> {
    trace(account).map(display)
}

/// The same work, done in the trace of the request if it has one.
pub fn within(account: Option<&Account>, work: Handled) -> Handled {
    match account.and_then(|account| account.trace.as_ref()) {
        Some((_, call)) => Box::pin(traced::scope(Some(call.clone()), work)),
        None => work,
    }
}

/// One that is not valid, or is there twice, is as good as none.
fn callers(headers: &HeaderMap) -> Option<TraceParent> {
    let mut lines = headers.get_all(TRACEPARENT).into_iter();
    lines.next().filter(|_| lines.next().is_none())?.to_str().ok()?.parse().ok()
}

impl Drop for Account {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            tracing::debug!(
                method = %self.method,
                path = %coracle_host::audit::without_tokens(path),
                status = self.status.map(|status| status.as_u16()),
                code = self.problem.map(Code::as_str),
                took = ?self.started.elapsed(),
                request = %self.id,
                traceparent = logged(Some(self)),
                "{}",
                if self.status.is_some() { "answered" } else { "the caller left" }
            );
        }
        if let (Some(recording), Some((_, call))) = (&self.recording, &self.trace) {
            recording.end(self, &call.take_times());
        }
    }
}
