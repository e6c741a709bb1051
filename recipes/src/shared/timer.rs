//! Replicated timers, which call a recipe when log time reaches a deadline.
//!
//! A timer is a key under its own resource type: the deadline (8 bytes, big endian), the recipe's resource type byte,
//! and a payload that the recipe defines. The next timer to fire is therefore the first key, and timers are included in
//! checkpoints and snapshots like all other state. Timers fire in dedicated log entries, one batch per entry, and those of
//! one object always fire in key order. A recipe must check a fired timer against its own state, and must clear the
//! timers of anything that it removes.
//!
//! From feature level 11, the timers of deliveries are *derived*: the store computes their keys from the deliveries'
//! records, and nothing sets or clears them. They fire in the same order as stored ones
//! (`docs/internals/design/storage.md`).

mod turns;

use std::iter;
use std::ops::Range;

use coracle_store::{Cause, ContentType, Key, ResourceType, Timestamp, Txn, Value, View};

/// The first byte of every timer's key.
pub(crate) const RESOURCE_TYPE: ResourceType = ResourceType(b't');
/// Maximum number of timers that fire in one entry.
const MAX_FIRED_PER_ENTRY: usize = 256;
/// Once an entry's cost reaches this value (a few milliseconds), it leaves further work to the next entry.
pub(crate) const ENTRY_COST_BUDGET: usize = 2_000;

/// Returns the bytes of a recipe's timer payload that name its object. All timers whose payloads start with the bytes
/// up to the end of that range must have the same object.
pub(crate) type OwnerOf = fn(ResourceType, &[u8]) -> Range<usize>;

/// Returns whether this entry has used its cost budget, so that remaining work must go to the next entry.
pub(crate) fn is_over_budget(txn: &Txn<'_>) -> bool {
    txn.level().bounded_entries() && txn.cost() >= ENTRY_COST_BUDGET
}

/// Sets a timer that calls the recipe's `on_timer` with `what` once log time reaches `at`. Setting an identical timer
/// twice creates only one.
pub(crate) fn set(txn: &mut Txn<'_>, at: Timestamp, recipe: ResourceType, what: &[u8]) {
    txn.put(key(at, recipe, what), Value::from(&[][..]), ContentType::Binary, None);
}

/// Cancels a timer. Does nothing if it has already fired or was never set.
pub(crate) fn clear(txn: &mut Txn<'_>, at: Timestamp, recipe: ResourceType, what: &[u8]) {
    txn.delete(&key(at, recipe, what), Cause::Command);
}

/// Like [`set`], for the object with the key prefix `object`. The payload is the object's name, `kind` and `of`.
pub(crate) fn set_for_object(txn: &mut Txn<'_>, at: Timestamp, object: &Key, kind: u8, of: &[u8]) {
    txn.put(
        object_timer_key(at, object.as_bytes(), kind, of),
        Value::from(&[][..]),
        ContentType::Binary,
        None,
    );
}

/// Cancels a timer that [`set_for_object`] set. Does nothing if it has already fired or was never set.
pub(crate) fn clear_for_object(txn: &mut Txn<'_>, at: Timestamp, object: &Key, kind: u8, of: &[u8]) {
    txn.delete(&object_timer_key(at, object.as_bytes(), kind, of), Cause::Command);
}

/// Returns whether this timer is set and has not fired.
pub(crate) fn is_set(view: View<'_>, at: Timestamp, recipe: ResourceType, what: &[u8]) -> bool {
    let key = key(at, recipe, what);
    from(view, &key).next() == Some(&key)
}

/// Returns the deadline of the next timer.
pub(crate) fn next(view: View<'_>) -> Option<Timestamp> {
    from(view, &Key::new(RESOURCE_TYPE, &[])).next().map(deadline_of)
}

/// Fires one batch of the timers that are due. If more are due than one batch holds, their objects take turns.
pub(crate) fn fire_due(
    txn: &mut Txn<'_>,
    owner_of: OwnerOf,
    on_timer: fn(&mut Txn<'_>, ResourceType, &[u8]),
) {
    let has_backlog = txn.level().timers_take_turns() && due(txn.view()).nth(MAX_FIRED_PER_ENTRY).is_some();
    let mut in_turn = has_backlog.then(|| turns::next_batch(txn.view(), owner_of).into_iter());

    for _ in 0..MAX_FIRED_PER_ENTRY {
        let next = match &mut in_turn {
            _ if is_over_budget(txn) => None,
            Some(batch) => batch.next(),
            None => due(txn.view()).next().cloned(),
        };
        let Some(key) = next else { break };

        // An earlier timer of the batch may have cleared this one.
        if txn.delete(&key, Cause::Command) || source_of(txn.view(), &key).is_some() {
            let (recipe, what) = payload_of(&key);
            on_timer(txn, recipe, what);
        }

        // The recipe has ignored the timer, so its source is a leftover of a deleted object that awaits cleanup.
        if let Some(source) = source_of(txn.view(), &key).cloned() {
            txn.delete(&source, Cause::Command);
        }
    }
}

/// Like [`set`], for a timer that its record implies. Below feature level 11, that timer needs a key.
pub(crate) fn set_derived(txn: &mut Txn<'_>, timer: impl FnOnce() -> Key) {
    if !txn.level().derives_delivery_timers() {
        txn.put(timer(), Value::from(&[][..]), ContentType::Binary, None);
    }
}

/// Undoes [`set_derived`]. A key from before feature level 11 stays until it fires, and is then ignored as stale.
pub(crate) fn clear_derived(txn: &mut Txn<'_>, timer: impl FnOnce() -> Key) {
    if !txn.level().derives_delivery_timers() {
        txn.delete(&timer(), Cause::Command);
    }
}

/// Returns the key whose record implies this timer.
fn source_of<'a>(view: View<'a>, timer: &Key) -> Option<&'a Key> {
    derived(view, timer).next().filter(|(found, _)| *found == timer).map(|(_, source)| source)
}

fn derived<'a>(view: View<'a>, start: &Key) -> impl Iterator<Item = (&'a Key, &'a Key)> + use<'a> {
    view.level().derives_delivery_timers().then(|| view.derived_timers(start)).into_iter().flatten()
}

/// Returns the stored and the derived timers from `start` on, in order. One that is both appears once.
fn from<'a>(view: View<'a>, start: &Key) -> impl Iterator<Item = &'a Key> + use<'a> {
    let stored = view.seek(start).map(|(key, _)| key);
    let mut stored = stored.take_while(|key| key.resource_type() == RESOURCE_TYPE).peekable();
    let mut derived = derived(view, start).map(|(timer, _)| timer).peekable();

    iter::from_fn(move || {
        let next = stored.peek().into_iter().chain(derived.peek()).min().copied()?;
        stored.next_if_eq(&next);
        derived.next_if_eq(&next);
        Some(next)
    })
}

/// Returns the timers that are due, the oldest first.
fn due(view: View<'_>) -> impl Iterator<Item = &Key> {
    from(view, &Key::new(RESOURCE_TYPE, &[])).take_while(move |key| deadline_of(key) <= view.now())
}

fn payload_of(key: &Key) -> (ResourceType, &[u8]) {
    let (recipe, what) = key.name()[8..].split_first().expect("a timer key names its recipe");
    (ResourceType(*recipe), what)
}

fn deadline_of(key: &Key) -> Timestamp {
    Timestamp(u64::from_be_bytes(*key.name().first_chunk().expect("a timer key starts with its deadline")))
}

pub(crate) fn key(at: Timestamp, recipe: ResourceType, what: &[u8]) -> Key {
    Key::new(RESOURCE_TYPE, &[&at.0.to_be_bytes()[..], &[recipe.0], what].concat())
}

/// The object's prefix already starts with the recipe's resource type byte.
pub(crate) fn object_timer_key(at: Timestamp, object: &[u8], kind: u8, of: &[u8]) -> Key {
    Key::new(RESOURCE_TYPE, &at.0.to_be_bytes()).extended(&[object, &[kind], of])
}

/// Returns the prefix of the object in an [`object_timer_key`], if the timer is one of this recipe.
pub(crate) fn object_of(key: &Key, recipe: ResourceType) -> Option<&[u8]> {
    let (_, what) = Some(payload_of(key)).filter(|(of, _)| *of == recipe)?;
    Some(&key.name()[8..][..=super::names::encoded_length(what)?])
}
