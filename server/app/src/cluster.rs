//! ② The cluster as one: its settings, and how much of its history is kept.

use coracle_api::{ByteSize, Code, Span};
use coracle_raft::node::{SettingsChange, SettingsError, Status, Wishes};
use coracle_store::{Action, HistoryError, Level, Outcome, Revision, Settings, Store};

use crate::write::Done;
use crate::{App, Caller, Fault};

/// How this node is, and what it sees of the others; also without a leader, which is when people ask.
#[must_use]
pub fn status(app: &App) -> Status {
    app.node.status()
}

/// The epoch and the incarnation, as far as this node knows them. Cheap enough for every response.
#[must_use]
pub fn epoch_and_incarnation(app: &App) -> (u64, Option<u64>) {
    app.node.read(|store| (store.epoch().0, store.incarnation().map(|id| id.0)))
}

/// What all members can do.
#[must_use]
pub fn level(app: &App) -> Level {
    app.node.read(Store::level)
}

/// Change settings. Answers all of them.
///
/// # Errors
/// They are given by the flags of the nodes, or the leader is too old to change them.
pub async fn configure(app: &App, caller: Caller, wishes: Wishes) -> Result<Done<Settings>, Fault> {
    if caller.basis.is_some() {
        // The leader makes the entry, and is told only the principal.
        Done::of(app.propose(caller.unconditional(), Action::Noop).await?)?;
    }
    let Caller { principal, guards, idempotency, deadline, .. } = caller;
    let change = SettingsChange { principal, idempotency, guards, wishes };
    let replayed = Done::of(app.node.configure(change, deadline).await?)?.replayed;
    // Settings have no revision to wait for.
    app.barrier(deadline).await.map_err(Fault::after_entry)?;
    let (revision, outcome) = app.node.read(|store| (store.revision(), store.settings().clone()));
    Ok(Done { revision, replayed, outcome })
}

/// How much of the history is forgotten.
#[derive(Debug, Clone, Copy)]
pub enum Forget {
    /// All up to this revision.
    UpTo(Revision),
    /// All but the last so many revisions.
    AllBut(u64),
}

/// Forget history. Answers the oldest revision that can still be read.
///
/// # Errors
/// The revision is not there yet, and what can go wrong with any change.
pub async fn compact(app: &App, caller: Caller, forget: Forget) -> Result<Done<Revision>, Fault> {
    app.barrier(caller.deadline).await?;
    let newest = app.revision();
    let target = match forget {
        Forget::UpTo(revision) => revision,
        Forget::AllBut(last) => Revision(newest.0.saturating_sub(last)),
    };
    if target > newest {
        return Err(HistoryError::Future(newest).into());
    }
    let (mut part, mut reached) = (0, Revision(0));
    loop {
        let caller = caller.part(part).until(app.deadline());
        let reply = app.propose(caller, Action::Compact(target)).await.map_err(Fault::from);
        let done = Done::of(reply.map_err(|fault| if part > 0 { fault.after_entry() } else { fault })?)?;
        let done = done.and_then(|outcome| match outcome {
            Outcome::Compacted(compacted) => Ok(compacted),
            other => Err(Fault::odd(&other)),
        })?;
        // One entry forgets a bounded slice; when it no longer moves it is done.
        if done.outcome >= target || (part > 0 && done.outcome <= reached) {
            return Ok(done);
        }
        (reached, part) = (done.outcome, part + 1);
    }
}

impl From<SettingsError> for Fault {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Flags(wishes) => {
                let flags = flags(&wishes);
                let detail = format!(
                    "all voters are started with {flags}, which would change it back: give them another value there, or take the flag away, and restart them one after the other"
                );
                Self::new(Code::SetByFlags, detail).with("flags", flags)
            }
            SettingsError::OldLeader => {
                let detail =
                    "the leader is of an older version: upgrade it, or make another member the leader";
                Self::new(Code::NotImplemented, detail)
            }
            SettingsError::Circumstance(circumstance) => circumstance.into(),
        }
    }
}

/// As they are given to `coracle serve`.
fn flags(wishes: &Wishes) -> String {
    let size = |flag: &str, size: Option<u64>| size.map(|size| format!("--{flag} {}", ByteSize(size)));
    let age = wishes.history_age.map(|age| Span::from_millis_saturating(age.0));
    let flags = [
        size("quota", wishes.quota_bytes),
        age.map(|age| format!("--history-age {age}")),
        wishes.history_count.map(|count| format!("--history-count {count}")),
        size("history-bytes", wishes.history_bytes),
    ];
    flags.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
