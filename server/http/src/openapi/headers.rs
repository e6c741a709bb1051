//! Documents response headers, and the request headers that have no equivalent query parameter.

use coracle_api::schema;
use serde_json::{Map, Value, json};

/// The headers that any response can have.
pub const EVERY_RESPONSE: &[&str] = &["Coracle-Cluster", "Coracle-Revision", "traceparent"];

/// The headers of a raw response, unless the endpoint names others.
pub const OF_KEY: &[&str] = &[
    "ETag",
    "Coracle-Mod-Revision",
    "Coracle-Create-Revision",
    "Coracle-Version",
    "Coracle-Session",
    "Coracle-Expires-At",
];

/// Stands for all `Coracle-Meta-*` headers, because OpenAPI has no wildcards in header names.
const META: &str = "Coracle-Meta-Name";

/// Returns references to the definitions of response headers, by name.
pub fn references(names: &[&str]) -> Map<String, Value> {
    let reference =
        |name: &&str| ((*name).to_owned(), json!({ "$ref": format!("#/components/headers/{name}") }));
    names.iter().map(reference).collect()
}

/// Returns the request header `traceparent`, which every endpoint accepts.
pub fn traceparent() -> Value {
    json!({
        "name": "traceparent", "in": "header", "schema": { "type": "string" },
        "description": "The W3C Trace Context of the caller. An invalid value is ignored.",
        "example": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
    })
}

/// Returns the request headers that set a message's headers.
pub fn message_header() -> Value {
    json!({
        "name": META, "in": "header", "schema": { "type": "string" }, "example": "billing", "x-prefix": "Coracle-Meta-",
        "description": "Each header that starts with `Coracle-Meta-` is stored with the message, under the rest of its \
            name in lower case. Send values that are not ASCII in the body of a `batch=true` request instead.",
    })
}

/// Returns the definitions of all response headers.
#[rustfmt::skip]
pub fn definitions() -> Value {
    let header = |description: &str, schema: &Value| json!({ "description": description, "schema": schema });
    let number = &json!({ "type": "integer", "minimum": 0 });
    let text = &json!({ "type": "string" });
    json!({
        "Coracle-Claim": header("The name under which the claim is recorded.", text),
        "Coracle-Cluster": header("Identifies the cluster: `CLUSTER_ID; epoch=N; incarnation=ID`.", text),
        "Coracle-Mod-Revision": header("The revision of the key's last change. Unlike `ETag`, proxies leave it alone.", number),
        "Coracle-Create-Revision": header("The revision at which the key was created.", number),
        "Coracle-Batch": header("With `format=raw`, `true` if the body is a batch of a barrier queue.", &json!({"type": "boolean"})),
        "Coracle-Deliveries": header("With `format=raw`, the number of times that the message has been delivered, including this one.", number),
        "Coracle-Expires-At": header("When the key expires (RFC 3339), if it has a deadline.", text),
        "Coracle-Gap": header("With `format=raw`, the range of messages that were lost, as `FROM-TO`.", text),
        "Coracle-Message-Id": header("With `format=raw`, the message's ID.", text),
        META: header("With `format=raw`, each of the message's headers, with the prefix `Coracle-Meta-`.", text),
        "Coracle-Receipt": header("With `format=raw`, the receipt with which to settle the delivery.", text),
        "Coracle-Revision": header("The revision that the response reflects.", number),
        "Coracle-Seq": header("With `format=raw`, the message's sequence number.", number),
        "Coracle-Session": header("The session that the key or delivery is attached to.", &json!({ "type": "string", "pattern": schema::SESSION })),
        "Coracle-Topic": header("With `format=raw`, the message's topic, percent-encoded.", text),
        "Coracle-Traceparent": header("With `format=raw`, the trace context of the call that sent the message, if it was traced.", text),
        "Coracle-Valid-For": header("With `format=raw`, the time until the delivery's visibility timeout ends, if it has one.", text),
        "Coracle-Version": header("The number of writes to the key since it was created.", number),
        "Coracle-Waited": header("How long the request waited. `valid_for` and visibility timeouts count from the time the request was sent plus this duration.", text),
        "Coracle-Warning": header("Explains a part of the request that was accepted, but is probably a mistake.", text),
        "ETag": header("The revision of the last change, in quotes.", text),
        "Idempotency-Replayed": header("Present if this is the stored response of an earlier request with the same idempotency key.", &json!({ "type": "string", "const": "true" })),
        "Location": header("The path of the created resource.", text),
        "Retry-After": header("The minimum number of seconds to wait before a retry.", number),
        "traceparent": header("The W3C Trace Context of the request, if it is traced.", text),
    })
}
