//! Generates the OpenAPI 3.1 document from the endpoints. A node serves the committed copy, so only tests compile this.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use coracle_api::{ErrorCode, PROBLEM_JSON};
use http::Method;
use serde_json::{Map, Value, json};

use self::parameters::{parameters, share_parameters};
use self::schemas::Schemas;
use crate::endpoint::operation::Content;
use crate::endpoint::permission::Permission;
use crate::endpoint::{Endpoint, RouteGroup};
use crate::handlers;
use crate::request::body::BodyKind;

mod events;
mod extensible;
mod headers;
mod parameters;
mod portable;
mod problems;
mod schemas;

const DESCRIPTION: &str = "Coracle's HTTP API for keys, sessions and coordination recipes. Every node serves the whole API.\n\n\
    Parameter names are snake_case. An unknown or repeated parameter is an error. Durations are written \
    as `500ms`, `30s` or `1h30m`, and a bare number means seconds. Errors are returned as \
    `application/problem+json` with a machine-readable `code`, which is explained at `/problems/{code}`. \
    An unknown path returns 404 `route_not_found`, and an unsupported method 405 `method_not_allowed`.\n\n\
    If authentication is enabled, requests need an access token, a password or a client certificate. \
    `x-right` gives the permission that an operation requires.\n\n\
    Every endpoint accepts the W3C Trace Context headers `traceparent` and `tracestate`, and ignores \
    invalid values. The response to a traced request has a `traceparent` header. Its error body and the \
    events that it causes have a `traceparent` field.\n\n\
    Responses only grow. Ignore unknown fields and frames, and expect new error codes and new values of \
    each enum, whose known values are listed in `x-extensible-enum`.\n\n\
    Every response has the header `Coracle-Cluster`. If a request repeats it, a node of another cluster \
    rejects the request with 410 `epoch_changed`.";

/// Returns the OpenAPI document as JSON text, which is generated once.
pub fn text() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| format!("{:#}\n", document()))
}

/// Returns the paths whose requests are skipped if the client has disconnected, which the document does not state.
pub fn acquiring_paths() -> impl Iterator<Item = &'static str> {
    handlers::endpoints().filter(|endpoint| endpoint.acquires).map(|endpoint| endpoint.path)
}

/// Builds the OpenAPI document.
fn document() -> Value {
    let families = handlers::route_groups();
    let mut schemas = Schemas::new();
    let mut problems = BTreeMap::new();
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for RouteGroup { name, endpoints, .. } in families {
        for endpoint in endpoints {
            let mut operation = operation(endpoint, &mut schemas, &mut problems);
            operation["tags"] = json!([name]);
            operation["operationId"] = operation_id(endpoint).into();
            let known = paths.entry(documented_path(endpoint)).or_default();
            known.insert(endpoint.method.as_str().to_ascii_lowercase(), operation);
        }
    }

    let tags = families
        .iter()
        .map(|RouteGroup { name, description, .. }| json!({ "name": name, "description": description }));
    let parameters = share_parameters(&mut paths);
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Coracle",
            "version": "1",
            "description": DESCRIPTION,
            "license": { "name": "Apache License 2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/", "description": "The node that serves this document." }],
        "tags": tags.collect::<Vec<_>>(),
        "paths": paths,
        "components": { "headers": headers::definitions(), "parameters": parameters, "responses": problems, "securitySchemes": {
            "token": { "type": "http", "scheme": "bearer" },
            "password": { "type": "http", "scheme": "basic" },
            "certificate": { "type": "mutualTLS" },
        } },
        "security": [{}, { "token": [] }, { "password": [] }, { "certificate": [] }],
        "x-problem-codes": [ErrorCode::RouteNotFound, ErrorCode::MethodNotAllowed],
    });

    let mut document = schemas.put_into(document);
    for_each_object(&mut document, &mut portable::format_integer);
    portable::alias_constructor_names(&mut document);
    // The output must not depend on the map type of `serde_json` in this build.
    document.sort_all_objects();
    document
}

/// Calls `visit` with every object in `value`, from the outside in.
fn for_each_object(value: &mut Value, visit: &mut impl FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(members) => {
            visit(members);
            members.values_mut().for_each(|member| for_each_object(member, visit));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| for_each_object(item, visit)),
        _ => {}
    }
}

fn set_unless_empty(object: &mut Value, field: &str, text: &str) {
    if !text.is_empty() {
        object[field] = text.into();
    }
}

fn documented_path(endpoint: &Endpoint) -> String {
    endpoint.path.replace("{*", "{")
}

/// Derives an ID such as `locks.acquire`, `locks.list` or `locks.get` from the path's literal segments. A verb for the
/// method is appended if the path has none.
fn operation_id(endpoint: &Endpoint) -> String {
    if !endpoint.operation.id.is_empty() {
        return endpoint.operation.id.to_owned();
    }

    let path = documented_path(endpoint);
    let is_word = |part: &&str| !part.is_empty() && !part.starts_with('{') && *part != "v1";
    let words: Vec<_> = path.split('/').filter(is_word).collect();
    let id = words.join(".").replace(".json", "");

    let children = format!("{path}/{{");
    let names_children = handlers::endpoints().any(|other| documented_path(other).starts_with(&children));
    let shared = handlers::endpoints().filter(|other| other.path == endpoint.path).count() > 1;
    let word = match (path.ends_with('}'), &endpoint.method) {
        (false, &Method::GET) if names_children => ".list",
        (false, &Method::POST) if names_children => ".create",
        (false, _) if !names_children && !shared => "",
        (_, &Method::GET) => ".get",
        (_, &Method::HEAD) => ".head",
        (_, &Method::PUT) => ".put",
        (_, &Method::DELETE) => ".delete",
        _ => ".post",
    };
    id + word
}

fn operation(endpoint: &Endpoint, schemas: &mut Schemas, shared: &mut BTreeMap<String, Value>) -> Value {
    let mut operation = json!({
        "summary": endpoint.operation.summary,
        "parameters": parameters(endpoint),
        "responses": responses(endpoint, schemas, shared),
    });

    operation["x-right"] = endpoint.permission.text(endpoint.recipe).into();
    if matches!(endpoint.permission, Permission::Public | Permission::Password) {
        operation["security"] = json!([]);
    }
    set_unless_empty(&mut operation, "description", endpoint.operation.description);
    set_unless_empty(&mut operation, "x-needs", endpoint.operation.example_query);

    match endpoint.operation.body {
        BodyKind::Ignored => {}
        BodyKind::Value | BodyKind::ValueOrBatch => operation["requestBody"] = portable::raw_body(),
        BodyKind::Json => {
            let schema = endpoint.operation.body_schema.map(|of| schemas.request(of));
            operation["requestBody"] = json!({ "required": endpoint.operation.requires_body, "content": { "application/json": { "schema": schema } } });
        }
    }

    if !endpoint.operation.example_body.is_empty() {
        let example = endpoint.operation.example_body;
        let (kind, sample) = match serde_json::from_str(example) {
            Ok(json) if endpoint.operation.body == BodyKind::Json => ("application/json", json),
            _ => ("*/*", Value::from(example)),
        };
        operation["requestBody"]["content"][kind]["example"] = sample;
    }
    operation
}

fn responses(endpoint: &Endpoint, schemas: &mut Schemas, shared: &mut BTreeMap<String, Value>) -> Value {
    let mut responses = plain_responses(endpoint, schemas);
    add_stream_response(&mut responses, endpoint, schemas);
    add_problem_responses(&mut responses, endpoint, shared);
    json!(responses)
}

/// The responses that are neither streams nor problems, by status.
fn plain_responses(endpoint: &Endpoint, schemas: &mut Schemas) -> BTreeMap<String, Value> {
    let mut responses: BTreeMap<String, Value> = BTreeMap::new();
    let statuses = endpoint.operation.statuses.unwrap_or(&[200]).iter();
    let replies = statuses.filter_map(|status| Some((*status, Content::Json(endpoint.operation.reply?))));
    let all: Vec<_> = replies.chain(endpoint.operation.other_responses.iter().copied()).collect();

    for (status, content) in &all {
        let response =
            responses.entry(status.to_string()).or_insert_with(|| success_response(*status, endpoint));
        let (kind, schema) = match content {
            Content::None => continue,
            Content::Value => {
                for (name, header) in
                    headers::references(endpoint.operation.raw_headers.unwrap_or(headers::OF_KEY))
                {
                    response["headers"][name] = header;
                }
                ("*/*", json!({}))
            }
            Content::Text(kind) => {
                (*kind, json!({ "type": if kind.contains("json") { "object" } else { "string" } }))
            }
            Content::File => ("application/octet-stream", json!({})),
            Content::Json(of) => ("application/json", schemas.response(of)),
        };
        response["content"][kind] = json!({ "schema": schema });
    }

    // A stored value may be JSON itself.
    for (status, _) in all.iter().filter(|(_, content)| matches!(content, Content::Value)) {
        if let Some(response) = responses.get_mut(&status.to_string())
            && let Some(content) = response["content"].get_mut("application/json")
        {
            let stored = json!({ "description": "A stored value that is itself JSON." });
            content["schema"] = json!({ "anyOf": [content["schema"].take(), stored] });
        }
    }
    responses
}

fn add_stream_response(responses: &mut BTreeMap<String, Value>, endpoint: &Endpoint, schemas: &mut Schemas) {
    if let Some((frames, when)) = endpoint.operation.stream {
        let schema = schemas.response(frames);
        let response = responses.entry("200".to_owned()).or_insert_with(|| success_response(200, endpoint));
        for kind in ["application/x-ndjson", "text/event-stream"] {
            let mut content = json!({ "schema": schema, "x-streaming": true });
            set_unless_empty(&mut content, "x-with", when);
            response["content"][kind] = content;
        }
    }
}

/// Adds a response for each status of the endpoint's errors. Their definitions go to `shared`.
fn add_problem_responses(
    responses: &mut BTreeMap<String, Value>,
    endpoint: &Endpoint,
    shared: &mut BTreeMap<String, Value>,
) {
    let mut problems: BTreeMap<u16, Vec<ErrorCode>> = BTreeMap::new();
    for code in problems::of_endpoint(endpoint) {
        problems.entry(code.status()).or_default().push(code);
    }

    for (status, codes) in problems {
        let problem = problems::response(&codes);
        // A failed health check uses the same status as these errors.
        if let Some(good) = responses.get_mut(&status.to_string()) {
            good["content"][PROBLEM_JSON] = problem["content"][PROBLEM_JSON].clone();
            continue;
        }
        let name = codes.iter().map(|code| code.as_str()).collect::<Vec<_>>().join("-");
        responses.insert(status.to_string(), json!({ "$ref": format!("#/components/responses/{name}") }));
        shared.insert(name, problem);
    }
}

/// Builds a successful response, without its content.
fn success_response(status: u16, endpoint: &Endpoint) -> Value {
    let description = match status {
        201 => "Created.",
        202 => "Accepted: the request is still waiting.",
        304 => "Not modified.",
        503 => "A health check failed.",
        _ => "Success.",
    };

    let takes = |name| endpoint.operation.accepts(name);
    let is_claim = takes("hold") && takes("claim");
    let optional = [
        takes("idempotency_key").then_some("Idempotency-Replayed"),
        is_claim.then_some("Coracle-Claim"),
        (takes("wait") && (is_claim || takes("visibility"))).then_some("Coracle-Waited"),
        endpoint.operation.warns.then_some("Coracle-Warning"),
        (status == 201).then_some("Location"),
    ];

    let mut names = headers::EVERY_RESPONSE.to_vec();
    names.extend(optional.into_iter().flatten());
    json!({ "description": description, "headers": headers::references(&names) })
}
