//! Idle TTLs: deletes an object automatically some time after its last use.
//!
//! An object with a TTL has one key (its name followed by [`IDLE_TTL_TAG`]) and one timer. An object without a TTL has
//! neither, and exists until it is deleted.

use coracle_store::{Cause, ContentType, Key, Level, Millis, Refusal as StoreRefusal, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use crate::{row, timer};

/// The byte that follows the object's name in the key and in the timer's payload.
pub(crate) const PART: u8 = b't';
/// The allowed range of a TTL, in milliseconds.
pub const MS: std::ops::RangeInclusive<u64> = 1_000..=366 * 86_400_000;

#[derive(Clone, Copy, Encode, Decode)]
struct Lasting {
    #[n(0)]
    ttl: Millis,
    /// Log time of the last use.
    #[n(1)]
    used: Timestamp,
    /// When the timer fires. This is earlier than the end of the TTL if the object was used after the timer was set.
    #[n(2)]
    due: Timestamp,
}

/// Returns how long an object is kept after its last use, or `None` if it is kept until it is deleted.
pub(crate) fn of(view: View<'_>, object: &Key) -> Option<Millis> {
    find(view, object).map(|lasting| lasting.ttl)
}

/// Sets or removes an object's TTL.
///
/// # Errors
/// Returns [`StoreRefusal::OutOfBounds`] if the TTL is outside [`TTL_RANGE_MS`].
pub(crate) fn set(txn: &mut Txn<'_>, object: &Key, ttl: Option<Millis>) -> Result<(), StoreRefusal> {
    // Nodes that support only feature level 1 do not read the TTL.
    let ttl = ttl.filter(|_| txn.level() >= Level::TWO);
    if ttl == of(txn.view(), object) {
        return Ok(());
    }
    clear(txn, object);
    let Some(ttl) = ttl else { return Ok(()) };
    if !MS.contains(&ttl.0) {
        return Err(StoreRefusal::OutOfBounds("ttl".into(), ttl.0.clamp(*MS.start(), *MS.end()), ttl.0));
    }
    let used = txn.now();
    write(txn, object, Lasting { ttl, used, due: after(used, ttl) });
    Ok(())
}

/// Records that the object is used now.
pub(crate) fn touch(txn: &mut Txn<'_>, object: &Key) {
    let used = txn.now();
    if let Some(lasting) = find(txn.view(), object).filter(|lasting| lasting.used < used) {
        txn.put(key(object), row(&Lasting { used, ..lasting }), ContentType::Binary, None);
    }
}

/// Removes an object's TTL and timer, either because the TTL is unset or because the object is being deleted.
pub(crate) fn clear(txn: &mut Txn<'_>, object: &Key) {
    if let Some(lasting) = find(txn.view(), object) {
        timer::clear_of(txn, lasting.due, object, PART, &[]);
        txn.delete(&key(object), Cause::Command);
    }
}

/// Handles the TTL timer. Returns whether the object has been idle for its whole TTL. If not, sets the timer again.
pub(crate) fn is_over(txn: &mut Txn<'_>, object: &Key, is_used_now: bool) -> bool {
    let Some(mut lasting) = find(txn.view(), object) else { return false };
    if is_used_now {
        lasting.used = txn.now();
    }
    lasting.due = after(lasting.used, lasting.ttl);
    if lasting.due <= txn.now() {
        return true;
    }
    write(txn, object, lasting);
    false
}

fn find(view: View<'_>, object: &Key) -> Option<Lasting> {
    let record = view.get(&key(object))?;
    Some(minicbor::decode(&record.value).expect("a stored idle TTL must decode"))
}

fn write(txn: &mut Txn<'_>, object: &Key, lasting: Lasting) {
    timer::set_of(txn, lasting.due, object, PART, &[]);
    txn.put(key(object), row(&lasting), ContentType::Binary, None);
}

fn key(object: &Key) -> Key {
    object.within(&[&[PART]])
}

fn after(Timestamp(at): Timestamp, Millis(time): Millis) -> Timestamp {
    Timestamp(at.saturating_add(time))
}
