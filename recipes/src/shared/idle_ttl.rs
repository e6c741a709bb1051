//! Idle TTLs: deletes an object automatically some time after its last use.
//!
//! An object with a TTL has one key (its name followed by [`IDLE_TTL_TAG`]) and one timer. An object without a TTL has
//! neither, and exists until it is deleted.

use coracle_store::{Cause, ContentType, Key, Millis, Rejection as StoreRejection, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use crate::encode_value;
use crate::shared::timer;

/// The byte that follows the object's name in the key and in the timer's payload.
pub(crate) const IDLE_TTL_TAG: u8 = b't';
/// The allowed range of a TTL, in milliseconds.
pub const TTL_RANGE_MS: std::ops::RangeInclusive<u64> = 1_000..=366 * 86_400_000;

#[derive(Clone, Copy, Encode, Decode)]
struct IdleTtl {
    #[n(0)]
    ttl: Millis,
    /// Log time of the last use.
    #[n(1)]
    last_used: Timestamp,
    /// When the timer fires. This is earlier than the end of the TTL if the object was used after the timer was set.
    #[n(2)]
    due: Timestamp,
}

/// Returns how long an object is kept after its last use, or `None` if it is kept until it is deleted.
pub(crate) fn get(view: View<'_>, object: &Key) -> Option<Millis> {
    find(view, object).map(|idle_ttl| idle_ttl.ttl)
}

/// Sets or removes an object's TTL.
///
/// # Errors
/// Returns [`StoreRejection::OutOfBounds`] if the TTL is outside [`TTL_RANGE_MS`].
pub(crate) fn set(txn: &mut Txn<'_>, object: &Key, ttl: Option<Millis>) -> Result<(), StoreRejection> {
    // Nodes that support only feature level 1 do not read the TTL.
    let ttl = ttl.filter(|_| txn.level().idle_ttl());
    if ttl == get(txn.view(), object) {
        return Ok(());
    }
    clear(txn, object);
    let Some(ttl) = ttl else { return Ok(()) };
    if !TTL_RANGE_MS.contains(&ttl.0) {
        return Err(StoreRejection::OutOfBounds {
            what: "ttl".into(),
            limit: ttl.0.clamp(*TTL_RANGE_MS.start(), *TTL_RANGE_MS.end()),
            actual: ttl.0,
        });
    }
    let used = txn.now();
    write(txn, object, IdleTtl { ttl, last_used: used, due: after(used, ttl) });
    Ok(())
}

/// Records that the object is used now.
pub(crate) fn touch(txn: &mut Txn<'_>, object: &Key) {
    let used = txn.now();
    if let Some(idle_ttl) = find(txn.view(), object).filter(|idle_ttl| idle_ttl.last_used < used) {
        txn.put(
            key(object),
            encode_value(&IdleTtl { last_used: used, ..idle_ttl }),
            ContentType::Binary,
            None,
        );
    }
}

/// Removes an object's TTL and timer, either because the TTL is unset or because the object is being deleted.
pub(crate) fn clear(txn: &mut Txn<'_>, object: &Key) {
    if let Some(idle_ttl) = find(txn.view(), object) {
        timer::clear_for_object(txn, idle_ttl.due, object, IDLE_TTL_TAG, &[]);
        txn.delete(&key(object), Cause::Command);
    }
}

/// Handles the TTL timer. Returns whether the object has been idle for its whole TTL. If not, sets the timer again.
pub(crate) fn check_expired(txn: &mut Txn<'_>, object: &Key, is_used_now: bool) -> bool {
    let Some(mut idle_ttl) = find(txn.view(), object) else { return false };
    if is_used_now {
        idle_ttl.last_used = txn.now();
    }
    idle_ttl.due = after(idle_ttl.last_used, idle_ttl.ttl);
    if idle_ttl.due <= txn.now() {
        return true;
    }
    write(txn, object, idle_ttl);
    false
}

fn find(view: View<'_>, object: &Key) -> Option<IdleTtl> {
    let record = view.get(&key(object))?;
    Some(minicbor::decode(&record.value).expect("a stored idle TTL must decode"))
}

fn write(txn: &mut Txn<'_>, object: &Key, idle_ttl: IdleTtl) {
    timer::set_for_object(txn, idle_ttl.due, object, IDLE_TTL_TAG, &[]);
    txn.put(key(object), encode_value(&idle_ttl), ContentType::Binary, None);
}

fn key(object: &Key) -> Key {
    object.extended(&[&[IDLE_TTL_TAG]])
}

fn after(Timestamp(at): Timestamp, Millis(time): Millis) -> Timestamp {
    Timestamp(at.saturating_add(time))
}
