//! Cluster-wide operations: status, settings and history compaction. Submodules cover membership, backups, health
//! and the summary.

pub mod backup;
pub mod health;
pub mod member;
pub mod summary;

use coracle_api::{ByteSize, ErrorCode, HistoryStatus, Limit, Span};
use coracle_raft::node::{NodeStatus, PartialSettings, SettingsChange, SettingsError};
use coracle_store::{Action, FeatureLevel, HistoryError, Outcome, Revision, Settings, Store};

use crate::calendar::instant;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// This node's status and its view of the other members. It works without a leader, which is when operators need it
/// most.
#[must_use]
pub fn status(app: &App) -> NodeStatus {
    app.node.status()
}

/// The retained history on this node.
#[must_use]
pub fn history(app: &App) -> HistoryStatus {
    let status = app.node.history_status();
    let mut history = HistoryStatus::default();
    history.oldest_at = status.oldest.map(instant);
    history.changes = status.changes;
    history.bytes = status.bytes;
    history.memory_bytes = status.memory_bytes;
    history.disk_bytes = status.disk_bytes;
    history.missing_changes = status.missing_changes;
    history
}

/// Formats a cluster ID as 32 hex digits.
#[must_use]
pub fn format_id(id: u128) -> String {
    format!("{id:032x}")
}

/// The epoch and the incarnation, as far as this node knows them. Cheap enough for every response.
#[must_use]
pub fn epoch_and_incarnation(app: &App) -> (u64, Option<u64>) {
    app.node.read(|store| (store.epoch().0, store.incarnation().map(|id| id.0)))
}

/// The cluster's feature level, which all members support.
#[must_use]
pub fn level(app: &App) -> FeatureLevel {
    app.node.read(Store::level)
}

/// Changes cluster settings, and returns all settings.
///
/// # Errors
/// The settings are fixed by the voters' flags.
pub async fn configure(
    app: &App,
    caller: Caller,
    requested: PartialSettings,
) -> Result<AppReply<Settings>, ApiError> {
    if caller.basis.is_some() {
        // The leader builds the entry and gets only the principal, so a no-op entry verifies the credentials first.
        AppReply::of(app.propose(caller.unconditional(), Action::Noop).await?)?;
    }

    let Caller { principal, guards, idempotency, deadline, .. } = caller;
    let change = SettingsChange { principal, idempotency, guards, values: requested };
    let replayed = AppReply::of(app.node.configure(change, deadline).await?)?.replayed;

    // Settings have no revision to wait for.
    app.read_barrier(deadline).await.map_err(ApiError::with_unknown_effect)?;
    let (revision, outcome) = app.node.read(|store| (store.revision(), store.settings().clone()));
    Ok(AppReply { revision, replayed, outcome })
}

/// How much history to compact.
#[derive(Debug, Clone, Copy)]
pub enum CompactionTarget {
    /// Everything up to this revision.
    UpTo(Revision),
    /// Everything except this number of the newest revisions.
    AllBut(u64),
}

/// Compacts the history. Returns the oldest revision that can still be read.
///
/// # Errors
/// The revision is in the future, or the write fails.
pub async fn compact(
    app: &App,
    caller: Caller,
    forget: CompactionTarget,
) -> Result<AppReply<Revision>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let newest = app.revision();
    let target = match forget {
        CompactionTarget::UpTo(revision) => revision,
        CompactionTarget::AllBut(last) => Revision(newest.0.saturating_sub(last)),
    };
    if target > newest {
        return Err(HistoryError::Future(newest).into());
    }

    let mut part = 0;
    let mut reached = Revision(0);
    loop {
        let caller = caller.part(part).with_deadline(app.deadline());
        let reply = app.propose(caller, Action::Compact(target)).await.map_err(ApiError::from);
        let done =
            AppReply::of(reply.map_err(|error| if part > 0 { error.with_unknown_effect() } else { error })?)?;
        let done = done.and_then(|outcome| match outcome {
            Outcome::Compacted(compacted) => Ok(compacted),
            other => Err(ApiError::unexpected_outcome(&other)),
        })?;

        // One entry compacts a bounded amount. Stop when an entry makes no more progress.
        if done.outcome >= target || (part > 0 && done.outcome <= reached) {
            return Ok(done);
        }
        reached = done.outcome;
        part += 1;
    }
}

impl From<SettingsError> for ApiError {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Flags(requested) => {
                let flags = flags(&requested);
                let detail = format!(
                    "all voters run with {flags}, which would override this change; change or remove the flag on every voter, and restart them one at a time"
                );
                Self::new(ErrorCode::SetByFlags, detail).with("flags", flags)
            }
            SettingsError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}

/// Formats settings as flags of `coracle serve`.
fn flags(requested: &PartialSettings) -> String {
    let size =
        |flag: &str, size: Option<u64>| size.map(|size| format!("--{flag} {}", Limit::from(ByteSize(size))));
    let age = requested.history_age.map(|age| Limit::from(Span::from_millis_saturating(age.0)));
    let flags = [
        size("quota", requested.quota_bytes),
        age.map(|age| format!("--history-age {age}")),
        requested.history_count.map(|count| format!("--history-count {}", Limit::from(count))),
        size("history-bytes", requested.history_bytes),
        size("history-memory", requested.history_memory),
    ];
    flags.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
