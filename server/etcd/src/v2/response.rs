//! Serializes v2 events and nodes as etcd does, with the same fields in the same order and with empty fields omitted.

use std::borrow::Cow;

use coracle_api::Instant;
use coracle_app::App;
use coracle_app::calendar::instant;
use coracle_app::request::body_budget::{Packed, Packer};
use coracle_recipes::etcd_v2::{Event, Node, Path, Tree};
use coracle_store::Timestamp;
use http::{HeaderName, StatusCode};
use serde::Serialize;

use crate::http_message::{Response, full_response, packed_response};

pub const JSON: &str = "application/json";
pub const INDEX_HEADER: HeaderName = HeaderName::from_static("x-etcd-index");

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct V2Response<'a> {
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<V2NodeJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev_node: Option<V2NodeJson<'a>>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct V2NodeJson<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "is_default")]
    dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<Instant>,
    #[serde(skip_serializing_if = "is_default")]
    ttl: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<V2NodeJson<'a>>,
    #[serde(skip_serializing_if = "is_default")]
    modified_index: u64,
    #[serde(skip_serializing_if = "is_default")]
    created_index: u64,
}

impl<'a> V2Response<'a> {
    /// The response to a read. `now` is called only for nodes that expire.
    pub fn tree(tree: &'a Tree, now: &dyn Fn() -> Timestamp) -> Self {
        Self { action: "get", node: Some(V2NodeJson::tree(tree, now)), prev_node: None }
    }

    /// The response for an event, with TTLs as of the event's time. For a write that `is_terse`, only the action.
    pub fn event(event: &'a Event, is_terse: bool) -> Self {
        let action = event.action.as_str();
        if is_terse && event.node.is_some() {
            return Self { action, node: None, prev_node: None };
        }
        let to_json = |node: &'a Node| V2NodeJson::node(&event.path, node, &|| event.time);
        let gone = || V2NodeJson {
            key: event.path.as_str(),
            dir: event.ends_directory,
            created_index: event.previous.as_ref().map_or(0, |previous| previous.created),
            ..V2NodeJson::default()
        };
        let node =
            V2NodeJson { modified_index: event.index, ..event.node.as_ref().map_or_else(gone, to_json) };
        Self { action, node: Some(node), prev_node: event.previous.as_ref().map(to_json) }
    }
}

impl<'a> V2NodeJson<'a> {
    fn node(path: &'a Path, node: &'a Node, now: &dyn Fn() -> Timestamp) -> Self {
        Self {
            key: path.as_str(),
            value: node.value.as_deref().map(text),
            dir: node.value.is_none(),
            expiration: node.expires.map(instant),
            ttl: node.expires.map_or(0, |at| at.since(now()).0.div_ceil(1_000)),
            nodes: Vec::new(),
            modified_index: node.modified,
            created_index: node.created,
        }
    }

    fn tree(tree: &'a Tree, now: &dyn Fn() -> Timestamp) -> Self {
        let nodes = tree.children.iter().map(|child| Self::tree(child, now)).collect();
        Self { nodes, ..Self::node(&tree.path, &tree.node, now) }
    }
}

/// Converts a value to text. Invalid UTF-8 is replaced, because JSON cannot represent it.
pub fn text(value: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(value)
}

pub fn json_line(body: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(body).expect("strings and numbers always serialize");
    line.push(b'\n');
    line
}

pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    full_response(status, JSON, json_line(body))
}

/// Serializes a body that can be as large as the data.
pub fn packed_json(body: &impl Serialize) -> Packed {
    let mut out = Packer::with_capacity(256);
    serde_json::to_writer(&mut out, body).expect("strings and numbers always serialize");
    out.buffer().push(b'\n');
    out.finish()
}

pub fn large_json(app: &App, json: Packed) -> Response {
    if json.is_plain() {
        full_response(StatusCode::OK, JSON, json.bytes)
    } else {
        packed_response(app, JSON, json)
    }
}

fn is_default<T: Default + PartialEq>(it: &T) -> bool {
    *it == T::default()
}
