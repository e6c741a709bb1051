//! Spreads work that is too large for one log entry over several entries.
//!
//! The first entry does one batch of the work, or only marks keys as deleted. Readers see the effect of such a marker
//! immediately. The remaining work is scheduled as a [`timer`] that is already due, so the next batch follows as soon
//! as this entry is applied, and other requests can run in between.

use coracle_store::{Cause, Key, Rejection as StoreRejection, ResourceType, Revision, Txn};
use minicbor::{Decode, Encode};

use crate::shared::{names, timer};

/// The number of grants or key deletions in one entry. A batch takes a few milliseconds.
const BATCH_SIZE: usize = 500;
/// The tag of a cleanup timer. No object uses this byte as a key tag.
const SWEEP: u8 = b'~';

/// Returns the maximum number of items that one entry processes. At feature level 1 there is no limit.
pub(crate) fn batch_size(txn: &Txn<'_>) -> usize {
    if txn.level().bounded_entries() { BATCH_SIZE } else { usize::MAX }
}

/// Schedules a call of the recipe's `on_timer` with the payload `what` in the next entry.
pub(crate) fn schedule_continuation(txn: &mut Txn<'_>, recipe: ResourceType, what: &[u8]) {
    timer::set(txn, txn.now(), recipe, what);
}

/// Deletes all keys of an object that have the tag `part`. Returns false if there are too many, in which case later
/// entries delete them. Until then, readers must skip those keys that were not written after this entry.
pub(crate) fn delete_part(txn: &mut Txn<'_>, object: &Key, part: u8, cause: Cause) -> bool {
    let most = batch_size(txn);
    let all = txn.view().with_prefix(object.extended(&[&[part]]));
    let keys: Vec<Key> = all.map(|(key, _)| key.clone()).take(most.saturating_add(1)).collect();
    if keys.len() > most {
        let upto = txn.revision().0.to_be_bytes();
        let what = [object.name(), &[SWEEP, u8::from(cause == Cause::Broken), part], &upto].concat();
        schedule_continuation(txn, object.resource_type(), &what);
        return false;
    }
    for key in &keys {
        txn.delete(key, cause);
    }
    true
}

/// Deletes the next batch of keys if `what` is the payload of a cleanup timer. Returns whether it was.
pub(crate) fn on_timer(txn: &mut Txn<'_>, recipe: ResourceType, what: &[u8]) -> bool {
    let Some((_, [SWEEP, broken, part, rest @ ..])) = names::split(what) else { return false };
    let Some((upto, from)) = rest.split_first_chunk() else { return false };
    let upto = Revision(u64::from_be_bytes(*upto));
    let cause = if *broken == 0 { Cause::Command } else { Cause::Broken };
    let task = &what[..what.len() - from.len()];
    let prefix = Key::new(recipe, &[&task[..task.len() - 11], &[*part]].concat());

    let first = prefix.extended(&[from]);
    let end = Key::after_prefix(prefix.as_bytes());
    let some = txn.view().span(&first, end.as_ref()).take(batch_size(txn));
    let some: Vec<(Key, bool)> =
        some.map(|(key, record)| (key.clone(), record.mod_revision <= upto)).collect();

    if some.len() == batch_size(txn)
        && let Some((last, _)) = some.last()
    {
        let next = [task, &last.as_bytes()[prefix.as_bytes().len()..], &[0]].concat();
        schedule_continuation(txn, recipe, &next);
    }

    for (key, _) in some.iter().filter(|(_, is_over)| *is_over) {
        txn.delete(key, cause);
    }
    true
}

/// Selects the objects whose names start with `prefix` and sort after `after`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NamePrefix {
    #[n(0)]
    pub prefix: Box<str>,
    #[n(1)]
    pub after: Option<Box<str>>,
}

/// The result of deleting one batch of objects by prefix.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeletedBatch {
    #[n(0)]
    pub count: u64,
    /// If set, more objects may follow this name.
    #[n(1)]
    pub last: Option<Box<str>>,
}

/// Deletes one batch of the selected objects. `forget` deletes one object and returns how many keys it had, or `None`
/// if no object has that name.
pub(crate) fn delete_by_prefix(
    txn: &mut Txn<'_>,
    resource_type: ResourceType,
    named: &NamePrefix,
    mut forget: impl FnMut(&mut Txn<'_>, &str) -> Option<usize>,
) -> Result<DeletedBatch, StoreRejection> {
    if !txn.level().delete_by_prefix() {
        // Nodes that support only feature level 1 cannot decode this operation.
        return Err(StoreRejection::Malformed);
    }

    let next = names::list(txn.view(), resource_type, &named.prefix, named.after.as_deref(), BATCH_SIZE);
    let mut count = 0;
    let mut keys = 0;
    let mut last = None;
    let are_all = next.len() < BATCH_SIZE;

    for name in next {
        if keys >= BATCH_SIZE {
            return Ok(DeletedBatch { count, last });
        }
        if let Some(had) = forget(txn, &name) {
            count += 1;
            keys += had;
        }
        last = Some(name.into());
    }

    Ok(DeletedBatch { count, last: last.filter(|_| !are_all) })
}
