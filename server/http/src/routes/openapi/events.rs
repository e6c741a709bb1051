//! Documents the operations of each resource type's events, and what an event's `value` is.
//!
//! The HTTP tests fail on an event whose operation is not listed here.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::{Map, Value, json};

/// Each resource type with its operations, and the meaning of `value` if its events have one.
const FAMILIES: &[(&str, &str, &str)] = &[
    ("kv", "put delete", "the key's new value"),
    ("sessions", "opened suspect active stalled resumed updated expired closed", ""),
    (
        "services",
        "registered updated draining ejected restored lost expired deregistered attached detached configured reset",
        "in a watch of a service, the instance's new state as an `Instance`. An instance's event without a value \
         means that it is gone or no longer matches the filter. `configured` has the new `ServiceConfig`, without `strategy`",
    ),
    (
        "locks",
        "waiting left acquired converted counted overdue released expired broken closed open configured",
        "",
    ),
    (
        "queues",
        "sent arrived delayed ready received taken removed entered waiting left consumer consumer_left configured \
         unconfigured filling released broken done",
        "in a watch of messages, the payload of a message that was `sent`",
    ),
    (
        "barriers",
        "created configured deleted waiting entered left expired broken opened closed tripped finished",
        "",
    ),
    ("topics", "published dropped configured reset subscribed unsubscribed delivered returned", ""),
    ("semaphores", "waiting left acquired released expired broken limited", ""),
    ("elections", "waiting left leading resigned expired elected proclaimed vacant", "the leader's value"),
    ("latches", "created counted_down opened deleted", ""),
    ("counters", "set deleted", "the counter's new value, as a number"),
    ("groups", "joined updated left expired", "the member's value"),
    ("fences", "raised deleted", ""),
    ("rates", "taken refilled", ""),
    (
        "schedules",
        "configured deleted paused resumed blocked fired succeeded failed cancelled skipped missed",
        "",
    ),
    ("v2", "set create update delete compareAndSwap compareAndDelete expire", ""),
];

/// Returns the operations of all resource types, in alphabetical order.
pub fn operations() -> Vec<&'static str> {
    let all: BTreeSet<_> = FAMILIES.iter().flat_map(|(_, ops, _)| ops.split(' ')).collect();
    all.into_iter().collect()
}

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
