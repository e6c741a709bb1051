//! Keeps the bounded record of losses, which outlasts their evidence (`docs/internals/design/message-retention.md`).
//! Requires feature level 11.
//!
//! It lists the queues and subscriptions that have lost messages, and the services whose last instance expired or failed. A
//! listed object exists even if nothing else would keep it. An entry stays until it is [dismissed](Dismiss), its object
//! is deleted, or its service has an instance again.
//!
//! When the entries outgrow their space, the oldest of the resource type that takes the most are merged into an
//! [`Overflow`], so a name can be forgotten but a loss cannot. The record never asks for space, so it also works at a full quota.
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `e` object | [`Loss`] | |
//! | `a` resource type, time, object | empty | The entries in the order of their first loss |
//! | `o` resource type | [`Overflow`] | Until it is dismissed |
//! | `h` | [`Totals`] | |

mod dismiss;
mod object;

use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{Cause, ContentType, Key, Millis, ResourceType, Timestamp, Txn, Value, View};
use minicbor::{Decode, Encode};

use crate::shared::timer;
use crate::{encode_value, queue, service, topic};
pub(crate) use dismiss::dismiss;
pub use dismiss::{Dismiss, Dismissed, Scope};
pub use object::{Family, Object};

pub(crate) const RESOURCE_TYPE: ResourceType = ResourceType(b'x');
const ENTRY: u8 = b'e';
const BY_AGE: u8 = b'a';
const OVERFLOW: u8 = b'o';
const TOTALS: u8 = b'h';

/// The entries take at most this fraction of the quota, within the following bounds.
const QUOTA_DIVISOR: u64 = 32;
const MIN_BYTES: u64 = 64 * 1024;
const MAX_BYTES: u64 = 8 * 1024 * 1024;

/// What an object has lost since its entry was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Loss {
    /// It is 0 for a service, and for messages that were lost before they could be counted.
    #[n(0)]
    pub messages: u64,
    #[n(1)]
    pub since: Timestamp,
}

/// The entries of one resource type for which the record had no space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Overflow {
    #[n(0)]
    pub entries: u64,
    #[n(1)]
    pub loss: Loss,
}

#[derive(Default, PartialEq, Eq, Encode, Decode)]
struct Totals {
    /// The sum of [`entry_bytes`] for each [`Family`].
    #[n(0)]
    bytes: [u64; Family::ALL.len()],
    /// See [`dropped_by_evicted_queues`].
    #[n(1)]
    dropped_by_evicted_queues: u64,
}

/// Returns `None` if the object is not listed.
#[must_use]
pub fn read(view: View<'_>, object: &Object) -> Option<Loss> {
    get(view, &entry_key(object))
}

/// Returns `None` if the record has had enough space since the overflow was last dismissed.
#[must_use]
pub fn overflow(view: View<'_>, family: Family) -> Option<Overflow> {
    get(view, &overflow_key(family))
}

/// Returns the dropped messages of the queues that ceased to exist because their entries overflowed. It never decreases.
#[must_use]
pub fn dropped_by_evicted_queues(view: View<'_>) -> u64 {
    totals(view).dropped_by_evicted_queues
}

/// Lists an object, or adds to the count of its entry.
pub(crate) fn add(txn: &mut Txn<'_>, object: &Object, messages: u64) {
    if !txn.level().lists_losses() {
        return;
    }
    if let Some(loss) = read(txn.view(), object) {
        return put(txn, entry_key(object), &Loss { messages: loss.messages + messages, ..loss });
    }

    let loss = Loss { messages, since: txn.now() };
    put(txn, entry_key(object), &loss);
    txn.put(age_key(object, loss), Value::from(&[][..]), ContentType::Binary, None);
    update_totals(txn, |totals| totals.bytes[object.family() as usize] += entry_bytes(object));

    if next_to_evict(txn.view()).is_some() {
        // A later entry evicts, because this one may be changing the oldest object.
        schedule_eviction(txn);
    }
}

/// Removes an entry. The caller deletes whatever only the entry has kept.
pub(crate) fn remove(txn: &mut Txn<'_>, object: &Object) -> Option<Loss> {
    let loss = read(txn.view(), object)?;

    txn.delete(&entry_key(object), Cause::Command);
    txn.delete(&age_key(object, loss), Cause::Command);
    update_totals(txn, |totals| totals.bytes[object.family() as usize] -= entry_bytes(object));
    Some(loss)
}

/// Merges the oldest entries into the overflow, until the rest fit.
pub(crate) fn on_timer(txn: &mut Txn<'_>) {
    while let Some(object) = next_to_evict(txn.view()) {
        if timer::is_over_budget(txn) {
            return schedule_eviction(txn);
        }
        evict(txn, &object);
    }
}

fn evict(txn: &mut Txn<'_>, object: &Object) {
    let dropped = |view: View<'_>| match object {
        Object::Queue(name) => queue::backlog(view, name).map_or(0, |backlog| backlog.dropped),
        Object::Subscription(_) | Object::Service(_) => 0,
    };

    let dropped_before = dropped(txn.view());
    let loss = close(txn, object).expect("the index by age matches the entries");
    let forgotten = dropped_before - dropped(txn.view());
    update_totals(txn, |totals| totals.dropped_by_evicted_queues += forgotten);

    let empty = Overflow { entries: 0, loss: Loss { messages: 0, ..loss } };
    let mut merged = overflow(txn.view(), object.family()).unwrap_or(empty);
    merged.entries += 1;
    merged.loss.messages += loss.messages;
    put(txn, overflow_key(object.family()), &merged);
}

/// Removes an object's entry with all losses so far, and the object too if nothing else keeps it.
fn close(txn: &mut Txn<'_>, object: &Object) -> Option<Loss> {
    if let Object::Subscription(name) = object {
        topic::unconsumed::record_all(txn, name);
    }

    let loss = remove(txn, object)?;
    match object {
        Object::Queue(name) => queue::delete_if_unused(txn, name),
        Object::Service(name) => service::delete_if_unused(txn, name),
        Object::Subscription(_) => {}
    }
    Some(loss)
}

/// Returns the object to evict, if the record exceeds its space. A flood of queues thus displaces no service.
fn next_to_evict(view: View<'_>) -> Option<Object> {
    let Totals { bytes, .. } = totals(view);
    if bytes.iter().sum::<u64>() <= (view.quota_bytes() / QUOTA_DIVISOR).clamp(MIN_BYTES, MAX_BYTES) {
        return None;
    }

    let largest = Family::ALL.into_iter().max_by_key(|family| bytes[*family as usize])?;
    let by_age = Key::new(RESOURCE_TYPE, &[BY_AGE, largest.resource_type().0]);
    let (key, _) = view.forward_from_prefix(by_age.clone()).next()?;
    Object::from_key(&key.as_bytes()[by_age.as_bytes().len() + size_of::<u64>()..])
}

fn schedule_eviction(txn: &mut Txn<'_>) {
    timer::set(txn, txn.now().after(Millis(1)), RESOURCE_TYPE, &[]);
}

/// Estimates the size of an entry's two keys, and of the key that keeps its object.
fn entry_bytes(object: &Object) -> u64 {
    3 * (KEY_OVERHEAD + object.to_key().len() + 32) as u64
}

fn entry_key(object: &Object) -> Key {
    Key::new(RESOURCE_TYPE, &[ENTRY]).extended(&[&object.to_key()])
}

fn age_key(object: &Object, loss: Loss) -> Key {
    Key::new(RESOURCE_TYPE, &[BY_AGE, object.family().resource_type().0])
        .extended(&[&loss.since.0.to_be_bytes(), &object.to_key()])
}

fn overflow_key(family: Family) -> Key {
    Key::new(RESOURCE_TYPE, &[OVERFLOW, family.resource_type().0])
}

fn totals(view: View<'_>) -> Totals {
    get(view, &Key::new(RESOURCE_TYPE, &[TOTALS])).unwrap_or_default()
}

fn update_totals(txn: &mut Txn<'_>, change: impl FnOnce(&mut Totals)) {
    let mut totals = totals(txn.view());
    change(&mut totals);

    let key = Key::new(RESOURCE_TYPE, &[TOTALS]);
    if totals == Totals::default() {
        txn.delete(&key, Cause::Command);
    } else {
        put(txn, key, &totals);
    }
}

fn get<T: for<'b> Decode<'b, ()>>(view: View<'_>, key: &Key) -> Option<T> {
    view.get(key).map(|record| minicbor::decode(&record.value).expect("the record of losses must decode"))
}

fn put(txn: &mut Txn<'_>, key: Key, value: &impl Encode<()>) {
    txn.put(key, encode_value(value), ContentType::Binary, None);
}
