//! Records which sessions wait for a claim of another session, because its caller holds their locks.
//!
//! A waiting claim lists these *enclosing* sessions. Deadlock detection also searches in the opposite direction, so
//! there is an index with one key for each: the session's ID, followed by the claim's key in its first wait queue.

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{
    Cause, ContentType, Key, Purpose, Record, Rejection as StoreRejection, ResourceType, SessionId, Txn,
    Value, View,
};

use super::{Lock, Mode};
use crate::check_bounds;
use crate::wait_queue::{WaitingClaim, decoded};

/// The first byte of the index keys.
pub(crate) const RESOURCE_TYPE: ResourceType = ResourceType(b'n');
/// Maximum number of enclosing sessions of one claim.
pub const MAX_ENCLOSING_SESSIONS: usize = 32;

/// Returns those of the requested sessions that count as enclosing a claim of `session`, which must exist.
///
/// A session that has ended waits for nothing. One with another owner is ignored too, or any client could make the
/// requests of others fail.
pub(super) fn enclosing_sessions(
    txn: &Txn<'_>,
    session: SessionId,
    requested: Option<Vec<SessionId>>,
) -> Result<Option<Vec<SessionId>>, StoreRejection> {
    let Some(mut sessions) = requested else { return Ok(None) };
    if !txn.level().nested_locks() {
        return Err(StoreRejection::Malformed);
    }
    check_bounds("within", sessions.len(), 1, MAX_ENCLOSING_SESSIONS)?;
    let owner = |id| txn.view().session(id).map(|session| session.owner.clone());
    sessions.sort_unstable();
    sessions.dedup();
    sessions.retain(|id| *id != session && owner(*id) == owner(session));
    Ok(Some(sessions).filter(|sessions| !sessions.is_empty()))
}

/// Indexes a claim that has just joined its wait queues, of which `first` is the first.
pub(super) fn index(
    txn: &mut Txn<'_>,
    first: &Lock,
    waiter: &WaitingClaim<Mode>,
) -> Result<(), StoreRejection> {
    let Some(sessions) = &waiter.within else { return Ok(()) };
    let (position, _) = first.waiter(txn.view(), waiter.session).expect("the claim has just been enqueued");
    txn.check_quota(Purpose::Claim, sessions.len() * (KEY_OVERHEAD + position.as_bytes().len() + 8))?;
    for session in sessions {
        txn.put(
            prefix(*session).extended(&[position.as_bytes()]),
            Value::from(&[][..]),
            ContentType::Binary,
            None,
        );
    }
    Ok(())
}

/// Deletes the index keys of a wait queue entry that has been deleted.
pub(super) fn unindex(txn: &mut Txn<'_>, position: &Key, record: &Record) {
    for session in decoded::<WaitingClaim<Mode>>(&record.value).within.unwrap_or_default() {
        txn.delete(&prefix(session).extended(&[position.as_bytes()]), Cause::Command);
    }
}

/// Returns the keys of the waiting claims that `session` encloses.
pub(crate) fn enclosed_claims(view: View<'_>, session: SessionId) -> impl Iterator<Item = Key> {
    let keys = view.forward_from_prefix(prefix(session));
    keys.filter_map(|(key, _)| Key::from_bytes(&key.name()[size_of::<u64>()..]))
}

fn prefix(session: SessionId) -> Key {
    Key::new(RESOURCE_TYPE, &session.0.to_be_bytes())
}
