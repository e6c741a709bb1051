//! Sends invalid values for every parameter and JSON body of every endpoint. Each must get a problem that names the
//! mistake, and change nothing.
//!
//! The OpenAPI document decides which values are invalid, so a new parameter needs no test here. `bad_input.rs` and
//! `bad_recipe_input.rs` cover headers, body fields, and what a schema cannot express: state, mutually exclusive
//! parameters and the bounds of durations.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use jsonschema::Validator;
use serde_json::{Number, Value, json};

use crate::openapi::{Example, example, operations};
use crate::support::client::{Client, RawResponse, request};
use crate::support::server::start;

const SESSION: &str = "7000000000000001";

/// Returns URL-encoded values that violate a schema: malformed ones, and those just beyond its bounds.
fn wrong_values(schema: &Value) -> Vec<String> {
    let odd = [
        "",
        "x",
        "-1",
        "--1",
        "0",
        "1.5",
        "1e3",
        "1e9s",
        "+1",
        "0x10",
        "9007199254740993",
        "18446744073709551616",
        "-9223372036854775809",
        "true,false",
        "maybe",
        "-5s",
        "1parsec",
        "s",
        "99999999999999999999h",
        "null",
        "[]",
        "../..",
        "locks/",
        "80000000000000001",
        "\0",
        "a\nb\u{1b}[31m",
        &"k".repeat(5000),
    ];
    let bound = |name: &str| schema[name].as_number().and_then(Number::as_i128);
    let beyond = [
        bound("minimum").map(|least| (least - 1).to_string()),
        bound("maximum").map(|most| (most + 1).to_string()),
        bound("maxLength").map(|most| (0..=most).map(|_| 'k').collect()),
    ];
    let all: BTreeSet<&str> = odd.into_iter().chain(beyond.iter().flatten().map(String::as_str)).collect();
    let validator = jsonschema::draft202012::new(schema).expect("a schema");
    all.into_iter().filter(|text| !fits(schema, &validator, text)).map(escaped).collect()
}

fn escaped(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.,".contains(&byte);
    text.bytes()
        .map(|byte| if plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") })
        .collect()
}

/// Whether a text is a valid value of the parameter. Parameter schemas contain no references.
fn fits(schema: &Value, validator: &Validator, text: &str) -> bool {
    let value = match schema["type"].as_str() {
        Some("integer" | "number") => match text.parse::<i64>() {
            Ok(number) if number.to_string() == text => json!(number),
            _ => return false,
        },
        // A flag may stand alone, and is a number to some.
        Some("boolean") if ["", "0", "1"].contains(&text) => return true,
        Some("boolean") => json!(text.parse::<bool>().ok()),
        Some("array") => json!([text]),
        _ => json!(text),
    };
    validator.is_valid(&value)
}

async fn asked(address: SocketAddr, method: &str, original_request: &Example) -> RawResponse {
    let headers: Vec<_> = original_request.headers.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
    let mut client = Client::connect(address).await;
    client.send(&request(method, &original_request.target, &headers, original_request.body.as_bytes())).await;
    let head = client.head().await.expect("an answer");
    if head.status < 300 {
        RawResponse { body: Vec::new(), ..head }
    } else {
        client.read_body(head, method == "HEAD").await
    }
}

/// Sends requests that must be rejected, and reports those that were not.
async fn refused(address: SocketAddr, method: &str, request: &Example, name: &str, wrong: &mut String) {
    let answer = asked(address, method, request).await;
    if answer.status == 400 && method == "HEAD" {
        return;
    }
    // A header and its twin in the query are told by the name of the header.
    let text = answer.text();
    let header = name.replace('_', "-");
    let named = text.contains(name) || text.contains(&header);
    if answer.status != 400 || answer.code() != "invalid_argument" || !named {
        let short: String = request.target.chars().take(120).collect();
        let _ = writeln!(wrong, "{method} {short} ({name}): {} {}", answer.status, answer.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_parameters_are_named_and_change_nothing() {
    let server = start(|_| {}).await;
    let address = server.address;
    let before = server.node().read(|store| (store.revision(), store.hash()));
    // That one has no sample, which would be a token that everybody knows.
    let checks = operations().into_iter().filter(|(_, path, _)| *path != "/v1/auth/init").map(
        |(method, path, operation)| {
            tokio::spawn(async move { wrong_parameters(address, &method, path, operation).await })
        },
    );
    let mut wrong = String::new();
    let mut sent = 0;
    for check in checks.collect::<Vec<_>>() {
        let (violations, requests) = check.await.expect("no panic");
        wrong.push_str(&violations);
        sent += requests;
    }
    let after = server.node().read(|store| (store.revision(), store.hash()));
    server.stop().await;
    assert!(wrong.is_empty(), "{wrong}");
    assert!(sent > 1000, "only {sent} requests");
    assert_eq!(before, after, "something was changed");
}

/// Returns the requests that were not rejected correctly, and the number of requests sent.
async fn wrong_parameters(
    address: SocketAddr,
    method: &str,
    path: &str,
    operation: &Value,
) -> (String, usize) {
    let mut wrong = String::new();
    let mut sent = 0;
    let needs = operation["x-needs"].as_str().unwrap_or_default();
    let params = operation["parameters"].as_array().expect("parameters");
    for param in params.iter().filter(|param| param["in"] == "query") {
        let name = param["name"].as_str().expect("a name");
        for raw in wrong_values(&param["schema"]) {
            let original_request = example(path, operation, None, "", SESSION);
            let (head, given) =
                original_request.target.split_once('?').unwrap_or((&original_request.target, ""));
            let with = param["x-with"].as_str().unwrap_or_default();
            // What else is needed; an example of the parameter itself makes room for the wrong value.
            let others = given.split('&').chain([needs, with]);
            let mut pairs: Vec<&str> =
                others.filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(name)).collect();
            // `session` takes the place of `ttl`.
            pairs.retain(|pair| !(with.starts_with("session=") && pair.starts_with("ttl=")));
            pairs.sort_unstable();
            pairs.dedup_by_key(|pair| pair.split('=').next());
            let wrong_pair = format!("{name}={raw}");
            pairs.push(&wrong_pair);
            let request =
                Example { target: format!("{head}?{}", pairs.join("&")), ..original_request.clone() };
            refused(address, method, &request, name, &mut wrong).await;
            sent += 1;
        }
    }
    // Names and keys only: a malformed id is mostly answered as not found.
    for param in
        params.iter().filter(|param| param["in"] == "path" && param["schema"]["maxLength"].is_number())
    {
        let slot = format!("{{{}}}", param["name"].as_str().expect("a name"));
        let mut values = wrong_values(&param["schema"]);
        // Without its last part a path is that of a list, or of nothing.
        values.retain(|raw| !raw.is_empty() || !path.ends_with(&slot));
        // A name is UTF-8; a key, which has no pattern, may be any bytes.
        values.extend(param["schema"].get("pattern").map(|_| "%FF".to_owned()));
        for raw in &values {
            let request = example(&path.replace(&slot, raw), operation, None, needs, SESSION);
            refused(address, method, &request, "path", &mut wrong).await;
            sent += 1;
        }
    }
    (wrong, sent)
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_json_bodies_are_rejected_and_change_nothing() {
    let server = start(|_| {}).await;
    let before = server.node().read(|store| (store.revision(), store.hash()));
    let mut wrong = String::new();
    let mut sent = 0;
    let deep = "{\"a\":".repeat(200) + "1" + &"}".repeat(200);
    for (method, path, operation) in operations() {
        if operation["requestBody"]["content"]["application/json"].is_null() {
            continue;
        }
        let needs = operation["x-needs"].as_str().unwrap_or_default();
        for body in [
            "[]",
            "{",
            "{\"",
            "\"x\"",
            "7",
            "null x",
            "{} x",
            "{\"whatch\":1}",
            "{}{}",
            "{\"a\":1,\"a\":2}",
            "\u{0}",
            "{\"__proto__\":{}}",
            &deep,
        ] {
            let mut request = example(path, operation, None, needs, SESSION);
            body.clone_into(&mut request.body);
            refused(server.address, &method, &request, "body", &mut wrong).await;
            sent += 1;
        }
    }
    let after = server.node().read(|store| (store.revision(), store.hash()));
    server.stop().await;
    assert!(wrong.is_empty(), "{wrong}");
    assert!(sent > 20, "only {sent} requests");
    assert_eq!(before, after, "something was changed");
}
