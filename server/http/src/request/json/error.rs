//! Explains why a JSON body is invalid in terms of its schema, without mentioning Rust types.

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_path_to_error::{Error, Segment};

/// Prefixes of the serde messages that go on to name a Rust type.
const TYPE_ERROR_PREFIXES: &[&str] =
    &["invalid type", "invalid value", "invalid length", "unknown variant", "data did not match"];

/// Describes a JSON syntax error.
pub fn syntax_error(error: &serde_json::Error) -> String {
    format!("invalid JSON body: {error}")
        .replace("EOF while parsing", "unexpected end of input while parsing")
}

/// Describes a deserialization error by the path of the field and the value expected there.
pub fn explain(
    text: &str,
    error: &Error<serde_json::Error>,
    schema: fn(SchemaGenerator) -> Schema,
) -> String {
    if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
        return syntax_error(&error);
    }

    let path = error.path();
    let error = error.inner();
    let error_text = error.to_string();
    let error_text = error_text.rsplit_once(" at line ").map_or(&*error_text, |(error_text, _)| error_text);

    // The text is valid JSON, but `serde_json` reports a number in place of an enum string as a syntax error.
    let is_of_type = (error.is_syntax() && !error_text.contains("escape"))
        || TYPE_ERROR_PREFIXES.iter().any(|it| error_text.starts_with(it));
    let what = if is_of_type {
        let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
        let root = schema(settings.into_generator()).to_value();
        let mut steps = path.iter();
        let found = std::iter::successors(Some(&root), |schema| child_schema(schema, steps.next()?)).last();
        expected(found.unwrap_or(&root))
    } else {
        error_text.to_owned()
    };
    if path.iter().next().is_none() { what } else { format!("{path}: {what}") }
}

/// Returns the alternatives of an `anyOf` or `oneOf` schema, or the schema itself.
fn choices(schema: &Value) -> Vec<&Value> {
    match schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        Some(list) => list.iter().flat_map(choices).collect(),
        None => vec![schema],
    }
}

fn child_schema<'a>(schema: &'a Value, step: &Segment) -> Option<&'a Value> {
    choices(schema).into_iter().find_map(|schema| match step {
        Segment::Seq { .. } => schema.get("items"),
        Segment::Map { key } => schema["properties"].get(key).or(schema.get("additionalProperties")),
        Segment::Enum { .. } | Segment::Unknown => None,
    })
}

fn expected(schema: &Value) -> String {
    let choices = choices(schema);
    let words =
        choices.iter().flat_map(|it| it["enum"].as_array().into_iter().flatten().chain(it.get("const")));
    let words: Vec<_> = words.filter(|word| word.is_string()).map(Value::to_string).collect();
    if !words.is_empty() {
        return format!("expected one of {}", words.join(", "));
    }
    let kinds = choices.iter().filter_map(|it| type_name(it)).collect::<Vec<_>>().join(" or ");
    if let Some(example) = choices.iter().find_map(|it| it["examples"].get(0)) {
        format!("expected {kinds}, such as {example}")
    } else if let Some(fields) = choices.iter().find_map(|it| it["properties"].as_object()) {
        let fields: Vec<_> = fields.keys().map(String::as_str).collect();
        format!("expected {kinds} with fields from: {}", fields.join(", "))
    } else {
        format!("expected {kinds}")
    }
}

fn type_name(schema: &Value) -> Option<&'static str> {
    // An optional field has `null` as its second type.
    Some(match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("null") => return None,
        Some("object") => "an object",
        Some("array") if schema["items"]["type"] == "string" => "a list of strings",
        Some("array") => "a list",
        Some("string") => "a string",
        Some("boolean") => "true or false",
        Some("number") => "a number",
        Some("integer") => match schema["format"].as_str() {
            Some("uint8") => "a small non-negative integer",
            Some("uint16") => "an integer from 0 to 65535",
            Some("uint32") => "an integer from 0 to 4294967295",
            _ if schema["minimum"] == 0 => "a non-negative integer",
            _ => "an integer",
        },
        _ => "a different value",
    })
}
