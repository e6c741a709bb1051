//! Tests that the OpenAPI document matches the committed copy, is complete, and describes what the server does.

mod table;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{LazyLock, Mutex};

use coracle_api::ErrorCode;
use coracle_test_support::variables;
use jsonschema::Validator;
use serde_json::{Value, json};

use crate::support::client::{Client, RawResponse};
use crate::support::server::start;

pub static DOCUMENT: LazyLock<Value> = LazyLock::new(resolved);

/// Error codes of features that do not exist yet. Remove a code from this list once an operation returns it.
const LATER: &[ErrorCode] = &[ErrorCode::NotAcceptable, ErrorCode::IdempotencyInFlight];

/// The OpenAPI document as committed in the repository.
pub fn committed() -> Value {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../api/openapi.json");
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// Removes the document's allowances for newer servers. This server may send only the listed codes, values and frames.
fn close(value: &mut Value) {
    match value {
        Value::Object(members) => {
            if let Some(known) = members.remove("x-extensible-enum") {
                members.insert("enum".to_owned(), known);
            }
            if let Some(codes) = members.get("x-problem-codes")
                && let Some(problem) = members.get("schema")
            {
                let schema = json!({ "allOf": [problem, { "properties": { "code": { "enum": codes } } }] });
                members.insert("schema".to_owned(), schema);
            }
            members.values_mut().for_each(close);
        }
        Value::Array(items) => {
            items.retain(|item| item["$ref"] != "#/components/schemas/UnknownFrame");
            items.iter_mut().for_each(close);
        }
        _ => {}
    }
}

/// The closed document, with the references of parameters and responses resolved.
fn resolved() -> Value {
    fn resolve(value: &mut Value, components: &Value) {
        let to = value["$ref"].as_str().and_then(|to| to.strip_prefix("#/components/")).map(str::to_owned);
        if let Some((kind, name)) = to.as_deref().and_then(|to| to.split_once('/')) {
            *value = components[kind][name].clone();
            assert!(!value.is_null(), "nothing is at {to:?}");
        }
    }
    let mut document: Value = serde_json::from_str(coracle_http::document()).unwrap();
    close(&mut document);
    let components = document["components"].clone();
    for operation in document["paths"]
        .as_object_mut()
        .unwrap()
        .values_mut()
        .flat_map(|m| m.as_object_mut().unwrap().values_mut())
    {
        operation["parameters"]
            .as_array_mut()
            .unwrap()
            .iter_mut()
            .for_each(|param| resolve(param, &components));
        operation["responses"]
            .as_object_mut()
            .unwrap()
            .values_mut()
            .for_each(|response| resolve(response, &components));
    }
    document
}

/// Returns the upper-case method, the path and the description of each operation.
pub fn operations() -> Vec<(String, &'static str, &'static Value)> {
    let mut all = Vec::new();
    for (path, methods) in DOCUMENT["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            all.push((method.to_uppercase(), path.as_str(), operation));
        }
    }
    all
}

#[test]
fn matches_the_committed_file() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../api/openapi.json");
    if variables::should_rewrite() {
        std::fs::write(&path, coracle_http::document()).unwrap();
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = committed.lines().zip(coracle_http::document().lines()).find(|(old, new)| old != new);
    assert!(
        committed == coracle_http::document(),
        "api/openapi.json is another, first line (committed, made): {differs:#?}\n\
         tests/regenerate --test http openapi:: writes it; then read the diff"
    );
}

#[test]
fn openapi_document_is_complete() {
    let mut ids = BTreeSet::new();
    let mut wrong = Vec::new();
    for (method, path, operation) in operations() {
        let mut must = |holds: bool, what: &str| {
            if !holds {
                wrong.push(format!("{method} {path}: {what}"));
            }
        };
        must(!path.contains('*'), "the path has a *");
        must(ids.insert(operation["operationId"].as_str().unwrap()), "the operationId is there twice");
        must(operation["summary"].as_str().unwrap().ends_with('.'), "says nothing");
        let responses = operation["responses"].as_object().unwrap();
        must(responses.keys().any(|status| status.starts_with('2')), "has no good answer");
        for (_, content) in operation["requestBody"]["content"].as_object().into_iter().flatten() {
            let sample = content.get("example");
            let fits = sample.is_none_or(|sample| validator(&content["schema"]).is_valid(sample));
            must(fits, "the sample of the body is not of its schema");
        }
        let params = operation["parameters"].as_array().unwrap();
        for name in path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
            must(
                params.iter().any(|p| p["in"] == "path" && p["name"] == name),
                "does not say what is in the path",
            );
        }
        for param in params {
            let name = &param["name"];
            must(
                param["description"].as_str().is_some_and(|description| description.len() > 5),
                &format!("{name} says nothing"),
            );
            let schema = validator(&param["schema"]);
            must(schema.is_valid(&param["example"]), &format!("the example of {name} is not of its schema"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn schema_names_are_not_numbered() {
    let names = DOCUMENT["components"]["schemas"].as_object().unwrap().keys();
    let numbered: Vec<_> = names.filter(|name| name.contains(|c: char| c.is_ascii_digit())).collect();
    assert!(numbered.is_empty(), "name these types with `schemars(rename)`: {numbered:?}");
}

#[test]
fn lists_every_problem_code() {
    let mut answered: BTreeSet<&str> =
        DOCUMENT["x-problem-codes"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    for (_, _, operation) in operations() {
        for response in operation["responses"].as_object().unwrap().values() {
            let codes = response["content"]["application/problem+json"]["x-problem-codes"].as_array();
            answered.extend(codes.into_iter().flatten().filter_map(Value::as_str));
        }
    }
    let mut wrong = Vec::new();
    for code in ErrorCode::ALL {
        match (answered.contains(code.as_str()), LATER.contains(code)) {
            (false, false) => {
                wrong.push(format!("no operation answers {code}: say which in its row, or add it to LATER"));
            }
            (true, true) => wrong.push(format!("{code} is answered by now: take it off LATER")),
            _ => {}
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn matches_the_routes() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut routed: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (method, path, _) in operations() {
        routed.entry(path).or_default().insert(method);
    }
    for (path, methods) in routed {
        for method in ["GET", "PUT", "POST", "DELETE", "PATCH"] {
            let target = match DOCUMENT["paths"][path].get(method.to_lowercase()) {
                Some(operation) => example(path, operation, None, "whatch=1", "7000000000000001").target,
                None => format!("{}?whatch=1", path.replace(['{', '}'], "")),
            };
            let answer = client.call(method, &target, &[], b"").await;
            let refused = [404, 405].contains(&answer.status)
                && ["route_not_found", "method_not_allowed"].contains(&answer.code().as_str());
            assert_eq!(!refused, methods.contains(method), "{method} {target}: {}", answer.text());
        }
    }
    server.stop().await;
}

/// A request with everything that an operation requires, and one additional parameter.
#[derive(Clone)]
pub struct Example {
    pub target: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

pub fn example(path: &str, operation: &Value, also: Option<&Value>, extra: &str, session: &str) -> Example {
    let mut target = path.to_owned();
    let mut query: Vec<(String, String)> = Vec::new();
    let mut headers = Vec::new();
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items[0].as_str().unwrap().to_owned(),
        other => other.to_string(),
    };
    for param in operation["parameters"].as_array().unwrap() {
        let name = param["name"].as_str().unwrap();
        let mut value = text(&param["example"]);
        if value == "7587d8aa00000001" {
            session.clone_into(&mut value);
        }
        let escaped = value.replace('%', "%25").replace(';', "%3B").replace(' ', "%20").replace('"', "%22");
        match param["in"].as_str().unwrap() {
            "path" => target = target.replace(&format!("{{{name}}}"), &escaped),
            "query" if param["required"] == true || also == Some(param) => {
                query.push((name.to_owned(), escaped));
            }
            "header" if also == Some(param) => headers.push((name.to_owned(), value)),
            _ => {}
        }
    }
    let with = also.and_then(|param| param["x-with"].as_str()).unwrap_or_default();
    let pairs = with.split('&').chain(extra.split('&'));
    for (name, value) in pairs.filter_map(|pair| pair.split_once('=')) {
        if !query.iter().any(|(known, _)| known == name) {
            query.push((name.to_owned(), value.to_owned()));
        }
    }
    let content = operation["requestBody"]["content"].as_object().into_iter().flatten().next();
    let body = content.map(|(_, content)| &content["example"]).filter(|sample| !sample.is_null());
    let body = body.map_or_default(text);
    let query: Vec<_> = query.iter().map(|(name, value)| format!("{name}={value}")).collect();
    Example { target: format!("{target}?{}", query.join("&")), headers, body }
}

/// Returns the error text if the request is rejected as invalid. Uses a new connection, as it may open a stream.
async fn asked_alone(address: SocketAddr, method: &str, request: &Example) -> String {
    let headers: Vec<_> = request.headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    let mut client = Client::connect(address).await;
    client
        .send(&crate::support::client::request(method, &request.target, &headers, request.body.as_bytes()))
        .await;
    let head = client.head().await.unwrap();
    if head.status == 400 { client.read_body(head, method == "HEAD").await.text() } else { String::new() }
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_parameters_are_the_accepted_ones() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let session = client.post("/v1/sessions?ttl=1h", b"").await.json()["id"].as_str().unwrap().to_owned();
    // The first has no sample, which would be a token that everybody knows. The second needs a token.
    let is_callable = |path: &str| !matches!(path, "/v1/auth/init" | "/v1/auth/rotate");
    let checks =
        operations().into_iter().filter(|(_, path, _)| is_callable(path)).map(|(method, path, operation)| {
            let session = session.clone();
            tokio::spawn(
                async move { wrong_parameters(server.address, &session, &method, path, operation).await },
            )
        });
    let mut wrong = Vec::new();
    for check in checks.collect::<Vec<_>>() {
        wrong.extend(check.await.unwrap());
    }
    server.stop().await;
    assert!(wrong.is_empty(), "{wrong:#?}");
}

async fn wrong_parameters(
    address: SocketAddr,
    session: &str,
    method: &str,
    path: &str,
    operation: &Value,
) -> Vec<String> {
    let mut wrong = Vec::new();
    let needs = operation["x-needs"].as_str().unwrap_or_default();
    let params = operation["parameters"].as_array().unwrap();
    // What goes with one thing asked for does not go with another: ask for each.
    let with = params.iter().filter_map(|param| param["x-with"].as_str());
    let of_one_key: &[&str] = if path == "/v1/kv" { &["key=a", "history=true"] } else { &[] };
    let with: BTreeSet<&str> = with.chain(of_one_key.iter().copied()).chain([""]).collect();
    let mut known: BTreeSet<String> = BTreeSet::new();
    for with in with {
        let extra =
            if needs.is_empty() || with == "key=a" { with.to_owned() } else { format!("{needs}&{with}") };
        let mut unknown = example(path, operation, None, &extra, session);
        unknown.target.push_str("&whatch=1");
        let response = asked_alone(address, method, &unknown).await;
        let problem: Value = serde_json::from_str(&response).unwrap_or_default();
        let is_reported = problem["code"] == "unknown_parameter";
        // The rest of a HEAD is not to be seen. etcd has `/version` and `/metrics` too, and ignores their query.
        if method != "HEAD" && !matches!(path, "/version" | "/metrics") && with.is_empty() && !is_reported {
            wrong.push(format!("{method} {}: {response}", unknown.target));
        }
        known.extend(
            problem["known"].as_array().into_iter().flatten().filter_map(|n| Some(n.as_str()?.to_owned())),
        );
    }
    let documented: BTreeSet<String> = params
        .iter()
        .filter(|param| param["in"] == "query")
        .filter_map(|param| param["name"].as_str())
        .map(|name| name.split_once('.').map_or(name.to_owned(), |(before, _)| format!("{before}.*")))
        .collect();
    if method != "HEAD" && known != documented {
        let missing = known.difference(&documented);
        let too_much = documented.difference(&known);
        let missing: Vec<_> = missing.collect();
        let too_much: Vec<_> = too_much.collect();
        wrong.push(format!("{method} {path}: taken, not documented: {missing:?}; the reverse: {too_much:?}"));
    }
    let given = params.iter().filter(|param| param["in"] != "path");
    let tries = given.map(|param| async move {
        let mut answers = Vec::new();
        // The parameter may itself be the one of several that is needed.
        for extra in [needs, ""] {
            let request = example(path, operation, Some(param), extra, session);
            answers.push(asked_alone(address, method, &request).await);
        }
        // A cursor is opaque: no example can be a good one. A prefix's policy is looked up after all parameters are read.
        let excused = ["invalid cursor; pass the next_cursor", r#""reason":"not_versioned""#];
        let taken = |answer: &String| answer.is_empty() || excused.iter().any(|text| answer.contains(text));
        let refused = !answers.iter().any(taken);
        refused.then(|| format!("{method} {path}: {param}: {answers:#?}"))
    });
    wrong.extend(futures::future::join_all(tries).await.into_iter().flatten());
    wrong
}

fn validator(schema: &Value) -> Validator {
    let mut root = schema.clone();
    if let Some(root) = root.as_object_mut() {
        root.insert("components".to_owned(), json!({ "schemas": referred_to(schema) }));
    }
    jsonschema::draft202012::new(&root).unwrap_or_else(|error| panic!("{error}: {schema}"))
}

/// Returns the named schemas that a schema needs. Building validators with all of them would dominate the test time.
fn referred_to(schema: &Value) -> HashMap<&str, &Value> {
    let mut found = HashMap::new();
    let mut unread = vec![schema];
    while let Some(part) = unread.pop() {
        match part {
            Value::Array(items) => unread.extend(items),
            Value::Object(members) => unread.extend(members.values()),
            Value::String(text) => {
                let Some(name) = text.strip_prefix("#/components/schemas/") else { continue };
                let named = DOCUMENT["components"]["schemas"].get(name).expect(text);
                if found.insert(name, named).is_none() {
                    unread.push(named);
                }
            }
            _ => {}
        }
    }
    found
}

/// Finds the operation that serves a request, and its path in the document.
fn operation(method: &str, target: &str) -> Option<(&'static str, &'static Value)> {
    let path = target.split('?').next().unwrap();
    let fits = |known: &str| {
        if let Some(rest) = path.strip_prefix("/v1/kv/") {
            return if rest.is_empty() { known == "/v1/kv" } else { known == "/v1/kv/{key}" };
        }
        let path: Vec<_> = path.split('/').collect();
        let known: Vec<_> = known.split('/').collect();
        path.len() == known.len()
            && path.iter().zip(&known).all(|(p, k)| (k.starts_with('{') && !p.is_empty()) || p == k)
    };
    // A name may be spelled like a route: the one with fewer names in it is meant.
    let paths = DOCUMENT["paths"].as_object().unwrap().iter().filter(|(known, _)| fits(known));
    let (path, methods) = paths.min_by_key(|(known, _)| known.matches('{').count())?;
    Some((path, methods.get(method.to_lowercase())?))
}

/// Checks JSON against the schema that the document gives for this status and content type.
fn check_body(method: &str, path: &str, status: u16, kind: &str, body: &Value) {
    static VALIDATORS: LazyLock<Mutex<HashMap<String, Validator>>> = LazyLock::new(Mutex::default);
    let operation = &DOCUMENT["paths"][path][method.to_lowercase()];
    let response = &operation["responses"][status.to_string()];
    assert!(!response.is_null(), "{method} {path} is not documented to answer {status}: {body}");
    let schema = &response["content"][kind]["schema"];
    assert!(!schema.is_null(), "{method} {path} is not documented to answer {status} with {kind}: {body}");
    let mut validators = VALIDATORS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let validator = validators.entry(schema.to_string()).or_insert_with(|| validator(schema));
    let errors: Vec<_> = validator.iter_errors(body).map(|e| format!("{}: {e}", e.instance_path())).collect();
    assert!(errors.is_empty(), "{method} {path} {status}: {errors:#?}\n{body}\n{schema}");
}

/// Checks that the document describes this response.
pub fn check(method: &str, target: &str, answer: &RawResponse) {
    let kind = answer.header("content-type").unwrap_or_default();
    let kind = if kind.starts_with("application/json") { "application/json" } else { kind };
    let Some((path, operation)) = operation(method, target) else {
        let outside = DOCUMENT["x-problem-codes"].as_array().unwrap();
        let documented = method == "HEAD" || method == "OPTIONS" || outside.contains(&json!(answer.code()));
        assert!(documented, "{method} {target} is not documented and answers {}", answer.text());
        return;
    };
    let raw = &operation["responses"][answer.status.to_string()]["content"]["*/*"];
    if method == "HEAD"
        || matches!(answer.status, 204 | 304)
        || (!raw.is_null() && (answer.header("etag").is_some() || answer.header("coracle-receipt").is_some()))
    {
        return;
    }
    if !kind.ends_with("json") || kind.contains("ndjson") {
        let content = &operation["responses"][answer.status.to_string()]["content"];
        assert!(!content[kind].is_null(), "{method} {target} is not documented to answer with {kind}");
        return;
    }
    match serde_json::from_slice(&answer.body) {
        Ok(body) => check_body(method, path, answer.status, kind, &body),
        Err(error) => panic!("{method} {target}: {error}: {}", answer.text()),
    }
}

/// Checks that a line of a stream is a frame that the document describes.
pub fn check_frame(method: &str, target: &str, frame: &str) {
    let (path, _) = operation(method, target).expect("streams are documented");
    let frame: Value = serde_json::from_str(frame).unwrap();
    check_body(method, path, 200, "application/x-ndjson", &frame);
    let ops = &DOCUMENT["components"]["schemas"]["Event"]["properties"]["op"]["x-ops"];
    for event in frame["events"].as_array().into_iter().flatten() {
        let Some(family) = event["family"].as_str() else { continue };
        let is_listed = ops[family].as_array().is_some_and(|ops| ops.contains(&event["op"]));
        assert!(is_listed, "routes/openapi/events.rs does not list the operation of {event}");
    }
}
