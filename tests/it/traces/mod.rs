//! Tests trace context in responses, log lines and events, and the spans that reach a collector.

pub mod collector;
mod export;
mod handlers;
mod propagation;
mod spans;

use coracle_tests::node::Node;
use serde_json::Value;

const PARENT: &str = "00f067aa0ba902b7";

fn trace_id(number: u32) -> String {
    format!("4bf92f3577b34da6a3ce929d{number:08x}")
}

/// Returns a sampled `traceparent` header for the trace with this number.
fn traceparent(number: u32) -> String {
    format!("00-{}-{PARENT}-01", trace_id(number))
}

/// Returns the fields of the JSON log lines in which `field` has `value`.
fn lines_with(node: &Node, field: &str, value: &str) -> Vec<Value> {
    let lines = node.log();
    let lines = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines
        .map(|line| line.get("fields").unwrap_or(&line).clone())
        .filter(|line| line[field] == value)
        .collect()
}
