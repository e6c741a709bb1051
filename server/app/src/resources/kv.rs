//! The key-value API: read, write, delete and list keys, and read their history.

mod cursor;
mod list;
mod page;

use std::sync::Arc;

use coracle_api::Code;
use coracle_store::command::reply::{DeleteOutcome, PutOutcome};
use coracle_store::command::{Append, Delete, DeleteRange, Put};
use coracle_store::{Key, Operation, Outcome, Record, Revision, Timestamp};

use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

pub use cursor::{cursor_name, resolve_cursor_name};
pub use list::{KeySelector, count, successor};
pub use page::{KeyListPage, KeyListQuery, KeyListRow, list};

/// Reads a key at a revision, or at the current one. Also returns the revision that was read.
///
/// # Errors
/// The revision is compacted or in the future.
pub fn read(app: &App, key: &Key, at: Option<Revision>) -> Result<(Option<Arc<Record>>, Revision), ApiError> {
    Ok(app.node.read(|store| match at {
        None => Ok((store.get(key).cloned(), store.revision())),
        Some(at) => store.get_at(key, at).map(|record| (record, at)),
    })?)
}

/// Writes a key.
///
/// # Errors
/// The precondition does not hold, or the write fails.
pub async fn put(app: &App, caller: Caller, put: Put) -> Result<AppReply<PutOutcome>, ApiError> {
    app.write(caller, Operation::Put(put)).await?.and_then(put_outcome)
}

/// Writes a value under a new key with a sequential name, which the state machine chooses.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn append(app: &App, caller: Caller, append: Append) -> Result<AppReply<PutOutcome>, ApiError> {
    app.write(caller, Operation::Append(append)).await?.and_then(put_outcome)
}

fn put_outcome(outcome: Outcome) -> Result<PutOutcome, ApiError> {
    match outcome {
        Outcome::Put(put) => Ok(put),
        other => Err(ApiError::unexpected_outcome(&other)),
    }
}

/// Deletes a key.
///
/// # Errors
/// The precondition does not hold, or the write fails.
pub async fn delete(app: &App, caller: Caller, delete: Delete) -> Result<AppReply<DeleteOutcome>, ApiError> {
    app.write(caller, Operation::Delete(delete)).await?.and_then(delete_outcome)
}

fn delete_outcome(outcome: Outcome) -> Result<DeleteOutcome, ApiError> {
    match outcome {
        Outcome::Deleted(deleted) => Ok(deleted),
        other => Err(ApiError::unexpected_outcome(&other)),
    }
}

/// Deletes all keys in a range, in as many log entries as needed. Returns their number.
///
/// # Errors
/// A write fails. Some keys may already be deleted.
pub async fn delete_range(app: &App, caller: Caller, keys: KeySelector) -> Result<AppReply<u64>, ApiError> {
    let (mut count, mut part, mut was_replayed) = (0, 0, false);
    let range = DeleteRange { start: keys.first(), end: keys.end() };
    loop {
        let caller = caller.part(part).with_deadline(app.deadline());
        let done =
            app.write(caller, Operation::DeleteRange(range.clone())).await?.and_then(delete_outcome)?;
        count += done.outcome.deleted;
        was_replayed |= done.replayed;
        part += 1;
        if !done.outcome.more {
            return Ok(AppReply { revision: done.revision, replayed: was_replayed, outcome: count });
        }
    }
}

/// A page of a key's versions.
pub struct KeyHistory {
    /// The newest first.
    pub versions: Vec<KeyVersion>,
    /// There are older versions.
    pub more: bool,
    /// Versions before this revision are compacted.
    pub compacted: Revision,
    pub revision: Revision,
}

/// One version of a key.
pub struct KeyVersion {
    pub revision: Revision,
    pub time: Timestamp,
    /// `None` if the key was deleted.
    pub record: Option<Arc<Record>>,
}

/// Returns up to `most` of a key's newest retained versions, optionally only those `before` a revision.
///
/// # Errors
/// The key neither exists nor appears in the history.
pub fn history(app: &App, key: &Key, before: Option<Revision>, most: usize) -> Result<KeyHistory, ApiError> {
    let (history, exists) = app.node.read(|store| {
        let (mut versions, mut more) = (Vec::<KeyVersion>::new(), false);
        let all = store.key_history(key).skip_while(|(at, ..)| before.is_some_and(|before| *at >= before));
        for (revision, time, event) in all {
            // A page ends between two revisions.
            more = versions.len() >= most && versions.last().is_some_and(|last| last.revision != revision);
            if more {
                break;
            }
            versions.push(KeyVersion { revision, time, record: event.record.clone() });
        }
        let (compacted, revision) = (store.compact_revision(), store.revision());
        (KeyHistory { versions, more, compacted, revision }, store.get(key).is_some())
    });
    if history.versions.is_empty() && !exists && before.is_none() {
        let detail = format!("no such key in history key={}", key.name().escape_ascii());
        return Err(ApiError::new(Code::KeyNotFound, detail).at_revision(history.revision));
    }
    Ok(history)
}
