//! Rewrites the schema keywords that code generators misread.

use serde_json::{Map, Value, json};

use super::schemas::{reference, renamed};

/// Describes a body that is a raw value.
///
/// Generators ignore `*/*`, and encode a body as JSON unless it is binary and has another content type.
pub fn raw_body() -> Value {
    let content = json!({ "schema": { "type": "string", "format": "binary" } });
    json!({
        "description": "The raw value, stored with its content type. With a form type or no type, it is stored as text if it is valid UTF-8.",
        "required": false,
        "content": { "*/*": content, "application/octet-stream": content },
    })
}

/// Moves a schema such as `NewBarrier` to `BarrierSpec`, and leaves its released name as an alias.
///
/// In generated Go, `NewBarrier` is the constructor of `Barrier`. That generator declares no type for an alias.
pub fn alias_constructor_names(document: &mut Value) {
    let schemas = &document["components"]["schemas"];
    let stems =
        schemas.as_object().into_iter().flat_map(Map::keys).filter_map(|name| name.strip_prefix("New"));
    let stems: Vec<String> = stems.filter(|stem| schemas.get(stem).is_some()).map(str::to_owned).collect();
    for stem in stems {
        let alias = format!("New{stem}");
        let target = format!("{stem}Spec");
        *document = renamed(document.take(), &|name| if name == alias { &target } else { name }.to_owned());
        let schemas = &mut document["components"]["schemas"];
        assert!(schemas[&target].is_null(), "two schemas are named {target}");
        schemas[&target] = std::mem::replace(&mut schemas[&alias], reference(&target));
    }
}

/// Gives the schema of an integer one of OpenAPI's two formats, `int32` or `int64`.
///
/// Generators use a 32-bit type for an integer without a known format, which cannot hold the revisions and fencing
/// tokens of a restored cluster.
pub fn format_integer(schema: &mut Map<String, Value>) {
    if schema.get("type").is_some_and(names_integer) {
        let is_small = schema.get("format").is_some_and(|format| format == "uint8" || format == "uint16");
        schema.insert("format".to_owned(), if is_small { "int32" } else { "int64" }.into());
        schema.retain(|keyword, bound| keyword != "maximum" || *bound != u64::MAX);
    }
}

fn names_integer(kind: &Value) -> bool {
    kind == "integer" || kind.as_array().is_some_and(|kinds| kinds.iter().any(|kind| kind == "integer"))
}

/// Moves the defaults of an object's fields into their descriptions, unless they are empty or zero.
///
/// Some generators make a field with a `default` required, and others send the default as if the user had set it.
pub fn describe_defaults(schema: &mut Value) {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for field in fields.into_iter().flat_map(Map::values_mut).filter_map(Value::as_object_mut) {
        let default = match field.remove("default") {
            Some(Value::String(text)) if !text.is_empty() => text,
            Some(Value::Number(number)) if number.as_u64() != Some(0) => number.to_string(),
            _ => continue,
        };
        let description = field.get("description").and_then(Value::as_str).unwrap_or_default();
        if !description.to_lowercase().contains("default") {
            let description = format!("{description} Defaults to `{default}`.");
            field.insert("description".to_owned(), description.trim().into());
        }
    }
}
