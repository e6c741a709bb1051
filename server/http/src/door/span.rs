//! Exports a request as spans: one server span that follows the OpenTelemetry conventions for HTTP or gRPC, with a
//! child span for each stage.
//!
//! Spans contain no client-chosen data, such as paths, names or values, except for the trace context.

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use coracle_api::TraceParent;
use coracle_host::otlp::{Batch, Queue, Span, Value};
use coracle_raft::traced::{Stage, Times};
use http::Version;
use tokio::time::Instant;

use crate::ask::call::Peer;
use crate::door::account::Account;
use crate::door::edge::Edge;
use crate::door::message::Request;

/// Paths that monitoring systems poll. Requests for them never start a trace.
const PROBES: [&str; 4] = ["livez", "readyz", "health", "metrics"];
const METHODS: [&str; 9] = ["GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH", "CONNECT", "TRACE"];

/// The span of a request that is still in progress.
pub struct Recording {
    queue: Arc<Queue>,
    own: TraceParent,
    parent: Option<[u8; 8]>,
    state: String,
    began: SystemTime,
    scheme: &'static str,
    version: &'static str,
}

impl Recording {
    /// Returns `None` if the request is not sampled. A client's `traceparent` decides that; other requests are sampled
    /// at random.
    pub fn begin(edge: &Edge, request: &Request, peer: &Peer, callers: Option<TraceParent>) -> Option<Self> {
        edge.config.otlp.as_ref()?;
        let (trace_id, flags) = match callers {
            Some(callers) if callers.is_sampled() => (callers.trace_id, callers.flags),
            None if is_drawn(edge, request) => {
                (rand::random::<NonZeroU128>().get().to_be_bytes(), TraceParent::SAMPLED)
            }
            _ => return None,
        };
        // Replace a line that is not text with an invalid list member.
        let lines =
            request.headers().get_all("tracestate").into_iter().map(|line| line.to_str().unwrap_or("?"));
        Some(Self {
            queue: edge.spans.clone(),
            own: TraceParent { trace_id, parent_id: span_id(), flags },
            parent: callers.map(|callers| callers.parent_id),
            state: callers.and_then(|_| coracle_api::trace_state(lines)).unwrap_or_default(),
            began: SystemTime::now(),
            scheme: if peer.secure { "https" } else { "http" },
            version: match request.version() {
                Version::HTTP_10 => "1.0",
                Version::HTTP_2 => "2",
                _ => "1.1",
            },
        })
    }

    /// Returns the trace context that has this span as its parent.
    pub fn own(&self) -> TraceParent {
        self.own
    }

    pub fn end(&self, account: &Account, times: &Times) {
        let began = self.began.duration_since(UNIX_EPOCH).unwrap_or_default();
        let nanos =
            |at: Instant| u64::try_from((began + (at - account.started)).as_nanos()).unwrap_or(u64::MAX);
        let method = METHODS.into_iter().find(|known| *known == account.method.as_str());
        let route = Some(account.route).filter(|route| route.starts_with('/'));
        let rpc = route.filter(|_| account.is_grpc).and_then(|route| route[1..].split_once('/'));
        let name = match rpc {
            Some((service, method)) => format!("{service}/{method}"),
            None => [method.unwrap_or("HTTP")].into_iter().chain(route).collect::<Vec<_>>().join(" "),
        };
        let (id, status) = (account.id.to_string(), account.status);
        let failure = status.as_ref().filter(|status| status.is_server_error());
        let grpc_status = status.filter(|_| account.is_grpc).map(|_| account.grpc_status.unwrap_or(0));
        let sent = status.map(|status| if account.is_grpc { 200 } else { status.as_u16() });
        let error = failure.map(|status| grpc_status.unwrap_or(status.as_u16().into()).to_string());
        let attributes = [
            ("rpc.system", account.is_grpc.then_some(Value::Text("grpc"))),
            ("rpc.service", rpc.map(|(service, _)| Value::Text(service))),
            ("rpc.method", rpc.map(|(_, method)| Value::Text(method))),
            ("rpc.grpc.status_code", grpc_status.map(Value::Count)),
            ("http.request.method", Some(Value::Text(method.unwrap_or("_OTHER")))),
            ("http.route", route.map(Value::Text)),
            ("http.response.status_code", sent.map(|status| Value::Count(status.into()))),
            ("url.scheme", Some(Value::Text(self.scheme))),
            ("network.protocol.version", Some(Value::Text(self.version))),
            ("error.type", error.as_deref().map(Value::Text)),
            ("coracle.request.id", Some(Value::Text(&id))),
            ("coracle.problem", account.problem.map(|code| Value::Text(code.as_str()))),
            ("coracle.caller_left", status.is_none().then_some(Value::Flag(true))),
            ("coracle.spans_omitted", (times.omitted > 0).then_some(Value::Count(times.omitted))),
        ];
        let known = attributes.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let sums = times.sums.iter().map(|(stage, sum)| (sum_of(*stage), Value::Seconds(sum.as_secs_f64())));
        let call = Span {
            trace_id: self.own.trace_id,
            id: self.own.parent_id,
            parent: self.parent,
            flags: self.own.flags,
            state: &self.state,
            name: &name,
            is_server: true,
            start: nanos(account.started),
            end: nanos(Instant::now()),
            attributes: &known.chain(sums).collect::<Vec<_>>(),
            has_failed: failure.is_some(),
        };
        let mut bytes = Vec::with_capacity(1024);
        call.write(&mut bytes);
        let mut whole = call.id;
        for stretch in &times.stretches {
            let id = span_id();
            let parent = if stretch.stage.is_part() { whole } else { call.id };
            whole = if stretch.stage.is_part() { whole } else { id };
            let (name, start, end) =
                (&sum_of(stretch.stage)[SUM.len()..], nanos(stretch.from), nanos(stretch.to));
            let (parent, attributes) = (Some(parent), &[][..]);
            Span { id, parent, name, start, end, attributes, is_server: false, has_failed: false, ..call }
                .write(&mut bytes);
        }
        self.queue.put(Batch { bytes, spans: 1 + times.stretches.len() as u64 });
    }
}

fn is_drawn(edge: &Edge, request: &Request) -> bool {
    !request.uri().path().split('/').nth(1).is_some_and(|first| PROBES.contains(&first))
        && rand::random_range(0..1000) < edge.config.otlp_sample.thousandths()
}

fn span_id() -> [u8; 8] {
    rand::random::<NonZeroU64>().get().to_be_bytes()
}

/// Prefix of the attributes that give the total time in a stage. The rest of such a name is also the name of the
/// stage's spans.
const SUM: &str = "coracle.seconds.";

fn sum_of(stage: Stage) -> &'static str {
    match stage {
        Stage::Propose => "coracle.seconds.propose",
        Stage::Forward => "coracle.seconds.forward",
        Stage::Line => "coracle.seconds.line",
        Stage::Log => "coracle.seconds.log",
        Stage::Quorum => "coracle.seconds.quorum",
        Stage::Apply => "coracle.seconds.apply",
        Stage::Confirm => "coracle.seconds.confirm",
        Stage::CatchUp => "coracle.seconds.catch_up",
        Stage::NoLeader => "coracle.seconds.no_leader",
        Stage::Wait => "coracle.seconds.wait",
    }
}
