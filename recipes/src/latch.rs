//! Countdown latches. A latch opens permanently when its count reaches zero.
//!
//! Each count-down has an ID, and repeating an ID has no effect. After the latch's name, the keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `l` | the initial and remaining count | Exists until the latch is deleted |
//! | `o` | empty | Exists while the latch is closed. Waiters watch it, so a count-down does not wake them |
//! | `i` ID | empty | An ID that has counted down. One that is older than the latch awaits cleanup |
//! | `d` ID | empty | A declared member ([`crate::shared::declared_members`]) |
//! | `t` | the idle TTL | Only if one is set ([`crate::shared::idle_ttl`]) |

use std::sync::Arc;

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, ContentType, Event, Key, Millis, Principal, Purpose, Record, Rejection as StoreRejection,
    ResourceType, Revision, Selection, Txn, Value, View,
};
use minicbor::{Decode, Encode};

use crate::invariants::{Checked, Object};
use crate::shared::{declared_members, idle_ttl, incremental, names};
use crate::{DeletedBatch, EventDescription, NamePrefix, check_bounds};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Create(#[n(0)] Create),
    #[n(1)]
    CountDown(#[n(0)] CountDown),
    /// Deletes the latch and the IDs that counted down. Waiters learn that it was deleted.
    #[n(2)]
    Delete(#[n(0)] Box<str>),
    /// Deletes one batch of the latches whose names have a prefix.
    #[n(3)]
    DeleteByPrefix(#[n(0)] NamePrefix),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Create {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub latch: Box<str>,
    /// 1..=[`MAX_COUNT`]. If members are declared, their number is used instead.
    #[n(1)]
    pub count: u64,
    /// If not empty, only these IDs may count down. At most 1,000, sorted and without duplicates.
    #[n(2)]
    pub members: Vec<Box<str>>,
    /// The latch is deleted this long after it was created or last counted down. The TTL can be changed later.
    #[n(3)]
    pub ttl: Option<Millis>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CountDown {
    #[n(0)]
    pub latch: Box<str>,
    /// Identifies the caller, in 1..=512 bytes. Repeating an ID has no effect.
    #[n(1)]
    pub id: Box<str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The latch, and whether this operation created it.
    #[n(0)]
    Latch {
        #[n(0)]
        latch: Latch,
        #[n(1)]
        is_new: bool,
    },
    /// The latch, and whether the count changed. It does not if the ID had already counted or the latch was open.
    #[n(1)]
    Counted {
        #[n(0)]
        latch: Latch,
        #[n(1)]
        is_changed: bool,
    },
    /// The latch as it was before the deletion.
    #[n(2)]
    Deleted(#[n(0)] Latch),
    #[n(3)]
    DeletedByPrefix(#[n(0)] DeletedBatch),
}

/// The state of a latch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Latch {
    #[n(0)]
    pub count: u64,
    /// The number of count-downs still needed. At 0 the latch is open.
    #[n(1)]
    pub left: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    #[n(0)]
    NotFound,
    /// The latch exists with a different count or different members. Contains its current state.
    #[n(1)]
    Exists(#[n(0)] Latch),
    /// The latch declares members, and this ID is not one of them.
    #[n(2)]
    NotMember(#[n(0)] Box<str>),
}

/// The name of the resource type in API paths.
pub const NAME: &str = "latches";
/// The first byte of every latch key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'a');
/// The maximum count.
pub const MAX_COUNT: u64 = 10_000;

const LATCH: u8 = b'l';
const CLOSED: u8 = b'o';
const COUNTED: u8 = b'i';

/// Returns a latch and the revision of its last change.
#[must_use]
pub fn read(view: View<'_>, name: &str) -> Option<(Latch, Revision)> {
    let record = view.get(&key(name, LATCH))?;
    Some((decoded(record), record.mod_revision))
}

/// Returns the first `limit` declared members that have not counted down. Empty if no members are declared.
#[must_use]
pub fn missing(view: View<'_>, name: &str, limit: usize) -> Vec<String> {
    let counted = |id: &String| has_counted(view, name, id);
    declared_members::list(view, RESOURCE_TYPE, &names::encode(name))
        .filter(|id| !counted(id))
        .take(limit)
        .collect()
}

/// Returns how long the latch is kept after its last use, or `None` if it is kept until it is deleted.
#[must_use]
pub fn ttl(view: View<'_>, name: &str) -> Option<Millis> {
    idle_ttl::get(view, &names::object_prefix(RESOURCE_TYPE, name))
}

/// Lists up to `limit` names of latches that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Selects the key that changes when the latch is created, opens or is deleted, but not on other count-downs.
#[must_use]
pub fn open_selection(name: &str) -> Selection {
    Selection::Key(key(name, CLOSED))
}

/// Returns the latch's main key, whose history shows what happened to a deleted latch.
#[must_use]
pub fn latch_key(name: &str) -> Key {
    key(name, LATCH)
}

/// Returns the latch's state after an event on [`latch_key`], or its last state if the event deleted it.
#[must_use]
pub fn from_event(event: &Event) -> Option<Latch> {
    event.record.as_ref().or(event.previous.as_ref()).map(|record| decoded(record))
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Create(create) => create_latch(txn, create),
        Operation::CountDown(down) => count_down(txn, &down),
        Operation::Delete(name) => delete(txn, &name),
        Operation::DeleteByPrefix(named) => {
            let forget =
                |txn: &mut Txn<'_>, name: &str| read(txn.view(), name).map(|_| delete_keys(txn, name));
            incremental::delete_by_prefix(txn, RESOURCE_TYPE, &named, forget).map(Outcome::DeletedByPrefix)
        }
    }
}

/// Does nothing, because latches are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    if incremental::on_timer(txn, RESOURCE_TYPE, what) {
        return;
    }
    if let Some((name, [idle_ttl::IDLE_TTL_TAG])) = names::split(what)
        && idle_ttl::check_expired(txn, &names::object_prefix(RESOURCE_TYPE, &name), false)
    {
        delete_keys(txn, &name);
    }
}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Delete(_) | Operation::DeleteByPrefix(_))
}

/// Describes an event as `created`, `opened` or `deleted` for the latch, or `counted_down` for an ID.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, rest) = names::split(event.key.name())?;
    let (op, item) = match (rest.split_first()?, &event.record) {
        ((&LATCH, _), None) => ("deleted", None),
        ((&LATCH, _), Some(_)) if event.previous.is_none() => ("created", None),
        ((&LATCH, _), Some(record)) if decoded::<Latch>(record).left == 0 => ("opened", None),
        ((&COUNTED, id), Some(_)) => ("counted_down", Some(String::from_utf8_lossy(id).into_owned())),
        _ => return None,
    };
    Some(EventDescription { family: NAME, op, name, item, session: None, token: None })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix([&[RESOURCE_TYPE.0][..], &names::encode(name)].concat())
}

/// Recomputes the remaining count from the IDs that have counted down.
pub(crate) fn check_invariants(object: &Object<'_>) -> Checked {
    let Object { view, name, .. } = *object;
    let Some(record) = view.get(&key(name, LATCH)) else { return Ok(()) };
    let latch: Latch = decoded(record);
    let ids =
        view.with_prefix(key(name, COUNTED)).filter(|(_, id)| id.mod_revision >= record.create_revision);
    object.check_count("count - left", latch.count - latch.left, ids)?;
    object.check_equal("closed", &view.get(&key(name, CLOSED)).is_some(), &(latch.left > 0))
}

fn create_latch(txn: &mut Txn<'_>, create: Create) -> Result<Outcome, StoreRejection> {
    let Create { latch: name, count, members, ttl } = create;
    check_bounds("latch", name.len(), 1, NAME_BYTES)?;
    let count = if members.is_empty() { count } else { members.len() as u64 };
    if !(1..=MAX_COUNT).contains(&count) {
        return Err(StoreRejection::OutOfBounds { what: "count".into(), limit: MAX_COUNT, actual: count });
    }

    let object = names::encode(&name);
    if let Some((latch, _)) = read(txn.view(), &name) {
        let same =
            latch.count == count && declared_members::equals(txn.view(), RESOURCE_TYPE, &object, &members);
        if !same {
            return Err(Rejection::Exists(latch).into());
        }
        idle_ttl::set(txn, &names::object_prefix(RESOURCE_TYPE, &name), ttl)?;
        return Ok(Outcome::Latch { latch, is_new: false });
    }

    let keys = if ttl.is_some() { 4 } else { 2 };
    txn.check_quota(Purpose::Coordination, keys * (KEY_OVERHEAD + name.len()) + 16)?;
    declared_members::set(txn, RESOURCE_TYPE, &object, &members)?;

    let latch = Latch { count, left: count };
    write(txn, &name, latch);
    txn.put(key(&name, CLOSED), Value::from(&[][..]), ContentType::Binary, None);
    idle_ttl::set(txn, &names::object_prefix(RESOURCE_TYPE, &name), ttl)?;
    Ok(Outcome::Latch { latch, is_new: true })
}

fn count_down(txn: &mut Txn<'_>, down: &CountDown) -> Result<Outcome, StoreRejection> {
    let CountDown { latch: name, id } = down;
    check_bounds("id", id.len(), 1, NAME_BYTES)?;
    let (mut latch, _) = read(txn.view(), name).ok_or(Rejection::NotFound)?;
    if !declared_members::admits(txn.view(), RESOURCE_TYPE, &names::encode(name), id) {
        return Err(Rejection::NotMember(id.clone()).into());
    }

    let counted = counted_key(name, id);
    if latch.left == 0 || has_counted(txn.view(), name, id) {
        return Ok(Outcome::Counted { latch, is_changed: false });
    }

    txn.check_quota(Purpose::Coordination, KEY_OVERHEAD + name.len() + id.len())?;
    txn.put(counted, Value::from(&[][..]), ContentType::Binary, None);
    latch.left -= 1;
    write(txn, name, latch);
    if latch.left == 0 {
        txn.delete(&key(name, CLOSED), Cause::Command);
    }

    idle_ttl::touch(txn, &names::object_prefix(RESOURCE_TYPE, name));
    Ok(Outcome::Counted { latch, is_changed: true })
}

/// Returns whether an ID has counted down this latch, ignoring keys left by a deleted latch of the same name.
fn has_counted(view: View<'_>, name: &str, id: &str) -> bool {
    let made = |latch: &Arc<Record>| latch.create_revision;
    view.get(&counted_key(name, id)).is_some_and(|counted| {
        view.get(&key(name, LATCH)).map(made).is_some_and(|made| counted.mod_revision >= made)
    })
}

fn delete(txn: &mut Txn<'_>, name: &str) -> Result<Outcome, StoreRejection> {
    let (latch, _) = read(txn.view(), name).ok_or(Rejection::NotFound)?;
    delete_keys(txn, name);
    Ok(Outcome::Deleted(latch))
}

/// Deletes a latch, and returns how many keys this entry deleted. A large set of IDs is deleted by later entries.
fn delete_keys(txn: &mut Txn<'_>, name: &str) -> usize {
    let object = names::object_prefix(RESOURCE_TYPE, name);
    idle_ttl::clear(txn, &object);
    let most = incremental::batch_size(txn);
    let all = txn.view().with_prefix(object.clone()).map(|(key, _)| key.clone());
    let keys: Vec<Key> = all.take(most.saturating_add(1)).collect();
    if keys.len() <= most {
        for key in &keys {
            txn.delete(key, Cause::Command);
        }
        return keys.len();
    }
    declared_members::clear(txn, &object);
    incremental::delete_part(txn, &object, COUNTED, Cause::Command);
    txn.delete(&key(name, LATCH), Cause::Command);
    txn.delete(&key(name, CLOSED), Cause::Command);
    most
}

fn key(name: &str, part: u8) -> Key {
    Key::new(RESOURCE_TYPE, &[&names::encode(name)[..], &[part]].concat())
}

pub(crate) fn counted_key(name: &str, id: &str) -> Key {
    Key::new(RESOURCE_TYPE, &[&names::encode(name)[..], &[COUNTED], id.as_bytes()].concat())
}

fn write(txn: &mut Txn<'_>, name: &str, latch: Latch) {
    txn.put(key(name, LATCH), crate::encode_value(&latch), ContentType::Binary, None);
}

fn decoded<'b, T: Decode<'b, ()>>(record: &'b Record) -> T {
    minicbor::decode(&record.value).expect("a stored latch value must decode")
}
