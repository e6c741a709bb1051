//! Documents the operations and the values of events.

use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use crate::response::event_kinds::FAMILIES;

/// Adds the operations and values to the schema of `Event`. `x-ops` lists the operations by resource type.
pub fn document(event: &mut Value) {
    let mut op =
        "The operation, which depends on the resource type. Newer servers may add operations.".to_owned();
    let mut value = "The value: a string for text, or embedded JSON for a JSON content type.".to_owned();
    let mut by_family = Map::new();
    for (family, ops, meaning) in FAMILIES {
        let ops: Vec<_> = ops.split(' ').collect();
        let _ = write!(op, "\n\n`{family}`: `{}`.", ops.join("`, `"));
        if !meaning.is_empty() {
            let _ = write!(value, "\n\n`{family}`: {meaning}.");
        }
        by_family.insert((*family).to_owned(), json!(ops));
    }
    let fields = &mut event["properties"];
    fields["op"] = json!({ "description": op, "type": "string", "x-ops": by_family });
    fields["value"]["description"] = value.into();
    fields["priority"] =
        json!({ "description": "The leader's priority, in an election.", "type": "integer", "minimum": 0 });
}

/// Like [`document`], for the schema of `HistoryEvent`, which has no stored values.
pub fn document_past(event: &mut Value) {
    document(event);
    event["properties"]["value"]["description"] = "A counter's new value, as a number.".into();
    if let Some(fields) = event["properties"].as_object_mut() {
        fields.retain(|name, _| !matches!(&**name, "value_base64" | "exact_base64" | "content_type"));
    }
}
