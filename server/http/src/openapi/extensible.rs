//! Makes the schemas of responses extensible, so that a client generated today can read what a newer server sends.
//!
//! An enum in a response is a string with its known values in `x-extensible-enum`. A stream's frame is either one of
//! the known frames, which are named and selected by `type`, or an `UnknownFrame`.

use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use super::schemas::{SCHEMAS, reference};

/// The keyword that lists the known values of an open enum.
pub const KNOWN_VALUES: &str = "x-extensible-enum";

/// Rewrites a string enum as one list of values under `keyword`, and moves the descriptions of the values into that of
/// the enum. Other schemas are left unchanged.
pub fn flatten_enum(schema: &mut Value, keyword: &str) {
    let choices = schema["oneOf"].as_array().cloned().unwrap_or_else(|| vec![schema.clone()]);
    let mut description = schema["description"].as_str().unwrap_or_default().to_owned();
    let mut values = Vec::new();
    for choice in &choices {
        match (&choice["const"], &choice["enum"]) {
            (Value::String(value), _) => {
                values.push(json!(value));
                if let Some(meaning) = choice["description"].as_str() {
                    let _ = write!(description, "\n\n`{value}`: {meaning}");
                }
            }
            (_, Value::Array(plain)) => values.extend_from_slice(plain),
            _ => return,
        }
    }
    *schema = json!({ "description": description.trim(), "type": "string", keyword: values });
}

/// Gives each variant of each frame union its own schema, and lets the unions accept unknown frames.
///
/// A variant that several kinds of watch share is named after its type, like `ChangeFrame`. Any other is also named after its
/// union, like `EntrySnapshotFrame`.
pub fn name_frames(schemas: &mut Map<String, Value>) {
    let unions: Vec<(String, Vec<Value>)> = schemas
        .iter()
        .filter_map(|(name, schema)| {
            let variants = schema["oneOf"].as_array()?.iter().map(|variant| flat_variant(variant, schemas));
            Some((name.strip_suffix("Frame")?.to_owned(), variants.collect()))
        })
        .collect();

    for (stem, variants) in &unions {
        let mut choices = Vec::new();
        let mut mapping = Map::new();
        for variant in variants {
            let kind = variant["properties"]["type"]["const"].as_str().expect("a frame has a type");
            // Only the frames of watches share names. Two other streams may have equal frames by coincidence.
            let is_shared = unions.iter().filter(|(_, others)| others.contains(variant)).count() > 1
                && unions.iter().any(|(stem, of_watch)| stem == "Event" && of_watch.contains(variant));
            let name = format!("{}{}Frame", if is_shared { "" } else { stem }, pascal_case(kind));
            let replaced = schemas.insert(name.clone(), variant.clone());
            assert!(replaced.is_none_or(|other| other == *variant), "two schemas are named {name}");
            mapping.insert(kind.to_owned(), format!("{SCHEMAS}{name}").into());
            choices.push(reference(&name));
        }

        let name = format!("{stem}Frame");
        let known = format!("Known{stem}Frame");
        schemas[&name] = json!({
            "description": schemas[&name]["description"],
            "anyOf": [reference(&known), reference("UnknownFrame")],
        });
        let known_frames = json!({
            "description": format!("The types of `{name}` that this version of the server sends."),
            "oneOf": choices,
            "discriminator": { "propertyName": "type", "mapping": mapping },
        });
        schemas.insert(known, known_frames);
    }

    let unknown = json!({
        "description": "A frame of a type that a newer server has added. Ignore it.",
        "type": "object",
        "properties": { "type": { "type": "string" } },
        "required": ["type"],
    });
    schemas.insert("UnknownFrame".to_owned(), unknown);
}

/// Returns a frame as a plain object. Generators ignore the fields beside a `$ref`, so those of its target are copied.
fn flat_variant(variant: &Value, schemas: &Map<String, Value>) -> Value {
    let mut flat = variant.clone();
    if let Some(name) = variant["$ref"].as_str().and_then(|to| to.strip_prefix(SCHEMAS)) {
        flat = schemas[name].clone();
        let required = flat["required"].as_array().into_iter().flatten().cloned();
        flat["required"] = std::iter::once(json!("type")).chain(required).collect();
        if let Some(description) = variant.get("description") {
            flat["description"] = description.clone();
        }
    }
    flat["properties"]["type"] = json!({ "type": "string", "const": variant["properties"]["type"]["const"] });
    flat
}

/// Converts `snake_case` or a header name to `PascalCase`.
pub fn pascal_case(name: &str) -> String {
    let words = name.split(['_', '-']).filter_map(|word| word.split_at_checked(1));
    words.map(|(first, rest)| first.to_uppercase() + rest).collect()
}
