//! Encodes the OTLP messages that trace export needs, and queues spans for the collector
//! (`docs/internals/design/http-api.md`).

mod messages;
mod queue;

use prost::Message;

use messages::{
    AnyValue, ExportTraceServiceRequest, ExportTraceServiceResponse, InstrumentationScope, KeyValue,
    Resource, ResourceSpans, ScopeSpans, Span, Status, Value,
};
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

const KIND_INTERNAL: i32 = 1;
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;
const KNOWS_IF_PARENT_IS_REMOTE: u32 = 0x100;
const PARENT_IS_REMOTE: u32 = 0x200;

impl OtlpSpan<'_> {
    /// Appends this span to `out`, encoded as an element of `ScopeSpans.spans`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let remote = if self.is_server && self.parent.is_some() { PARENT_IS_REMOTE } else { 0 };
        let span = Span {
            trace_id: self.trace_id.into(),
            id: self.id.into(),
            trace_state: self.state.to_owned(),
            parent_id: self.parent.map_or_default(Vec::from),
            name: self.name.to_owned(),
            kind: if self.is_server { KIND_SERVER } else { KIND_INTERNAL },
            start_time_unix_nano: self.start,
            end_time_unix_nano: self.end,
            attributes: self.attributes.iter().map(|(name, value)| attribute(name, *value)).collect(),
            status: self.has_failed.then_some(Status { code: STATUS_ERROR }),
            flags: u32::from(self.flags) | KNOWS_IF_PARENT_IS_REMOTE | remote,
        };
        // Encoding fails only if the buffer is full, and a `Vec` grows.
        let _ = ScopeSpans { scope: None, span: Some(span) }.encode(out);
    }
}

fn attribute(name: &str, value: AttributeValue<'_>) -> KeyValue {
    let value = match value {
        AttributeValue::Text(text) => Value::String(text.to_owned()),
        AttributeValue::Flag(flag) => Value::Bool(flag),
        AttributeValue::Count(count) => Value::Int(count.cast_signed()),
        AttributeValue::Seconds(seconds) => Value::Double(seconds),
    };
    KeyValue { key: name.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

/// Encodes an `ExportTraceServiceRequest` from resource attributes and [encoded](OtlpSpan::write) spans.
#[must_use]
pub fn request(resource: &[(String, String)], spans: &[u8]) -> Vec<u8> {
    let scope = InstrumentationScope { name: "coracle".into(), version: env!("CARGO_PKG_VERSION").into() };
    let mut scope_spans = ScopeSpans { scope: Some(scope), span: None }.encode_to_vec();
    scope_spans.extend_from_slice(spans);
    let attributes =
        resource.iter().map(|(name, value)| attribute(name, AttributeValue::Text(value))).collect();
    let resource_spans =
        ResourceSpans { resource: Some(Resource { attributes }), scope_spans: vec![scope_spans] };
    ExportTraceServiceRequest { resource_spans: vec![resource_spans] }.encode_to_vec()
}

/// The number of spans that an `ExportTraceServiceResponse` rejects, and the reason. `None` if it accepts all of them.
#[must_use]
pub fn rejected(response: &[u8]) -> Option<(u64, String)> {
    let partial = ExportTraceServiceResponse::decode(response).ok()?.partial_success?;
    (partial.rejected_spans > 0)
        .then(|| (partial.rejected_spans, String::from_utf8_lossy(&partial.error_message).into_owned()))
}
