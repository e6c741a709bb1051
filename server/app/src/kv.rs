//! ② Keys and their values: read, write, delete, list, and what they once were.

mod list;
mod mark;

use std::sync::Arc;

use coracle_api::Code;
use coracle_store::command::{Append, Delete, DeleteRange, Put};
use coracle_store::reply::{DeleteOutcome, PutOutcome};
use coracle_store::{Key, Operation, Outcome, Record, Revision, Timestamp};

use crate::refusal::key_text;
use crate::write::Done;
use crate::{App, Caller, Fault};

pub use list::{Keys, List, Listed, Row, count, list, successor};
pub use mark::{mark, marked};

/// Read a key, as it is or was. Answers the revision that this shows.
///
/// # Errors
/// That revision is compacted, or not there yet.
pub fn read(app: &App, key: &Key, at: Option<Revision>) -> Result<(Option<Arc<Record>>, Revision), Fault> {
    Ok(app.node.read(|store| match at {
        None => Ok((store.get(key).cloned(), store.revision())),
        Some(at) => store.get_at(key, at).map(|record| (record, at)),
    })?)
}

/// There is no such key.
#[must_use]
pub fn not_found(key: &Key, revision: Revision) -> Fault {
    Fault::new(Code::KeyNotFound, format!("no such key key={}", key.name().escape_ascii()))
        .with("key", key_text(key))
        .at_revision(revision)
}

/// Write a key.
///
/// # Errors
/// Its precondition does not hold, and what can go wrong with any change.
pub async fn put(app: &App, caller: Caller, put: Put) -> Result<Done<PutOutcome>, Fault> {
    app.write(caller, Operation::Put(put)).await?.and_then(written)
}

/// Write a value under a new key, whose name the log chooses in order.
///
/// # Errors
/// What can go wrong with any change.
pub async fn append(app: &App, caller: Caller, append: Append) -> Result<Done<PutOutcome>, Fault> {
    app.write(caller, Operation::Append(append)).await?.and_then(written)
}

fn written(outcome: Outcome) -> Result<PutOutcome, Fault> {
    match outcome {
        Outcome::Put(put) => Ok(put),
        other => Err(Fault::odd(&other)),
    }
}

/// Delete a key.
///
/// # Errors
/// Its precondition does not hold, and what can go wrong with any change.
pub async fn delete(app: &App, caller: Caller, delete: Delete) -> Result<Done<DeleteOutcome>, Fault> {
    app.write(caller, Operation::Delete(delete)).await?.and_then(deleted)
}

fn deleted(outcome: Outcome) -> Result<DeleteOutcome, Fault> {
    match outcome {
        Outcome::Deleted(deleted) => Ok(deleted),
        other => Err(Fault::odd(&other)),
    }
}

/// Delete all keys of a range, in as many entries as it takes. Answers how many there were.
///
/// # Errors
/// What can go wrong with any change; a part may be deleted by then.
pub async fn delete_range(app: &App, caller: Caller, keys: Keys) -> Result<Done<u64>, Fault> {
    let (mut count, mut part, mut was_replayed) = (0, 0, false);
    let range = DeleteRange { start: keys.first(), end: keys.end() };
    loop {
        let caller = caller.part(part).until(app.deadline());
        let done = app.write(caller, Operation::DeleteRange(range.clone())).await?.and_then(deleted)?;
        count += done.outcome.deleted;
        was_replayed |= done.replayed;
        part += 1;
        if !done.outcome.more {
            return Ok(Done { revision: done.revision, replayed: was_replayed, outcome: count });
        }
    }
}

/// What a key was.
pub struct History {
    /// The newest first.
    pub versions: Vec<Version>,
    /// There are older ones.
    pub more: bool,
    /// What was before this revision is forgotten.
    pub compacted: Revision,
    pub revision: Revision,
}

/// What a key became at a revision.
pub struct Version {
    pub revision: Revision,
    pub time: Timestamp,
    /// `None`: it was deleted.
    pub record: Option<Arc<Record>>,
}

/// The last versions of a key that history still has, at most so many, and only those `before` a revision.
///
/// # Errors
/// There is nothing left of the key.
pub fn history(app: &App, key: &Key, before: Option<Revision>, most: usize) -> Result<History, Fault> {
    let (history, is_there) = app.node.read(|store| {
        let (mut versions, mut more) = (Vec::<Version>::new(), false);
        let all = store.key_history(key).skip_while(|(at, ..)| before.is_some_and(|before| *at >= before));
        for (revision, time, event) in all {
            // A page ends between two revisions.
            more = versions.len() >= most && versions.last().is_some_and(|last| last.revision != revision);
            if more {
                break;
            }
            versions.push(Version { revision, time, record: event.record.clone() });
        }
        let (compacted, revision) = (store.compact_revision(), store.revision());
        (History { versions, more, compacted, revision }, store.get(key).is_some())
    });
    if history.versions.is_empty() && !is_there && before.is_none() {
        let detail = format!("no such key in history key={}", key.name().escape_ascii());
        return Err(Fault::new(Code::KeyNotFound, detail).at_revision(history.revision));
    }
    Ok(history)
}
