//! Documents the parameters of endpoints.

use std::collections::BTreeMap;

use coracle_api::{Span, schema};
use coracle_app::stream::watch;
use serde_json::{Map, Value, json};

use super::{extensible, headers, set_unless_empty};
use crate::endpoint::Endpoint;
use crate::request::body::BodyKind;
use crate::request::param::{self, Kind, Param};

const PAGE_OR_WATCH_LIMIT: &str = "Maximum number of items in a page, from 1 to 1000. Defaults to 100. For a watch, \
    the number of frames after which the stream ends.";
const POLL_OR_WATCH_AFTER: &str = "The last revision seen. With `wait`, the response is sent as soon as there is a newer \
    change, or is 304 on timeout. With `watch=true`, the stream starts after it.";

/// Returns each query parameter once, and the values of `format` apart from them.
fn merged(all: &[Param]) -> (Vec<Param>, Vec<&'static str>) {
    let mut params = Vec::<Param>::new();
    let mut formats = Vec::new();
    for param in all {
        let is_of_watch = param.requires == "watch=true";
        match (params.iter_mut().find(|known| known.name == param.name), param.name, param.kind) {
            (_, "format", Kind::Word(words)) => {
                formats.extend(words.iter().filter(|word| !formats.contains(*word)).collect::<Vec<_>>());
            }
            // These have a second meaning in a watch.
            (Some(known), "limit", _) if is_of_watch => {
                *known = param.description(PAGE_OR_WATCH_LIMIT).requires(known.requires);
            }
            (Some(known), "after", _) if is_of_watch => {
                *known = param.description(POLL_OR_WATCH_AFTER).requires(known.requires);
            }
            (None, ..) if !param.description.is_empty() => params.push(*param),
            _ => {}
        }
    }
    (params, formats)
}

/// Returns all parameters of an endpoint, including their header equivalents.
pub fn parameters(Endpoint { path, operation, .. }: &Endpoint) -> Vec<Value> {
    let (query, formats) = merged(&operation.query);

    let mut params = Vec::new();
    for name in path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
        let name = name.trim_start_matches('*');
        let plain = param::name().named(name).description("The object's name. Write `/` as `%2F`.");
        let param = operation.path.iter().find(|param| param.name == name).unwrap_or(&plain);
        params.push(parameter(&param.required(), "path"));
    }

    params.extend(query.iter().map(|param| parameter(param, "query")));
    if let Some(first) = formats.first() {
        let mut format = json!({
            "name": "format", "in": "query", "description": "The response format. The `Accept` header can also select it.",
            "schema": { "type": "string", "enum": formats }, "example": first,
        });
        if let "ndjson" | "sse" = *first
            && let Some((_, when)) = operation.stream
        {
            set_unless_empty(&mut format, "x-with", when);
        }
        params.push(format);
    }

    for param in &query {
        let Some((header, form)) = param.header else { continue };
        let mut header = json!({
            "name": header, "in": "header", "description": format!("The same as `{}`.", param.name),
            "schema": { "type": "string" }, "example": form,
            // Otherwise Go generators give the header and the query parameter the same field name.
            "x-go-name": format!("{}Header", extensible::pascal_case(header)),
        });
        set_unless_empty(&mut header, "x-with", param.requires);
        params.push(header);
    }

    params.extend((operation.body == BodyKind::ValueOrBatch).then(headers::message_header));
    params.push(headers::traceparent());
    params
}

fn parameter(param: &Param, location: &str) -> Value {
    let description = match param.kind {
        Kind::Duration(min, max) if max < Span::MAX => {
            format!("{} Range: {min} to {max}.", param.description)
        }
        _ => param.description.to_owned(),
    };
    let (schema, example) = schema_and_example(param.kind);
    let schema = if param.repeats { json!({ "type": "array", "items": schema }) } else { schema };
    let example = if param.example.is_empty() { example } else { param.example };

    let mut rendered = json!({
        "name": param.name,
        "in": location,
        "description": description,
        "schema": schema,
    });
    rendered["example"] = match param.kind {
        Kind::Flag | Kind::Number(..) | Kind::Integer(..) => {
            serde_json::from_str(example).unwrap_or_default()
        }
        _ if param.repeats => json!([example]),
        _ => example.into(),
    };

    if matches!(param.kind, Kind::Flag) {
        // A flag without a value means true.
        rendered["allowEmptyValue"] = true.into();
    }
    if param.required {
        rendered["required"] = true.into();
    }
    set_unless_empty(&mut rendered, "x-with", param.requires);
    rendered
}

/// The schema of one value of this kind, and the example for a parameter that has none of its own.
fn schema_and_example(kind: Kind) -> (Value, &'static str) {
    match kind {
        Kind::Text(min, max) => {
            let mut schema = json!({ "type": "string" });
            if min > 0 {
                schema["minLength"] = min.into();
            }
            if max < usize::MAX {
                schema["maxLength"] = max.into();
            }
            (schema, "x")
        }
        Kind::Name => (
            json!({ "type": "string", "minLength": 1, "maxLength": 512, "pattern": "^[^\\x00-\\x1f\\x7f-\\x9f]*$" }),
            "x",
        ),
        Kind::Flag => (json!({ "type": "boolean" }), "true"),
        Kind::Number(min, max) => {
            let schema = json!({ "type": "integer", "minimum": min, "maximum": max });
            (schema, if min == 0 { "0" } else { "1" })
        }
        Kind::Duration(_, max) => (
            json!({ "type": "string", "pattern": schema::DURATION }),
            if max.is_zero() { "0s" } else { "2s" },
        ),
        Kind::Word(words) => {
            (json!({ "type": "string", "enum": words }), words.first().copied().unwrap_or_default())
        }
        Kind::Integer(min, max) => {
            (json!({ "type": "integer", "format": "int64", "minimum": min, "maximum": max }), "1")
        }
        Kind::ResourceTypes => {
            let one = watch::resource_types().collect::<Vec<_>>().join("|");
            (json!({ "type": "string", "pattern": format!("^({one})(,({one}))*$") }), "kv")
        }
        Kind::Session => (json!({ "type": "string", "pattern": schema::SESSION }), "7587d8aa00000001"),
        Kind::Pattern(pattern) => (json!({ "type": "string", "pattern": pattern }), "1"),
    }
}

/// Replaces parameters that occur more than once with references, and returns their definitions by name.
pub fn share_parameters(paths: &mut BTreeMap<String, Map<String, Value>>) -> BTreeMap<String, Value> {
    let operations = paths.values_mut().flat_map(Map::values_mut);
    let mut uses: BTreeMap<String, Vec<&mut Value>> = BTreeMap::new();
    for param in operations.filter_map(|operation| operation["parameters"].as_array_mut()).flatten() {
        param.sort_all_objects();
        uses.entry(param.to_string()).or_default().push(param);
    }
    uses.retain(|_, params| params.len() > 1);

    // The location keeps these names apart from those of schemas, and `If-Held` apart from `if_held`.
    let stem =
        |param: &Value| ["in", "name"].map(|field| param[field].as_str().unwrap_or_default()).join(".");
    let stems: Vec<_> = uses.values().map(|params| stem(params[0])).collect();
    let mut shared = BTreeMap::new();
    for ((content, params), stem) in uses.into_iter().zip(&stems) {
        // Names are derived from content, so that adding a route does not change the others.
        let name = match stems.iter().filter(|other| *other == stem).count() {
            1 => stem.clone(),
            _ => format!("{stem}-{:04x}", xxhash_rust::xxh3::xxh3_64(content.as_bytes()) & 0xffff),
        };
        shared.insert(name.clone(), params[0].clone());
        for param in params {
            *param = json!({ "$ref": format!("#/components/parameters/{name}") });
        }
    }
    shared
}
