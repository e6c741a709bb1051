//! Generates the OpenAPI 3.1 document from the route tables.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use coracle_api::{CodeV2 as Code, PROBLEM_JSON, Span, schema};
use coracle_app::stream::watch;
use http::{HeaderValue, Method, header};
use serde_json::{Map, Value, json};

use crate::message::{Body, Response};
use crate::request::call::HttpCall;
use crate::response::problem::HandlerResult;
use crate::routes;
use crate::routes::endpoint::{Endpoint, ROUTING_ERRORS, RequestBodyKind, ResponseContent, RouteGroup};
use crate::routes::params::{ParamKind, ParamLocation, ParamSpec};
use crate::routes::permissions::RoutePermission;

pub mod events;
mod extensible;
mod headers;
pub mod page;
mod portable;
mod problems;
mod schemas;

use schemas::Schemas;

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

/// `GET /openapi.json`
pub async fn serve(call: HttpCall) -> HandlerResult {
    call.query.finish()?;
    let mut response = Response::new(Body::from(text()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Returns the OpenAPI document as JSON text, which is generated once.
pub fn text() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| {
        let mut text = serde_json::to_string_pretty(&document()).unwrap_or_default();
        text.push('\n');
        text
    })
}

/// Builds the OpenAPI document.
#[must_use]
pub fn document() -> Value {
    let families = routes::route_groups();
    let mut schemas = Schemas::new();
    let mut problems = BTreeMap::new();
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    let all: Vec<&Endpoint> = families.iter().flat_map(|family| &family.rows).collect();
    for RouteGroup { name, rows, .. } in &families {
        for row in rows {
            let mut operation = operation(row, &mut schemas, &mut problems);
            operation["tags"] = json!([name]);
            operation["operationId"] = operation_id(row, &all).into();
            let known = paths.entry(row.documented_path()).or_default();
            known.insert(row.method.as_str().to_ascii_lowercase(), operation);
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
        "x-problem-codes": ROUTING_ERRORS,
    });
    let mut document = schemas.put_into(document);
    portable::format_integers(&mut document);
    sorted(document)
}

/// Sorts the fields of all objects by name, so that the output does not depend on the map type of `serde_json` in this
/// build.
fn sorted(value: Value) -> Value {
    match value {
        Value::Object(members) => {
            let members: BTreeMap<_, _> =
                members.into_iter().map(|(name, value)| (name, sorted(value))).collect();
            members.into_iter().collect()
        }
        Value::Array(items) => items.into_iter().map(sorted).collect(),
        other => other,
    }
}

/// Derives an ID such as `locks.acquire`, `locks.list` or `locks.get` from the path's literal segments. A verb for the
/// method is appended if the path has none.
fn operation_id(row: &Endpoint, all: &[&Endpoint]) -> String {
    if !row.name.is_empty() {
        return row.name.to_owned();
    }
    let path = row.documented_path();
    let is_word = |part: &&str| !part.is_empty() && !part.starts_with('{') && *part != "v1";
    let words: Vec<_> = path.split('/').filter(is_word).collect();
    let mut id = words.join(".").replace(".json", "");
    let children = format!("{path}/{{");
    let names_children = all.iter().any(|other| other.documented_path().starts_with(&children));
    let shared = all.iter().filter(|other| other.path == row.path).count() > 1;
    let word = match (path.ends_with('}'), &row.method) {
        (false, &Method::GET) if names_children => ".list",
        (false, &Method::POST) if names_children => ".create",
        (false, _) if !names_children && !shared => "",
        (_, &Method::GET) => ".get",
        (_, &Method::HEAD) => ".head",
        (_, &Method::PUT) => ".put",
        (_, &Method::DELETE) => ".delete",
        _ => ".post",
    };
    id.push_str(word);
    id
}

/// Replaces parameters that occur more than once with references, and returns their definitions by name.
fn share_parameters(paths: &mut BTreeMap<String, Map<String, Value>>) -> BTreeMap<String, Value> {
    let lists = |paths: &mut BTreeMap<String, Map<String, Value>>, see: &mut dyn FnMut(&mut Value)| {
        let operations =
            paths.values_mut().flat_map(|methods| methods.iter_mut().map(|(_, operation)| operation));
        operations.filter_map(|operation| operation["parameters"].as_array_mut()).flatten().for_each(see);
    };
    let mut seen: BTreeMap<String, (usize, Value)> = BTreeMap::new();
    lists(paths, &mut |param| {
        seen.entry(sorted(param.clone()).to_string()).or_insert((0, param.clone())).0 += 1;
    });
    seen.retain(|_, (times, _)| *times > 1);
    // The location keeps these names apart from those of schemas, and `If-Held` apart from `if_held`.
    let text =
        |param: &Value| ["in", "name"].map(|field| param[field].as_str().unwrap_or_default()).join(".");
    let alike = |name: &str| seen.values().filter(|(_, param)| text(param) == name).count();
    // Names are derived from content, so that adding a route does not change the others.
    let name = |key: &str, param: &Value| match text(param) {
        name if alike(&name) == 1 => name,
        name => format!("{name}-{:04x}", xxhash_rust::xxh3::xxh3_64(key.as_bytes()) & 0xffff),
    };
    let names: BTreeMap<&String, String> =
        seen.iter().map(|(key, (_, param))| (key, name(key, param))).collect();
    lists(paths, &mut |param| {
        if let Some(name) = names.get(&sorted(param.clone()).to_string()) {
            *param = json!({ "$ref": format!("#/components/parameters/{name}") });
        }
    });
    names.iter().map(|(key, name)| (name.clone(), seen[*key].1.clone())).collect()
}

fn operation(row: &Endpoint, schemas: &mut Schemas, shared: &mut BTreeMap<String, Value>) -> Value {
    let mut operation = json!({
        "summary": row.summary,
        "parameters": parameters(row),
        "responses": responses(row, schemas, shared),
    });
    let access = RoutePermission::of(&row.method, row.path);
    operation["x-right"] = access.text().into();
    if matches!(access, RoutePermission::Public | RoutePermission::Password) {
        operation["security"] = json!([]);
    }
    if !row.description.is_empty() {
        operation["description"] = row.description.into();
    }
    if !row.example_query.is_empty() {
        operation["x-needs"] = row.example_query.into();
    }
    match row.body {
        RequestBodyKind::None => {}
        RequestBodyKind::Value => {
            let schema = row.batch_body.map_or(json!({}), |batch| {
                json!({ "anyOf": [schemas.request(batch), { "description": "One raw value, without `batch=true`." }] })
            });
            operation["requestBody"] = json!({
                "description": "The raw value, stored with its content type. With a form type or no type, it is stored as text if it is valid UTF-8.",
                "required": false,
                "content": { "*/*": { "schema": schema } },
            });
        }
        RequestBodyKind::Json(of, optional) => {
            let schema = schemas.request(of);
            operation["requestBody"] =
                json!({ "required": !optional, "content": { "application/json": { "schema": schema } } });
        }
    }
    if !row.example_body.is_empty() {
        let kind = if matches!(row.body, RequestBodyKind::Json(..)) { "application/json" } else { "*/*" };
        let sample = serde_json::from_str(row.example_body).unwrap_or_else(|_| row.example_body.into());
        operation["requestBody"]["content"][kind]["example"] = sample;
    }
    operation
}

/// Returns all parameters of an endpoint, including their header equivalents.
fn parameters(row: &Endpoint) -> Vec<Value> {
    let mut params = Vec::new();
    for name in row.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
        let name = name.trim_start_matches('*');
        let known = |param: &&ParamSpec| param.location == ParamLocation::Path && param.name == name;
        let plain = ParamSpec::new("name", ParamKind::Name)
            .in_path()
            .description("The object's name. Write `/` as `%2F`.");
        params.push(parameter(row.params.iter().find(known).unwrap_or(&plain), name));
    }
    for param in row.params.iter().filter(|param| param.location == ParamLocation::Query) {
        params.push(parameter(param, param.name));
    }
    if let Some(first) = row.formats.first() {
        let with =
            if matches!(*first, "ndjson" | "sse") { row.stream.map_or("", |(_, when)| when) } else { "" };
        let mut format = json!({
            "name": "format", "in": "query", "description": "The response format. The `Accept` header can also select it.",
            "schema": { "type": "string", "enum": row.formats }, "example": first,
        });
        if !with.is_empty() {
            format["x-with"] = with.into();
        }
        params.push(format);
    }
    for param in &row.params {
        let Some((header, form)) = param.header else { continue };
        let mut header = json!({
            "name": header, "in": "header", "description": format!("The same as `{}`.", param.name),
            "schema": { "type": "string" }, "example": form,
            // Otherwise Go generators give the header and the query parameter the same field name.
            "x-go-name": format!("{}Header", extensible::pascal_case(header)),
        });
        if !param.requires.is_empty() {
            header["x-with"] = param.requires.into();
        }
        params.push(header);
    }
    params.extend(row.batch_body.map(|_| headers::message_header()));
    params.push(headers::traceparent());
    params
}

fn parameter(param: &ParamSpec, name: &str) -> Value {
    let mut description = param.description.to_owned();
    let (schema, example) = match param.kind {
        ParamKind::Text(min, max) => {
            let mut schema = json!({ "type": "string" });
            if min > 0 {
                schema["minLength"] = min.into();
            }
            if max < usize::MAX {
                schema["maxLength"] = max.into();
            }
            (schema, "x")
        }
        ParamKind::Name => (
            json!({ "type": "string", "minLength": 1, "maxLength": 512, "pattern": "^[^\\x00-\\x1f\\x7f-\\x9f]*$" }),
            "x",
        ),
        ParamKind::Flag => (json!({ "type": "boolean" }), "true"),
        ParamKind::Number(min, max) => {
            let schema = json!({ "type": "integer", "minimum": min, "maximum": max });
            (schema, if min == 0 { "0" } else { "1" })
        }
        ParamKind::Duration(min, max) => {
            if max < Span::MAX {
                description = format!("{description} Range: {min} to {max}.");
            }
            (
                json!({ "type": "string", "pattern": schema::DURATION }),
                if max.is_zero() { "0s" } else { "2s" },
            )
        }
        ParamKind::Word(words) => {
            (json!({ "type": "string", "enum": words }), words.first().copied().unwrap_or_default())
        }
        ParamKind::Integer(min, max) => {
            (json!({ "type": "integer", "format": "int64", "minimum": min, "maximum": max }), "1")
        }
        ParamKind::ResourceType => {
            let one = watch::resource_types().collect::<Vec<_>>().join("|");
            (json!({ "type": "string", "pattern": format!("^({one})(,({one}))*$") }), "kv")
        }
        ParamKind::Session => (json!({ "type": "string", "pattern": schema::SESSION }), "7587d8aa00000001"),
        ParamKind::Pattern(pattern) => (json!({ "type": "string", "pattern": pattern }), "1"),
    };
    let schema = if param.repeats { json!({ "type": "array", "items": schema }) } else { schema };
    let example = if param.example.is_empty() { example } else { param.example };
    let mut rendered = json!({
        "name": name,
        "in": if param.location == ParamLocation::Path { "path" } else { "query" },
        "description": description,
        "schema": schema,
    });
    rendered["example"] = match param.kind {
        ParamKind::Flag | ParamKind::Number(..) | ParamKind::Integer(..) => {
            serde_json::from_str(example).unwrap_or_default()
        }
        _ if param.repeats => json!([example]),
        _ => example.into(),
    };
    if matches!(param.kind, ParamKind::Flag) {
        // A flag without a value means true.
        rendered["allowEmptyValue"] = true.into();
    }
    if param.required {
        rendered["required"] = true.into();
    }
    if !param.requires.is_empty() {
        rendered["x-with"] = param.requires.into();
    }
    rendered
}

fn responses(row: &Endpoint, schemas: &mut Schemas, shared: &mut BTreeMap<String, Value>) -> Value {
    let mut responses: BTreeMap<String, Value> = BTreeMap::new();
    for (status, content) in &row.responses {
        let response = responses.entry(status.to_string()).or_insert_with(|| success_response(*status, row));
        let (kind, schema) = match content {
            ResponseContent::None => continue,
            ResponseContent::Value => {
                for (name, header) in headers::references(row.raw_headers) {
                    response["headers"][name] = header;
                }
                ("*/*", json!({}))
            }
            ResponseContent::Text(kind) => {
                (*kind, json!({ "type": if kind.contains("json") { "object" } else { "string" } }))
            }
            ResponseContent::File => ("application/octet-stream", json!({})),
            ResponseContent::Json(of) => ("application/json", schemas.response(of)),
        };
        response["content"][kind] = json!({ "schema": schema });
    }
    // A stored value may be JSON itself.
    for (status, _) in row.responses.iter().filter(|(_, content)| matches!(content, ResponseContent::Value)) {
        if let Some(response) = responses.get_mut(&status.to_string())
            && let Some(content) = response["content"].get_mut("application/json")
        {
            let stored = json!({ "description": "A stored value that is itself JSON." });
            content["schema"] = json!({ "anyOf": [content["schema"].take(), stored] });
        }
    }
    if let Some((frames, when)) = row.stream {
        let schema = schemas.response(frames);
        let response = responses.entry("200".to_owned()).or_insert_with(|| success_response(200, row));
        for kind in ["application/x-ndjson", "text/event-stream"] {
            let mut content = json!({ "schema": schema, "x-streaming": true });
            if !when.is_empty() {
                content["x-with"] = when.into();
            }
            response["content"][kind] = content;
        }
    }
    let mut problems: BTreeMap<u16, Vec<Code>> = BTreeMap::new();
    for code in row.all_problems() {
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
    json!(responses)
}

/// Builds a successful response, without its content.
fn success_response(status: u16, row: &Endpoint) -> Value {
    let description = match status {
        201 => "Created.",
        202 => "Accepted: the request is still waiting.",
        304 => "Not modified.",
        503 => "A health check failed.",
        _ => "Success.",
    };
    let mut names = headers::EVERY_RESPONSE.to_vec();
    let mut header = |name| names.push(name);
    if row.mutating {
        header("Idempotency-Replayed");
    }
    let takes = |name| row.params.iter().any(|param| param.name == name);
    if takes("hold") && takes("claim") {
        header("Coracle-Claim");
    }
    if takes("wait") && (takes("hold") && takes("claim") || takes("visibility")) {
        header("Coracle-Waited");
    }
    if matches!(row.path, "/v1/txn" | "/v1/services/{name}/pick") {
        header("Coracle-Warning");
    }
    if status == 201 {
        header("Location");
    }
    json!({ "description": description, "headers": headers::references(&names) })
}
