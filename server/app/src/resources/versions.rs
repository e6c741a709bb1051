//! The operations on key versions: policies, purge and rollback. [`list`] and [`diff`] read them.

mod read;

use coracle_store::auth::NameSet;
use coracle_store::versions::{RolledBack, Scope, VersionCommand, VersionOutcome, VersionPolicy};
use coracle_store::{Action, Key, Millis, Outcome, Rejection, Revision};

use crate::auth::ReadFilter;
use crate::error::rejection::{epoch_changed, rejection_to_error};
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

pub use read::{DiffPage, VersionPage, VersionPosition, diff, list, resolve_cursor_name};

/// Returns the policies of the prefixes that the caller may read, in order.
#[must_use]
pub fn policies(app: &App, filter: &ReadFilter) -> (Vec<(Key, VersionPolicy)>, Revision) {
    let (mut all, revision): (Vec<_>, _) = app.node.read(|store| {
        let all = store.versions().policies().map(|(prefix, policy)| (prefix.clone(), policy.clone()));
        (all.collect(), store.revision())
    });
    all.retain(|(prefix, _)| filter.allows_names(|| Some(NameSet::Prefix(prefix.clone()))));
    (all, revision)
}

/// Creates or replaces the policy of a prefix.
///
/// # Errors
/// The prefix overlaps another versioned prefix, or the write fails.
pub async fn set_policy(
    app: &App,
    caller: Caller,
    prefix: Key,
    keep: u64,
    keep_deleted: Millis,
) -> Result<AppReply<VersionPolicy>, ApiError> {
    run(app, caller, VersionCommand::SetPolicy { prefix, keep, keep_deleted }).await?.and_then(
        |it| match it {
            VersionOutcome::PolicySet(policy) => Ok(policy),
            other => Err(ApiError::unexpected_outcome(&other)),
        },
    )
}

/// Deletes the policy of a prefix with all its versions. Returns 1 if it existed, and 0 otherwise.
///
/// # Errors
/// The write fails.
pub async fn delete_policy(app: &App, caller: Caller, prefix: Key) -> Result<AppReply<u64>, ApiError> {
    run(app, caller, VersionCommand::DeletePolicy(prefix)).await?.and_then(|it| match it {
        VersionOutcome::PolicyDeleted { existed } => Ok(existed.into()),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Removes all versions but the newest of each key, in as many log entries as needed. Returns their number.
///
/// # Errors
/// The scope is not versioned, or a write fails. Some versions may already be removed.
pub async fn purge(app: &App, caller: Caller, scope: Scope) -> Result<AppReply<u64>, ApiError> {
    let mut count = 0;
    let mut part = 0;
    let mut replayed = false;
    let mut from = None;

    loop {
        let caller = caller.part(part).with_deadline(app.deadline());
        let done = run(app, caller, VersionCommand::Purge { scope: scope.clone(), from }).await;
        let done = done.map_err(|error| if count > 0 { error.with_unknown_effect() } else { error })?;
        let VersionOutcome::Purged(removed, next) = done.outcome else {
            return Err(ApiError::unexpected_outcome(&done.outcome));
        };

        count += removed;
        part += 1;
        replayed |= done.replayed;
        from = next;
        if from.is_none() {
            return Ok(AppReply { revision: done.revision, replayed, outcome: count });
        }
    }
}

/// Gives every key of the scope the value that it had at `revision`, in one log entry.
///
/// # Errors
/// A needed version is no longer kept, a key has changed after `if_unchanged_since`, or the write fails.
pub async fn rollback(
    app: &App,
    caller: Caller,
    scope: Scope,
    revision: Revision,
    if_unchanged_since: Option<Revision>,
) -> Result<AppReply<RolledBack>, ApiError> {
    let command = VersionCommand::Rollback { scope, revision, if_unchanged_since };
    run(app, caller, command).await?.and_then(|it| match it {
        VersionOutcome::RolledBack(done) => Ok(done),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

async fn run(
    app: &App,
    caller: Caller,
    command: VersionCommand,
) -> Result<AppReply<VersionOutcome>, ApiError> {
    let reply = app.propose(caller, Action::Versions(Box::new(command))).await?;
    match reply.result {
        Ok(Outcome::Versions(outcome)) => {
            Ok(AppReply { revision: reply.revision, replayed: reply.replayed, outcome: *outcome })
        }
        Ok(other) => Err(ApiError::unexpected_outcome(&other)),
        Err(rejection) => Err(to_error(&rejection, reply.revision)),
    }
}

fn to_error(rejection: &Rejection, revision: Revision) -> ApiError {
    match rejection {
        Rejection::EpochChanged(epoch) => {
            epoch_changed("revision, session or token", *epoch).at_revision(revision)
        }
        other => rejection_to_error(other, revision),
    }
}
