//! Encodes the OTLP messages that trace export needs, and queues spans for the collector.
//!
//! Field numbers come from `opentelemetry/proto/trace/v1/trace.proto` and the files that it imports (ADR 0026).

mod protobuf;
mod queue;

use protobuf::{Field, Message};
pub use queue::{SpanBatch, SpanQueue};

/// One span. Times are nanoseconds since the Unix epoch.
pub struct OtlpSpan<'a> {
    pub trace_id: [u8; 16],
    pub id: [u8; 8],
    pub parent: Option<[u8; 8]>,
    /// The W3C Trace Context flags.
    pub flags: u8,
    pub state: &'a str,
    pub name: &'a str,
    /// True for the span of a whole request, whose parent is in another process. False for an internal span within it.
    pub is_server: bool,
    pub start: u64,
    pub end: u64,
    pub attributes: &'a [(&'a str, AttributeValue<'a>)],
    pub has_failed: bool,
}

/// The value of an attribute.
#[derive(Clone, Copy)]
pub enum AttributeValue<'a> {
    Text(&'a str),
    Flag(bool),
    /// Below 2^63.
    Count(u64),
    Seconds(f64),
}

const KIND_INTERNAL: u64 = 1;
const KIND_SERVER: u64 = 2;
const STATUS_ERROR: u64 = 2;
const KNOWS_IF_PARENT_IS_REMOTE: u32 = 0x100;
const PARENT_IS_REMOTE: u32 = 0x200;

impl OtlpSpan<'_> {
    /// Append it to the spans of a `ScopeSpans`.
    pub fn write(&self, out: &mut Vec<u8>) {
        Message(out).message(2, |span| {
            span.bytes(1, &self.trace_id);
            span.bytes(2, &self.id);
            if !self.state.is_empty() {
                span.text(3, self.state);
            }
            if let Some(parent) = &self.parent {
                span.bytes(4, parent);
            }
            span.text(5, self.name);
            span.number(6, if self.is_server { KIND_SERVER } else { KIND_INTERNAL });
            span.fixed64(7, self.start);
            span.fixed64(8, self.end);
            for (name, value) in self.attributes {
                span.message(9, |pair| attribute(pair, name, *value));
            }
            if self.has_failed {
                span.message(15, |status| status.number(3, STATUS_ERROR));
            }
            let remote = if self.is_server && self.parent.is_some() { PARENT_IS_REMOTE } else { 0 };
            span.fixed32(16, u32::from(self.flags) | KNOWS_IF_PARENT_IS_REMOTE | remote);
        });
    }
}

fn attribute(pair: &mut Message<'_>, name: &str, value: AttributeValue<'_>) {
    pair.text(1, name);
    pair.message(2, |any| match value {
        AttributeValue::Text(text) => any.text(1, text),
        AttributeValue::Flag(flag) => any.number(2, flag.into()),
        AttributeValue::Count(count) => any.number(3, count),
        AttributeValue::Seconds(seconds) => any.fixed64(4, seconds.to_bits()),
    });
}

/// Encodes an `ExportTraceServiceRequest` from resource attributes and [encoded](Span::write) spans.
#[must_use]
pub fn request(resource: &[(String, String)], spans: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(spans.len() + 512);
    Message(&mut out).message(1, |of_resource| {
        of_resource.message(1, |attributes| {
            for (name, value) in resource {
                attributes.message(1, |pair| attribute(pair, name, AttributeValue::Text(value)));
            }
        });
        of_resource.message(2, |of_scope| {
            of_scope.message(1, |scope| {
                scope.text(1, "coracle");
                scope.text(2, env!("CARGO_PKG_VERSION"));
            });
            of_scope.0.extend_from_slice(spans);
        });
    });
    out
}

/// The number of spans that an `ExportTraceServiceResponse` rejects, and the reason. `None` if it accepts all of them.
#[must_use]
pub fn rejected(response: &[u8]) -> Option<(u64, String)> {
    let Field::Bytes(partial) = protobuf::field(response, 1)? else { return None };
    let Field::Number(spans @ 1..) = protobuf::field(partial, 1)? else { return None };
    let why = match protobuf::field(partial, 2) {
        Some(Field::Bytes(why)) => String::from_utf8_lossy(why).into_owned(),
        _ => String::new(),
    };
    Some((spans, why))
}
