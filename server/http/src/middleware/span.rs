//! Exports a request as spans: one server span that follows the OpenTelemetry conventions for HTTP or gRPC, with a
//! child span for each stage.
//!
//! Spans contain no client-chosen data, such as paths, names or values, except for the trace context.

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use coracle_api::TraceParent;
use coracle_host::otlp::{AttributeValue, OtlpSpan, SpanBatch, SpanQueue};
use coracle_raft::telemetry::request_trace::{StageTimes, TraceStage};
use http::Version;
use tokio::time::Instant;

use crate::middleware::request_log::RequestRecord;
use crate::request::call::ClientInfo;
use crate::state::HttpState;

/// Paths that monitoring systems poll. Requests for them never start a trace.
const PROBES: [&str; 4] = ["livez", "readyz", "health", "metrics"];
const METHODS: [&str; 9] = ["GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH", "CONNECT", "TRACE"];

/// The span of a request that is still in progress.
pub struct SpanRecorder {
    queue: Arc<SpanQueue>,
    /// The trace context that has this span as its parent.
    pub own_context: TraceParent,
    parent: Option<[u8; 8]>,
    state: String,
    began: SystemTime,
    scheme: &'static str,
    version: &'static str,
}

impl SpanRecorder {
    /// Returns `None` if the request is not sampled. A client's `traceparent` decides that; other requests are sampled
    /// at random.
    pub fn begin(
        state: &HttpState,
        request: &http::Request<impl Sized>,
        client: &ClientInfo,
        client_trace: Option<TraceParent>,
    ) -> Option<Self> {
        state.config.otlp.as_ref()?;
        let (trace_id, flags) = match client_trace {
            Some(client_trace) if client_trace.is_sampled() => (client_trace.trace_id, client_trace.flags),
            None if is_randomly_sampled(state, request) => {
                (rand::random::<NonZeroU128>().get().to_be_bytes(), TraceParent::SAMPLED)
            }
            _ => return None,
        };

        // Replace a line that is not text with an invalid list member.
        let lines =
            request.headers().get_all("tracestate").into_iter().map(|line| line.to_str().unwrap_or("?"));
        Some(Self {
            queue: state.spans.clone(),
            own_context: TraceParent { trace_id, parent_id: span_id(), flags },
            parent: client_trace.map(|client_trace| client_trace.parent_id),
            state: client_trace.and_then(|_| coracle_api::trace_state(lines)).unwrap_or_default(),
            began: SystemTime::now(),
            scheme: if client.secure { "https" } else { "http" },
            version: match request.version() {
                Version::HTTP_10 => "1.0",
                Version::HTTP_2 => "2",
                _ => "1.1",
            },
        })
    }

    pub fn end(&self, record: &RequestRecord, times: &StageTimes) {
        let began = self.began.duration_since(UNIX_EPOCH).unwrap_or_default();
        let nanos =
            |at: Instant| u64::try_from((began + (at - record.started)).as_nanos()).unwrap_or(u64::MAX);

        let operation = SpanOperation::of(record);
        let name = operation.name();
        let id = record.id.to_string();
        let status = record.status;
        let failure = status.as_ref().filter(|status| status.is_server_error());
        let grpc_status = status.filter(|_| record.is_grpc).map(|_| record.grpc_status.unwrap_or(0));
        let sent = status.map(|status| if record.is_grpc { 200 } else { status.as_u16() });
        let error = failure.map(|status| grpc_status.unwrap_or(status.as_u16().into()).to_string());

        let SpanOperation { method, route, rpc } = operation;
        let attributes = [
            ("rpc.system", record.is_grpc.then_some(AttributeValue::Text("grpc"))),
            ("rpc.service", rpc.map(|(service, _)| AttributeValue::Text(service))),
            ("rpc.method", rpc.map(|(_, method)| AttributeValue::Text(method))),
            ("rpc.grpc.status_code", grpc_status.map(AttributeValue::Count)),
            ("http.request.method", Some(AttributeValue::Text(method.unwrap_or("_OTHER")))),
            ("http.route", route.map(AttributeValue::Text)),
            ("http.response.status_code", sent.map(|status| AttributeValue::Count(status.into()))),
            ("url.scheme", Some(AttributeValue::Text(self.scheme))),
            ("network.protocol.version", Some(AttributeValue::Text(self.version))),
            ("error.type", error.as_deref().map(AttributeValue::Text)),
            ("coracle.request.id", Some(AttributeValue::Text(&id))),
            ("coracle.problem", record.problem.map(|code| AttributeValue::Text(code.as_str()))),
            ("coracle.caller_left", status.is_none().then_some(AttributeValue::Flag(true))),
            ("coracle.spans_omitted", (times.omitted > 0).then_some(AttributeValue::Count(times.omitted))),
        ];
        let known = attributes.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let sums = times
            .sums
            .iter()
            .map(|(stage, sum)| (stage_attribute(*stage), AttributeValue::Seconds(sum.as_secs_f64())));

        let call = OtlpSpan {
            trace_id: self.own_context.trace_id,
            id: self.own_context.parent_id,
            parent: self.parent,
            flags: self.own_context.flags,
            state: &self.state,
            name: &name,
            is_server: true,
            start: nanos(record.started),
            end: nanos(Instant::now()),
            attributes: &known.chain(sums).collect::<Vec<_>>(),
            has_failed: failure.is_some(),
        };
        let mut bytes = Vec::with_capacity(1024);
        call.write(&mut bytes);
        write_stage_spans(&call, times, nanos, &mut bytes);
        self.queue.put(SpanBatch { bytes, spans: 1 + times.intervals.len() as u64 });
    }
}

/// What a request called, in terms that a client cannot choose freely.
struct SpanOperation {
    /// `None` for a method that is not standard.
    method: Option<&'static str>,
    route: Option<&'static str>,
    /// The gRPC service and method.
    rpc: Option<(&'static str, &'static str)>,
}

impl SpanOperation {
    fn of(record: &RequestRecord) -> Self {
        let method = METHODS.into_iter().find(|known| *known == record.method.as_str());
        let route = Some(record.route).filter(|route| route.starts_with('/'));
        let rpc = route.filter(|_| record.is_grpc).and_then(|route| route[1..].split_once('/'));
        Self { method, route, rpc }
    }

    /// The name of the server span.
    fn name(&self) -> String {
        match self.rpc {
            Some((service, method)) => format!("{service}/{method}"),
            None => {
                [self.method.unwrap_or("HTTP")].into_iter().chain(self.route).collect::<Vec<_>>().join(" ")
            }
        }
    }
}

/// Writes a child span of `call` for each stage. A substage is a child of the stage before it.
fn write_stage_spans(
    call: &OtlpSpan<'_>,
    times: &StageTimes,
    nanos: impl Fn(Instant) -> u64,
    bytes: &mut Vec<u8>,
) {
    let mut whole = call.id;
    for stretch in &times.intervals {
        let id = span_id();
        let child = OtlpSpan {
            id,
            parent: Some(if stretch.stage.is_substage() { whole } else { call.id }),
            name: &stage_attribute(stretch.stage)[STAGE_PREFIX.len()..],
            start: nanos(stretch.from),
            end: nanos(stretch.to),
            attributes: &[],
            is_server: false,
            has_failed: false,
            ..*call
        };
        child.write(bytes);
        whole = if stretch.stage.is_substage() { whole } else { id };
    }
}

fn is_randomly_sampled(state: &HttpState, request: &http::Request<impl Sized>) -> bool {
    !request.uri().path().split('/').nth(1).is_some_and(|first| PROBES.contains(&first))
        && rand::random_range(0..1000) < state.config.otlp_sample.thousandths()
}

fn span_id() -> [u8; 8] {
    rand::random::<NonZeroU64>().get().to_be_bytes()
}

/// Prefix of the attributes that give the total time in a stage. The rest of such a name is also the name of the
/// stage's spans.
const STAGE_PREFIX: &str = "coracle.seconds.";

fn stage_attribute(stage: TraceStage) -> &'static str {
    match stage {
        TraceStage::Propose => "coracle.seconds.propose",
        TraceStage::Forward => "coracle.seconds.forward",
        TraceStage::Queued => "coracle.seconds.line",
        TraceStage::Log => "coracle.seconds.log",
        TraceStage::Quorum => "coracle.seconds.quorum",
        TraceStage::Apply => "coracle.seconds.apply",
        TraceStage::Confirm => "coracle.seconds.confirm",
        TraceStage::CatchUp => "coracle.seconds.catch_up",
        TraceStage::NoLeader => "coracle.seconds.no_leader",
        TraceStage::Wait => "coracle.seconds.wait",
    }
}
