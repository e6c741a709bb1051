//! Fences, which record the highest fencing token that an external resource has seen.
//!
//! A database or a printer cannot check whether a token is still current, but it can ask whether it has seen a newer
//! one. Each resource has one key, which holds the greatest token ever checked. The key exists until it is deleted,
//! because the resource outlives every holder.

use std::sync::Arc;

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, ContentType, Event, Key, Principal, Purpose, Record, Rejection as StoreRejection, ResourceType,
    Revision, Selection, Txn, View,
};
use minicbor::{Decode, Encode};

use crate::shared::{incremental, names};
use crate::{DeletedBatch, EventDescription, NamePrefix, check_bounds};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    /// Accepts this token (at least 1) unless a greater one was seen. Smaller tokens are rejected from then on.
    #[n(0)]
    Check(#[n(0)] Box<str>, #[n(1)] Revision),
    /// Deletes the fence and the token that it recorded. Intended for operators.
    #[n(1)]
    Delete(#[n(0)] Box<str>),
    /// Deletes one batch of the fences whose names have a prefix.
    #[n(2)]
    DeleteByPrefix(#[n(0)] NamePrefix),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The accepted token, and the previous greatest token if there was one.
    #[n(0)]
    Passed(#[n(0)] Revision, #[n(1)] Option<Revision>),
    /// The token that the deleted fence had recorded.
    #[n(1)]
    Deleted(#[n(0)] Option<Revision>),
    #[n(2)]
    DeletedByPrefix(#[n(0)] DeletedBatch),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// A greater token has been seen. Contains that token.
    #[n(0)]
    Stale(#[n(0)] Revision),
}

/// The state of a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    /// The greatest token seen.
    pub token: Revision,
    /// The revision at which the token was last raised.
    pub revision: Revision,
}

#[derive(Encode, Decode)]
struct FenceRecord {
    #[n(0)]
    token: Revision,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "fences";
/// The first byte of every fence key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'f');

/// Returns a resource's fence, or `None` if no token was ever checked against it.
#[must_use]
pub fn read(view: View<'_>, resource: &str) -> Option<Fence> {
    view.get(&key(resource)).map(|record| Fence { token: token(record), revision: record.mod_revision })
}

/// Lists up to `limit` names of fences that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Check(resource, token) => {
            check_bounds("resource", resource.len(), 1, NAME_BYTES)?;
            if token == Revision(0) {
                return Err(StoreRejection::OutOfBounds { what: "token".into(), limit: 1, actual: 0 });
            }

            let seen = read(txn.view(), &resource).map(|fence| fence.token);
            match seen {
                Some(seen) if seen > token => return Err(Rejection::Stale(seen).into()),
                Some(seen) if seen == token => {}
                _ => {
                    if seen.is_none() {
                        txn.check_quota(Purpose::Coordination, KEY_OVERHEAD + resource.len() + 16)?;
                    }
                    let stored = crate::encode_value(&FenceRecord { token });
                    txn.put(key(&resource), stored, ContentType::Binary, None);
                }
            }

            Ok(Outcome::Passed(token, seen))
        }
        Operation::Delete(resource) => {
            let seen = read(txn.view(), &resource).map(|fence| fence.token);
            txn.delete(&key(&resource), Cause::Command);
            Ok(Outcome::Deleted(seen))
        }
        Operation::DeleteByPrefix(named) => {
            let forget = |txn: &mut Txn<'_>, name: &str| txn.delete(&key(name), Cause::Command).then_some(1);
            incremental::delete_by_prefix(txn, RESOURCE_TYPE, &named, forget).map(Outcome::DeletedByPrefix)
        }
    }
}

/// Does nothing, because fences are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

/// Does nothing, because fences have no timers.
pub(crate) fn on_timer(_: &mut Txn<'_>, _: &[u8]) {}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Delete(_) | Operation::DeleteByPrefix(_))
}

/// Describes an event as `raised` or `deleted`.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, _) = names::split(event.key.name())?;
    let op = if event.record.is_some() { "raised" } else { "deleted" };
    let token = event.record.as_ref().or(event.previous.as_ref()).map(|record| token(record));
    Some(EventDescription { family: NAME, op, name, item: None, session: None, token })
}

pub(crate) fn selection(resource: &str) -> Selection {
    Selection::Key(key(resource))
}

fn key(resource: &str) -> Key {
    Key::new(RESOURCE_TYPE, &names::encode(resource))
}

fn token(record: &Record) -> Revision {
    minicbor::decode::<FenceRecord>(&record.value).expect("a stored fence must decode").token
}
