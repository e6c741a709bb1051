//! Collects the JSON schemas of requests and responses. A type has one schema for both, unless they differ, for example
//! in their required fields. The request schema then gets the suffix `Request`.

use std::collections::BTreeSet;

use coracle_api::Problem;
use schemars::generate::{Contract, SchemaSettings};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{events, extensible, for_each_object, portable, problems};

/// The prefix of a reference to a schema.
pub const SCHEMAS: &str = "#/components/schemas/";
/// Temporary prefix for the names of request types, until it is known whether they need a separate schema.
const REQUEST: &str = "request ";

/// Returns a reference to a named schema.
pub fn reference(name: &str) -> Value {
    json!({ "$ref": format!("{SCHEMAS}{name}") })
}

/// Collects schemas while the document is built.
pub struct Schemas {
    responses: SchemaGenerator,
    requests: SchemaGenerator,
}

impl Schemas {
    pub fn new() -> Self {
        let generator = |contract: Contract| {
            let mut settings = SchemaSettings::draft2020_12();
            settings.meta_schema = None;
            settings.definitions_path = "/components/schemas".into();
            settings.contract = contract;
            settings.into_generator()
        };
        let mut answers = generator(Contract::Serialize);
        answers.subschema_for::<Problem>();
        Self { responses: answers, requests: generator(Contract::Deserialize) }
    }

    pub fn response(&mut self, schema: impl FnOnce(&mut SchemaGenerator) -> Schema) -> Value {
        never_null(schema(&mut self.responses).to_value())
    }

    pub fn request(&mut self, schema: impl FnOnce(&mut SchemaGenerator) -> Schema) -> Value {
        renamed(schema(&mut self.requests).to_value(), &|name| format!("{REQUEST}{name}"))
    }

    /// Adds all referenced schemas to the document.
    pub fn put_into(mut self, mut document: Value) -> Value {
        let problem_fields = problems::additional_fields(&mut self);
        let mut answers = self.responses.take_definitions(true);
        let mut requests = self.requests.take_definitions(true);

        for (name, schema) in &mut requests {
            let is_in_responses = answers.contains_key(name);
            extensible::flatten_enum(schema, if is_in_responses { extensible::KNOWN_VALUES } else { "enum" });
            portable::describe_defaults(schema);
        }
        for schema in answers.values_mut() {
            *schema = never_null(schema.take());
            extensible::flatten_enum(schema, extensible::KNOWN_VALUES);
            if let Some(members) = schema.as_object_mut() {
                members.retain(|keyword, value| keyword != "additionalProperties" || *value != false);
            }
        }

        extensible::name_frames(&mut answers);
        events::document(&mut answers["Event"]);
        events::document_past(&mut answers["HistoryEvent"]);
        answers["Problem"]["additionalProperties"] = true.into();
        for (name, field) in problem_fields {
            answers["Problem"]["properties"][name] = field;
        }

        let own = differing_types(&answers, &requests);
        let in_request = |name: &str| request_name(name, &own);
        document = renamed(document, &|name| name.strip_prefix(REQUEST).map_or(name.to_owned(), in_request));

        let mut all = answers;
        for (plain, schema) in requests {
            all.insert(in_request(&plain), renamed(schema, &in_request));
        }
        document["components"]["schemas"] = json!(all);
        document
    }
}

/// Returns the types whose request and response schemas differ, directly or through a reference.
fn differing_types(answers: &Map<String, Value>, requests: &Map<String, Value>) -> BTreeSet<String> {
    let mut own: BTreeSet<String> = BTreeSet::new();
    loop {
        let before = own.len();
        for (name, schema) in requests {
            let Some(answer) = answers.get(name) else { continue };
            if *answer != renamed(schema.clone(), &|to| request_name(to, &own)) {
                own.insert(name.clone());
            }
        }
        if own.len() == before {
            return own;
        }
    }
}

fn request_name(name: &str, differing: &BTreeSet<String>) -> String {
    if differing.contains(name) { format!("{name}Request") } else { name.to_owned() }
}

/// Rewrites the target of every schema reference with `name`.
pub fn renamed(mut value: Value, name: &impl Fn(&str) -> String) -> Value {
    for_each_object(&mut value, &mut |members| {
        if let Some(Value::String(target)) = members.get_mut("$ref")
            && let Some(old) = target.strip_prefix(SCHEMAS)
        {
            *target = format!("{SCHEMAS}{}", name(old));
        }
    });
    value
}

/// Removes `null` from the optional fields of a response schema, because they are omitted instead. Fields marked
/// `x-null` keep it.
fn never_null(mut schema: Value) -> Value {
    for_each_object(&mut schema, &mut |members| {
        // A default applies only to parsing, and is never what the server writes.
        if members.contains_key("type") || members.contains_key("$ref") {
            members.remove("default");
        }
        let required = members.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
        if let Some(Value::Object(properties)) = members.get_mut("properties") {
            for (_, property) in properties.iter_mut().filter(|(name, _)| !required.contains(&json!(name))) {
                if property.as_object_mut().and_then(|members| members.remove("x-null")).is_none() {
                    without_null(property);
                }
            }
        }
    });
    schema
}

fn without_null(property: &mut Value) {
    if let Some(Value::Array(kinds)) = property.get_mut("type") {
        kinds.retain(|kind| kind != "null");
        if let [kind] = kinds.as_slice() {
            property["type"] = kind.clone();
        }
    }
    if let Some(Value::Array(choices)) = property.get_mut("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = choices.as_slice() {
            let only = only.clone();
            if let Some(members) = property.as_object_mut() {
                members.remove("anyOf");
                members.extend(only);
            }
        }
    }
}
