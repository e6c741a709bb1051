//! Counts and limits the items of a request, before the request is decoded.
//!
//! An empty list item takes two or three bytes on the wire and several hundred in memory.

use bytes::Bytes;
use coracle_store::etcd::EtcdOp;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::kv::{RequestOp, ResponseOp};

/// Items in all lists of a protobuf request. A transaction with two full levels of nesting has 12,416.
const LIST_ITEMS: usize = 16 * 1024;
/// List items and object fields in a JSON request.
const JSON_ITEMS: usize = 64 * 1024;
/// An operation of a transaction as a message, as a command and in the response.
const LIST_ITEM_BYTES: usize = size_of::<RequestOp>() + size_of::<EtcdOp>() + size_of::<ResponseOp>();
/// An operation has at least three items in JSON.
const JSON_ITEM_BYTES: usize = LIST_ITEM_BYTES / 3;
/// prost rejects messages that are nested more deeply.
const DEPTH: usize = 100;

/// Whether a JSON request is within [`JSON_ITEMS`], or could be a transaction with three lists of `operations`.
pub fn json_fits(json: &[u8], operations: usize) -> bool {
    json.len() <= JSON_ITEMS || json_items(json) <= JSON_ITEMS.max(3 * 16 * operations)
}

/// The memory of the structures that a JSON request is decoded into.
pub fn decoded_json_bytes(json: &[u8]) -> usize {
    json_items(json).min(JSON_ITEMS) * JSON_ITEM_BYTES
}

/// The memory of the structures that a protobuf request is decoded into.
pub fn decoded_protobuf_bytes<M: Counted>(bytes: &[u8]) -> usize {
    M::list_items(bytes, 0).unwrap_or(0).min(LIST_ITEMS) * LIST_ITEM_BYTES
}

fn json_items(json: &[u8]) -> usize {
    let mut items = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if in_string => is_escaped = true,
            b'"' => in_string = !in_string,
            b'[' | b'{' | b',' if !in_string => items += 1,
            _ => {}
        }
    }
    items
}

/// Whether a protobuf request is within [`LIST_ITEMS`] or three lists of `operations`. `None` if it is malformed, in
/// which case it must not be decoded: prost decodes a field that overruns its message before it reports
/// the error.
pub fn protobuf_fits<M: Counted>(bytes: &[u8], operations: usize) -> Option<bool> {
    Some(bytes.len() <= 2 * LIST_ITEMS || M::list_items(bytes, 0)? <= LIST_ITEMS.max(3 * operations))
}

/// The type of a protobuf field.
pub trait Counted {
    /// The list items in one length-delimited occurrence of the field. `None` if it is malformed.
    fn list_items(_payload: &[u8], _depth: usize) -> Option<usize> {
        Some(0)
    }
}

impl Counted for bool {}
impl Counted for f64 {}
impl Counted for i32 {}
impl Counted for i64 {}
impl Counted for u32 {}
impl Counted for u64 {}
impl Counted for String {}
impl Counted for Bytes {}

impl<T: Counted> Counted for Option<T> {
    fn list_items(payload: &[u8], depth: usize) -> Option<usize> {
        T::list_items(payload, depth)
    }
}

impl<T: Counted> Counted for Vec<T> {
    fn list_items(payload: &[u8], depth: usize) -> Option<usize> {
        Some(1 + T::list_items(payload, depth)?)
    }
}

/// Sums `count` over the length-delimited fields of a message.
pub fn sum_fields(
    mut message: &[u8],
    depth: usize,
    count: fn(u32, &[u8], usize) -> Option<usize>,
) -> Option<usize> {
    if depth > DEPTH {
        return None;
    }

    let mut items = 0;
    while !message.is_empty() {
        let (tag, wire_type) = decode_key(&mut message).ok()?;
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            items += count(tag, message.split_off(..length)?, depth + 1)?;
        } else {
            skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
        }
    }
    Some(items)
}
