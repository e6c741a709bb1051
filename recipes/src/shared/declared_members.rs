//! Stores the members that a barrier or latch declares in advance, so that it can report who is missing.
//!
//! Each declared member is one key: the object's name, [`DECLARED_TAG`] and the member's name. An object that declares
//! no members has no such keys. The recipe itself tracks which members have arrived.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, ContentType, Key, Purpose, Rejection as StoreRejection, ResourceType, Txn, Value, View,
};

use crate::check_bounds;

/// The byte that follows the object's name in the key of a declared member.
pub(crate) const DECLARED_TAG: u8 = b'd';
/// Maximum number of declared members of one object.
pub const MAX_MEMBERS: usize = 1_000;

/// Declares the members of an object that has none yet. `object` is the object's key prefix without the resource type
/// byte.
pub(crate) fn set(
    txn: &mut Txn<'_>,
    resource_type: ResourceType,
    object: &[u8],
    members: &[Box<str>],
) -> Result<(), StoreRejection> {
    check_bounds("members", members.len(), 0, MAX_MEMBERS)?;
    let mut bytes = 0;
    for member in members {
        check_bounds("member", member.len(), 1, NAME_BYTES)?;
        bytes += KEY_OVERHEAD + object.len() + member.len();
    }
    txn.check_quota(Purpose::Coordination, bytes)?;
    for member in members {
        txn.put(key(resource_type, object, member), Value::from(&[][..]), ContentType::Binary, None);
    }
    Ok(())
}

/// Deletes all declared members of an object.
pub(crate) fn clear(txn: &mut Txn<'_>, object: &Key) {
    let all = txn.view().with_prefix(object.extended(&[&[DECLARED_TAG]]));
    let keys: Vec<Key> = all.map(|(key, _)| key.clone()).collect();
    for key in &keys {
        txn.delete(key, Cause::Command);
    }
}

/// Returns whether `member` is declared, or the object declares no members.
pub(crate) fn admits(view: View<'_>, resource_type: ResourceType, object: &[u8], member: &str) -> bool {
    view.get(&key(resource_type, object, member)).is_some()
        || list(view, resource_type, object).next().is_none()
}

/// Returns whether the declared members are exactly `members`, in the same order.
pub(crate) fn equals(
    view: View<'_>,
    resource_type: ResourceType,
    object: &[u8],
    members: &[Box<str>],
) -> bool {
    list(view, resource_type, object).eq(members.iter().map(|member| String::from(&**member)))
}

/// Returns the names of the declared members, in byte order.
pub(crate) fn list<'a>(
    view: View<'a>,
    resource_type: ResourceType,
    object: &[u8],
) -> impl Iterator<Item = String> + use<'a> {
    let prefix = [object, &[DECLARED_TAG]].concat();
    let skip = 1 + prefix.len();
    view.scan(resource_type, &prefix)
        .map(move |(key, _)| String::from_utf8_lossy(&key.as_bytes()[skip..]).into_owned())
}

pub(crate) fn key(resource_type: ResourceType, object: &[u8], member: &str) -> Key {
    Key::new(resource_type, &[object, &[DECLARED_TAG], member.as_bytes()].concat())
}
