//! Atomic integer counters, which can also allocate unique blocks of IDs.
//!
//! A counter is one key. A counter that was never written is 0, so it does not have to be created, and an addition is
//! one log entry regardless of contention. A client that adds 100 owns the hundred numbers after the previous value: no
//! other addition returns them. Values are limited to the range that all JSON parsers represent exactly ([`MIN`],
//! [`MAX`]).

use std::sync::Arc;

use coracle_store::command::{Comparison, Precondition};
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
    #[n(0)]
    Add(#[n(0)] Add),
    #[n(1)]
    Set(#[n(0)] Set),
    /// Deletes the counter, which resets it to 0 as if it had never been written. Does nothing if it does not exist.
    #[n(2)]
    Delete(#[n(0)] Box<str>, #[n(1)] Precondition),
    /// Deletes one batch of the counters whose names have a prefix.
    #[n(3)]
    DeleteByPrefix(#[n(0)] NamePrefix),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Add {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub counter: Box<str>,
    #[n(1)]
    pub delta: i64,
    /// The addition is rejected if the sum would be below this value or below [`MIN`].
    #[n(2)]
    pub min: Option<i64>,
    /// The addition is rejected if the sum would be above this value or above [`MAX`].
    #[n(3)]
    pub max: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Set {
    #[n(0)]
    pub counter: Box<str>,
    /// [`MIN`]..=[`MAX`].
    #[n(1)]
    pub value: i64,
    /// A precondition on the revision of the last change.
    #[n(2)]
    pub precondition: Precondition,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The new and the previous value. After an addition, the caller owns the numbers in `previous + 1 ..= value`.
    #[n(0)]
    Value {
        #[n(0)]
        value: i64,
        #[n(1)]
        previous: i64,
    },
    #[n(1)]
    DeletedByPrefix(#[n(0)] DeletedBatch),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The sum or the new value is out of bounds. `value` is the unchanged value.
    #[n(0)]
    OutOfRange {
        #[n(0)]
        value: i64,
        #[n(1)]
        min: i64,
        #[n(2)]
        max: i64,
    },
    /// The precondition failed. Contains the value and the revision of its last change (0 if it was never written).
    #[n(1)]
    Changed(#[n(0)] i64, #[n(1)] Revision),
}

/// The state of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counter {
    pub value: i64,
    /// The revision of the last change, or 0 if the counter was never written.
    pub revision: Revision,
}

#[derive(Encode, Decode)]
struct CounterRecord {
    #[n(0)]
    value: i64,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "counters";
/// The first byte of every counter key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'c');
/// The maximum value: the greatest integer that all JSON parsers represent exactly.
pub const MAX: i64 = (1 << 53) - 1;
/// The minimum value.
pub const MIN: i64 = -MAX;

/// Reads a counter. One that was never written is 0.
#[must_use]
pub fn read(view: View<'_>, name: &str) -> Counter {
    view.get(&key(name)).map_or(Counter { value: 0, revision: Revision(0) }, |record| Counter {
        value: value(record),
        revision: record.mod_revision,
    })
}

/// Lists up to `limit` names of counters that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Builds an addition for use in a transaction.
#[must_use]
pub fn add(counter: &str, delta: i64, min: Option<i64>, max: Option<i64>) -> crate::Operation {
    crate::Operation::Counter(Operation::Add(Add { counter: counter.into(), delta, min, max }))
}

/// Returns a counter's values after and before an event. A missing record counts as 0.
#[must_use]
pub fn values(event: &Event) -> (i64, i64) {
    let of = |record: &Option<Arc<Record>>| record.as_deref().map_or(0, value);
    (of(&event.record), of(&event.previous))
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Add(Add { counter, delta, min, max }) => {
            let previous = read(txn.view(), &counter).value;
            let min = min.unwrap_or(MIN).max(MIN);
            let max = max.unwrap_or(MAX).min(MAX);
            let sum = previous.checked_add(delta).filter(|sum| (min..=max).contains(sum));
            let sum = sum.ok_or(Rejection::OutOfRange { value: previous, min, max })?;

            if delta != 0 {
                write(txn, &counter, sum)?;
            }
            Ok(Outcome::Value { value: sum, previous })
        }
        Operation::Set(Set { counter, value, precondition }) => {
            let before = read(txn.view(), &counter);
            check_precondition(before, precondition)?;
            if !(MIN..=MAX).contains(&value) {
                return Err(Rejection::OutOfRange { value: before.value, min: MIN, max: MAX }.into());
            }

            write(txn, &counter, value)?;
            Ok(Outcome::Value { value, previous: before.value })
        }
        Operation::Delete(counter, precondition) => {
            let before = read(txn.view(), &counter);
            check_precondition(before, precondition)?;
            txn.delete(&key(&counter), Cause::Command);
            Ok(Outcome::Value { value: 0, previous: before.value })
        }
        Operation::DeleteByPrefix(named) => {
            let forget = |txn: &mut Txn<'_>, name: &str| txn.delete(&key(name), Cause::Command).then_some(1);
            incremental::delete_by_prefix(txn, RESOURCE_TYPE, &named, forget).map(Outcome::DeletedByPrefix)
        }
    }
}

/// Checks that the counter's value compares to `than` as `is` requires.
pub(crate) fn check(view: View<'_>, name: &str, is: Comparison, than: i64) -> Result<(), StoreRejection> {
    let Counter { value, revision } = read(view, name);
    let holds = match is {
        Comparison::Equal => value == than,
        Comparison::NotEqual => value != than,
        Comparison::Less => value < than,
        Comparison::Greater => value > than,
    };
    if holds { Ok(()) } else { Err(Rejection::Changed(value, revision).into()) }
}

/// Does nothing, because counters are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

/// Does nothing, because counters have no timers.
pub(crate) fn on_timer(_: &mut Txn<'_>, _: &[u8]) {}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Delete(..) | Operation::DeleteByPrefix(_))
}

/// Describes an event as `set` or `deleted`.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, _) = names::split(event.key.name())?;
    let op = if event.record.is_some() { "set" } else { "deleted" };
    Some(EventDescription { family: NAME, op, name, item: None, session: None, token: None })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Key(key(name))
}

fn key(name: &str) -> Key {
    Key::new(RESOURCE_TYPE, &names::encode(name))
}

fn value(record: &Record) -> i64 {
    minicbor::decode::<CounterRecord>(&record.value).expect("a stored counter must decode").value
}

fn check_precondition(counter: Counter, precondition: Precondition) -> Result<(), Rejection> {
    let written = counter.revision != Revision(0);
    let holds = match precondition {
        Precondition::None => true,
        Precondition::Matches(revision) => written && revision == counter.revision,
        Precondition::Absent => !written,
        Precondition::Present => written,
    };
    if holds { Ok(()) } else { Err(Rejection::Changed(counter.value, counter.revision)) }
}

fn write(txn: &mut Txn<'_>, name: &str, value: i64) -> Result<(), StoreRejection> {
    check_bounds("counter", name.len(), 1, NAME_BYTES)?;
    let key = key(name);
    if txn.get(&key).is_none() {
        txn.check_quota(Purpose::Coordination, KEY_OVERHEAD + name.len() + 16)?;
    }
    txn.put(key, crate::encode_value(&CounterRecord { value }), ContentType::Binary, None);
    Ok(())
}
