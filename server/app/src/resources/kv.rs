//! The key-value API: read, write, delete and list keys, and read their history.

mod cursor;
mod list;
mod page;
mod versions;

use std::sync::Arc;

use coracle_store::command::reply::{DeleteOutcome, PutOutcome};
use coracle_store::command::{Append, Delete, DeleteRange, Put};
use coracle_store::{Key, Operation, Outcome, Record, Revision};

use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

pub(crate) use cursor::shortened_beginning;
pub use cursor::{cursor_name, resolve_cursor_name};
pub use list::{KeySelector, count, successor};
pub use page::{KeyListPage, KeyListQuery, KeyListRow, list};
pub use versions::{KeyHistory, KeyVersion, history};

/// Reads a key at a revision, or at the current one. Also returns the revision that was read.
///
/// # Errors
/// The revision cannot be read.
pub async fn read(
    app: &App,
    key: &Key,
    at: Option<Revision>,
) -> Result<(Option<Arc<Record>>, Revision), ApiError> {
    let Some(at) = at else { return Ok(read_current(app, key)) };
    Ok((app.node.read_at(at, |view| view.get(key).cloned()).await?, at))
}

/// Reads a key at the current revision, which it also returns.
#[must_use]
pub fn read_current(app: &App, key: &Key) -> (Option<Arc<Record>>, Revision) {
    app.node.read(|store| (store.get(key).cloned(), store.revision()))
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
    let mut count = 0;
    let mut part = 0;
    let mut was_replayed = false;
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
