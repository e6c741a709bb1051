//! Barriers: gates that are opened explicitly, and cyclic and double barriers that trip when all parties have arrived.
//! Entering and leaving are in [`entry`].

mod entry;

use coracle_api::{ErrorCode, Span};
use coracle_recipes::barrier::{self, Barrier, Create, Kind, Operation, Outcome, Party};
use coracle_store::{Millis, Revision, Selection, View};

use crate::error::barrier::rejection_error;
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller};

pub use entry::{BarrierClaim, BarrierEntered, BarrierLeft, BarrierWaiter, leave, leave_claim};

/// Reads and lists barriers.
pub static BARRIERS: ObjectReader<BarrierSnapshot> = ObjectReader {
    recipe: barrier::NAME,
    names: barrier::names,
    read: |view, name, _| read_snapshot(view, name),
    scans_all_keys: true,
};

/// The maximum number of parties, and of missing members, in one response.
const MAX_LISTED: usize = 100;

/// A barrier as clients see it.
#[derive(Debug, Clone)]
pub struct BarrierSnapshot {
    pub barrier: Barrier,
    /// The first of the parties that have arrived.
    pub present: Vec<Party>,
    /// The first of the declared members that have not arrived.
    pub missing: Vec<String>,
    /// How long the barrier is kept after its last use. `None` keeps it until it is deleted.
    pub ttl: Option<Millis>,
}

/// The result of [`create`].
pub struct BarrierCreated {
    /// `None` if the barrier has already been deleted.
    pub barrier: Option<BarrierSnapshot>,
    /// No barrier had this name, or it had a different configuration.
    pub is_new: bool,
}

fn read_snapshot(view: View<'_>, name: &str) -> Option<BarrierSnapshot> {
    Some(BarrierSnapshot {
        barrier: barrier::read(view, name)?,
        present: barrier::parties(view, name, MAX_LISTED),
        missing: barrier::missing(view, name, MAX_LISTED),
        ttl: barrier::ttl(view, name),
    })
}

/// The first of the declared members that have not arrived at the barrier.
#[must_use]
pub fn missing(app: &App, name: &str) -> Vec<String> {
    app.node.read(|store| barrier::missing(store.view(), name, MAX_LISTED))
}

/// Creates a barrier, or reconfigures one that has no parties.
///
/// # Errors
/// The barrier has a different configuration and is in use.
pub async fn create(app: &App, caller: Caller, create: Create) -> Result<AppReply<BarrierCreated>, ApiError> {
    let name = create.barrier.clone();
    let done = app.run_recipe(caller, Operation::Create(create)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Barrier { is_changed: is_new } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        Ok(BarrierCreated { barrier: app.node.read(|store| read_snapshot(store.view(), &name)), is_new })
    })
}

/// Deletes a barrier, which breaks it for all waiters.
///
/// # Errors
/// There is no such barrier.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    Ok(app.run_recipe(caller, Operation::Delete(name.into())).await?.map(|_| 1))
}

/// Deletes all barriers whose names start with `prefix`, and returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete_prefix(app: &App, caller: &Caller, prefix: &str) -> Result<AppReply<u64>, ApiError> {
    app.delete_prefix(caller, prefix, Operation::DeleteByPrefix, |outcome| match outcome {
        Outcome::DeletedByPrefix(forgotten) => Some(forgotten),
        _ => None,
    })
    .await
}

/// Opens or closes a gate, and creates it if it does not exist.
///
/// # Errors
/// The barrier is not a gate.
pub async fn set_open(
    app: &App,
    caller: Caller,
    name: &str,
    is_open: bool,
) -> Result<AppReply<bool>, ApiError> {
    Ok(app.run_recipe(caller, Operation::SetGate { name: name.into(), is_open }).await?.map(|_| is_open))
}

/// Waits until a gate is open, or has been open at any time after the revision `after` (default: the current revision).
/// Returns whether it was open.
///
/// There is no wait queue, so a client continues to wait by repeating the request on any node. `keep` only means that a
/// gate that is still closed after `wait` is not an error.
///
/// # Errors
/// There is no such gate, or it is closed.
pub async fn wait(
    app: &App,
    caller: &Caller,
    name: &str,
    after: Option<Revision>,
    wait: Span,
    keep: bool,
) -> Result<Deferred<(bool, Revision)>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let begin = after.unwrap_or_else(|| app.revision());

    let app = app.clone();
    let gate = barrier::gate_key(name);
    let name = name.to_owned();
    let selection = Selection::Key(gate);
    let watched = (app.clone(), name.clone());

    let read_fn = move || {
        let (app, name) = watched.clone();
        async move {
            let (is_open, revision) = app.node.read(|store| {
                (barrier::read(store.view(), &name).is_some_and(|it| it.open), store.revision())
            });
            if is_open {
                return (Some(Ok(())), revision);
            }
            let gate = barrier::gate_key(&name);
            let opening = app.find_event(&gate, begin, revision, barrier::is_open_after).await;
            (opening.map(|it| it.map(drop)).transpose(), revision)
        }
    };

    let found = app.wait_until_async(selection, caller.received + wait.as_duration(), read_fn).await;
    found.and_then(move |(opened, revision)| {
        if opened.transpose()?.is_some() {
            return Ok((true, revision));
        }

        let error = match app.node.read(|store| barrier::read(store.view(), &name)) {
            None => not_found(&name),
            Some(it) if it.config.kind != Kind::Gate => {
                rejection_error(&barrier::Rejection::OtherKind(it.config.kind)).with("barrier", &name)
            }
            Some(_) if keep => return Ok((false, revision)),
            Some(_) => {
                let detail = format!("the gate is closed barrier={name}");
                ApiError::new(ErrorCode::BarrierWaiting, detail).with("barrier", &name)
            }
        };
        Err(error.at_revision(revision))
    })
}

/// The `barrier_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::BarrierNotFound, format!("no such barrier barrier={name}")).with("barrier", name)
}
