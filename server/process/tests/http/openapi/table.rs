//! Generates the endpoint tables in docs/reference/http-api.md from the same routes as the OpenAPI document.

use std::fmt::Write as _;
use std::path::Path;

use coracle_test_support::reference::inline;
use coracle_test_support::variables;
use serde_json::Value;

use super::{DOCUMENT, operations};

/// Ends a generated section, which begins with `<!-- made: FAMILY -->`.
const END: &str = "<!-- made -->";

/// Parameters that all reads or all writes accept. The page describes them once, so the rows omit them.
const EVERYWHERE: &[&str] =
    &["consistency", "max_stale", "min_revision", "if_held", "idempotency_key", "values"];

/// Groups of parameters that the page explains under one word. The word replaces the group at its first parameter.
const TOGETHER: &[(&str, &[&str])] = &[
    ("*pages*", &["cursor", "limit", "revision"]),
    ("*watch*", &["watch", "after", "heartbeat", "initial", "limit", "catch_up", "on_gap"]),
    ("*life*", &["hold", "on_disconnect", "session", "ttl"]),
];

/// Default response formats, which the tables omit.
const PLAIN: &[&str] = &["json", "ndjson", "sse"];

#[test]
fn endpoint_tables_match_the_routes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/http-api.md");
    let committed = std::fs::read_to_string(&path).unwrap();
    let mut page = committed.clone();
    for family in DOCUMENT["tags"].as_array().unwrap() {
        let name = family["name"].as_str().unwrap();
        let begin = format!("<!-- made: {name} -->\n");
        let (before, rest) =
            page.split_once(&begin).unwrap_or_else(|| panic!("docs/reference/http-api.md has no {begin}"));
        let (_, after) = rest.split_once(END).expect("an end of what is made");
        page = format!("{before}{begin}{}{END}{after}", made(family));
    }
    if variables::should_rewrite() {
        std::fs::write(&path, page).unwrap();
        return;
    }
    let differs = committed.lines().zip(page.lines()).find(|(old, new)| old != new);
    assert!(
        committed == page,
        "a table of docs/reference/http-api.md is another, first line (committed, made): {differs:#?}\n\
         tests/regenerate --test http document:: writes it; then read the diff"
    );
}

/// Renders the description of a resource type and its requests.
fn made(family: &Value) -> String {
    let description = family["description"].as_str().unwrap();
    let mut text =
        format!("{description}\n\n| Request | Effect | Parameters | Permission |\n|---|---|---|---|\n");
    for (method, path, operation) in operations() {
        if operation["tags"][0] == family["name"] {
            let does = operation["summary"].as_str().unwrap().trim_end_matches('.');
            let needs = permission(operation);
            writeln!(text, "| `{method} {path}` | {does} | {} | {needs} |", taken(operation)).unwrap();
        }
    }
    text
}

/// Renders the permission that an operation needs. The page explains *per object*.
fn permission(operation: &Value) -> String {
    let text = operation["x-right"].as_str().unwrap();
    if text.starts_with("authentication, and permission for each") {
        return "*per object*".to_owned();
    }

    let is_one_rule = text.split(' ').count() == 2 && !text.starts_with("the ");
    if is_one_rule { format!("`{text}`") } else { inline(text) }
}

/// Renders the names of the query parameters, and a description of the body.
fn taken(operation: &Value) -> String {
    let params = operation["parameters"].as_array().unwrap();
    let query = || params.iter().filter(|param| param["in"] == "query");
    let mut names: Vec<&str> = query().map(|param| param["name"].as_str().unwrap()).collect();
    // `meta.owner` is an example of many.
    names.iter_mut().filter(|name| name.starts_with("meta.")).for_each(|name| *name = "meta.NAME");
    names.retain(|name| !EVERYWHERE.contains(name) && *name != "format");
    let mut words = Vec::new();
    for (word, set) in TOGETHER {
        if names.contains(&set[0]) {
            words.push((*word).to_owned());
            names.retain(|name| !set.contains(name));
        }
    }
    let format = query().find(|param| param["name"] == "format");
    let forms = format.and_then(|param| param["schema"]["enum"].as_array()).into_iter().flatten();
    let forms = forms.filter_map(Value::as_str).filter(|form| !PLAIN.contains(form));
    let forms = forms.map(|form| format!("`format={form}`"));
    let mut taken: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    taken.extend(forms.chain(words));
    if let Some((kind, content)) =
        operation["requestBody"]["content"].as_object().into_iter().flatten().next()
    {
        taken.push(if kind == "*/*" { "a value".to_owned() } else { members(&content["schema"]) });
    }
    taken.join(" ")
}

/// Renders the fields of an object schema, such as `{kind, ttl}`.
fn members(schema: &Value) -> String {
    let target = schema["$ref"].as_str().and_then(|to| DOCUMENT.pointer(to.trim_start_matches('#')));
    let properties = target.unwrap_or(schema)["properties"].as_object();
    let names: Vec<&str> = properties.into_iter().flat_map(|all| all.keys()).map(String::as_str).collect();
    if names.is_empty() { "JSON".to_owned() } else { format!("`{{{}}}`", names.join(", ")) }
}
