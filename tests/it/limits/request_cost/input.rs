//! The input that is most expensive to parse, sent to every route of `/v1`, `/v2` and the documentation.

use std::collections::BTreeSet;

use serde_json::Value;

use super::routes::{V2, document, operations};
use super::{MIB, list, measured, prepare, request, start};

const BODY_BYTES: usize = 4 * MIB;
/// Just below `body_items_max`, so that the body is parsed.
const PARSED_ITEMS: usize = 128 * 1024 - 16;

/// The request line of a route, with a plausible value for each path parameter.
fn line(route: &str) -> String {
    let segments = route.split('/').map(|segment| if segment.starts_with('{') { "1" } else { segment });
    segments.collect::<Vec<_>>().join("/")
}

/// For each list and map in a schema, a document with `@` in place of its items, and whether it is a map.
fn holes(document: &Value, schema: &Value, depth: usize) -> BTreeSet<(String, bool)> {
    if let Some(reference) = schema["$ref"].as_str() {
        return holes(document, document.pointer(&reference[1..]).unwrap(), depth);
    }
    let choices =
        ["anyOf", "oneOf", "allOf"].into_iter().filter_map(|word| schema[word].as_array()).flatten();
    let mut found: BTreeSet<_> = choices.flat_map(|choice| holes(document, choice, depth)).collect();
    let mut nest = |inner: &Value, open: &str, close: &str| {
        let inner = if depth > 0 { holes(document, inner, depth - 1) } else { BTreeSet::new() };
        found.extend(inner.into_iter().map(|(hole, is_map)| (format!("{open}{hole}{close}"), is_map)));
    };
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        nest(property, &format!("{{\"{name}\":"), "}");
    }
    if let Some(items) = schema.get("items") {
        nest(items, "[", "]");
        found.insert(("[@]".to_owned(), false));
    }
    if schema["additionalProperties"].is_object() {
        found.insert(("{@}".to_owned(), true));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn long_queries_headers_and_bodies_have_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    let document = document();
    let v2 = V2.iter().flat_map(|(path, _)| [format!("GET {path}/1"), format!("PUT {path}/1")]);
    let lines = operations(&document).into_iter().map(|(route, _)| line(&route)).chain(v2);
    let queries = ["a&".repeat(30_000), format!("q={}&unknown", "%01".repeat(20_000))];
    let oversized = bytes::Bytes::from("a&".repeat(BODY_BYTES / 2 + 1));
    for line in lines {
        let mut calls =
            Vec::from(queries.each_ref().map(|query| request(http, &format!("{line}?{query}"), "")));
        // The unknown parameter keeps a route from waiting or streaming.
        let call = || request(http, &format!("{line}?unknown"), "");
        let header = "a,".repeat(300);
        calls.push((0..90).fold(call(), |call, n| call.header(&format!("coracle-meta-{n}"), &header)));
        if line.starts_with('P') {
            calls.push(call().body(oversized.clone()));
        }
        for call in calls {
            let reply = measured(nodes, &line, call).await;
            assert!(reply.status < 500 || reply.status == 501, "{line}: {:.300}", reply.text());
            assert!(reply.status < 400 || reply.body.len() < 16 * 1024, "{line} echoes its input");
        }
    }
    let search = format!("GET /docs?q={}", "a".repeat(60_000));
    assert_eq!(measured(nodes, "search", request(http, &search, "")).await.status, 200);
    let form = request(http, "PUT /v2/keys/form", oversized.slice(..BODY_BYTES));
    let form = form.header("content-type", "application/x-www-form-urlencoded");
    assert_eq!(measured(nodes, "form", form).await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_body_with_every_list_and_map_filled_has_bounded_cost() {
    let cluster = start(1, &[]).await;
    let nodes = &cluster.nodes;
    let http = cluster.nodes[0].http();
    let document = document();
    let mut bodies = Vec::new();
    for (route, operation) in operations(&document) {
        let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
        bodies.extend(holes(&document, schema, 4).into_iter().map(|hole| (line(&route), hole)));
    }
    for family in ["queues", "topics"] {
        let line = format!("POST /v1/{family}/1/messages?batch=true");
        bodies.push((line.clone(), (r#"{"items":[@]}"#.to_owned(), false)));
        bodies.push((line, (r#"{"items":[{"value":0,"headers":{@}}]}"#.to_owned(), true)));
    }
    assert!(bodies.len() > 25, "the schemas were not understood: {bodies:?}");

    let session = prepare(http, "POST /v1/sessions", r#"{"ttl":"1h"}"#).await;
    let entry = |n| format!("\"{n:x}\":\"\"");
    let maps = [list(BODY_BYTES / 11, entry), list(PARSED_ITEMS, entry)];
    let lists = [("\"a\"", BODY_BYTES / 4 - 64), ("0", BODY_BYTES / 2 - 64), ("\"a\"", PARSED_ITEMS)];
    let lists = lists.map(|(item, count)| format!("{item},").repeat(count - 1) + item);
    for (line, (template, is_map)) in bodies {
        let line = line.replace("/sessions/1/", &format!("/sessions/{}/", session.string("id")));
        for items in if is_map { &maps[..] } else { &lists[..] } {
            let what = format!("{line} {template} {items:.20}");
            let reply = measured(nodes, &what, request(http, &line, template.replace('@', items))).await;
            assert!(reply.status < 500, "{what}: {:.300}", reply.text());
            assert!(reply.body.len() < 16 * 1024, "{what}: {:.300}", reply.text());
            assert!(reply.status >= 400 || items.len() < 2 * MIB, "{what} was accepted");
        }
    }

    let message = r#"{"value":0,"headers":{"a":""}}"#;
    for count in [BODY_BYTES / 32, PARSED_ITEMS / 4] {
        let batch = format!(r#"{{"items":[{}]}}"#, list(count, |_| message.to_owned()));
        let call = request(http, "POST /v1/topics/1/messages?batch=true", batch);
        assert_eq!(measured(nodes, "batch", call).await.code(), "too_large");
    }
    let puts =
        format!(r#"{{"then":[{}]}}"#, list(100_000, |_| r#"{"op":"put","key":"k","value":0}"#.to_owned()));
    let reply = measured(nodes, "puts", request(http, "POST /v1/txn", puts)).await;
    assert_eq!((reply.code().as_str(), reply.number("actual")), ("too_many_ops", 100_000));
}
