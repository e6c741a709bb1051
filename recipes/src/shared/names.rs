//! Encodes object names inside keys so that keys sort by name and no encoded name is a prefix of another.
//!
//! A name is any UTF-8 string, and may contain NUL. NUL is encoded as `00 FF`, and the name is terminated by `00 01`.
//! This preserves the sort order, and a key of object `a` never has the prefix of object `ab`. Each recipe defines its
//! own subspaces after the name.

use coracle_store::{Key, ResourceType, View};

/// The bytes that terminate an encoded name.
pub(crate) const TERMINATOR: [u8; 2] = [0, 1];

/// Lists up to `limit` names of a resource type's objects that start with `prefix` and sort after `after`, in byte
/// order. Costs one lookup per name, regardless of how many keys the object has.
pub(crate) fn list(
    view: View<'_>,
    resource_type: ResourceType,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Vec<String> {
    let prefix = Key::new(resource_type, &encode_prefix(prefix));
    let past = |name: &str| Key::after_prefix(Key::new(resource_type, &encode(name)).as_bytes());
    let mut from = after.and_then(past).map_or(prefix.clone(), |after| after.max(prefix.clone()));

    let mut found = Vec::new();
    while found.len() < limit {
        let Some((key, _)) = view.seek(&from).next() else { break };
        let Some((name, _)) = split(key.name()) else { break };
        let Some(next) = past(&name).filter(|_| key.as_bytes().starts_with(prefix.as_bytes())) else { break };
        from = next;
        found.push(name);
    }

    found
}

/// Encodes a name without the terminator. The result is a prefix of all encoded names that start with `name`.
pub(crate) fn encode_prefix(name: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(name.len() + 24);
    for byte in name.bytes() {
        bytes.push(byte);
        if byte == 0 {
            bytes.push(0xFF);
        }
    }
    bytes
}

/// Returns the prefix shared by all keys of an object.
pub(crate) fn object_prefix(resource_type: ResourceType, name: &str) -> Key {
    if name.contains('\0') {
        return Key::new(resource_type, &encode(name));
    }
    Key::new(resource_type, &[]).extended(&[name.as_bytes(), &TERMINATOR])
}

/// Encodes a name with its terminator. The result is a prefix of only this object's keys.
pub(crate) fn encode(name: &str) -> Vec<u8> {
    let mut bytes = encode_prefix(name);
    bytes.extend(TERMINATOR);
    bytes
}

/// Returns the length of the encoded name at the start of `bytes`, with its terminator.
pub(crate) fn encoded_length(bytes: &[u8]) -> Option<usize> {
    bytes.windows(TERMINATOR.len()).position(|it| it == TERMINATOR).map(|at| at + TERMINATOR.len())
}

/// Decodes the name at the start of `bytes`, and returns it with the remaining bytes.
pub(crate) fn split(bytes: &[u8]) -> Option<(String, &[u8])> {
    let mut name = Vec::new();
    let mut rest = bytes;
    loop {
        match rest {
            [0, 0xFF, more @ ..] => {
                name.push(0);
                rest = more;
            }
            [0, 1, more @ ..] => return Some((String::from_utf8(name).ok()?, more)),
            [byte, more @ ..] if *byte != 0 => {
                name.push(*byte);
                rest = more;
            }
            _ => return None,
        }
    }
}
