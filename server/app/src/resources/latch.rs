//! Countdown latches: a latch opens permanently when its count reaches zero.

use coracle_api::{ErrorCode, Span};
use coracle_recipes::latch::{self, CountDown, Create, Latch, Operation, Outcome};
use coracle_store::{HistoryError, Millis, Revision, View};

use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::wait::deferred::Deferred;
use crate::{ApiError, App, Caller};

/// Reads and lists latches.
pub static LATCHES: ObjectReader<LatchSnapshot> = ObjectReader {
    recipe: latch::NAME,
    names: latch::names,
    read: |view, name, _| latch::read(view, name).map(|(latch, _)| LatchSnapshot::of(view, name, latch)),
    scans_all_keys: false,
};

/// The maximum number of missing members in one response.
const MAX_MISSING: usize = 100;

/// A latch as clients see it.
#[derive(Debug, Clone)]
pub struct LatchSnapshot {
    pub latch: Latch,
    /// The first of the declared members that have not counted down.
    pub missing: Vec<String>,
    /// How long the latch is kept after its last use. `None` keeps it until it is deleted.
    pub ttl: Option<Millis>,
}

/// The result of [`create`].
pub struct LatchCreated {
    pub latch: LatchSnapshot,
    /// The latch did not exist before.
    pub is_new: bool,
}

/// The result of [`count_down`].
pub struct LatchCountedDown {
    pub latch: Latch,
    /// False if this ID had already counted down, or the latch was already open.
    pub counted: bool,
}

impl LatchSnapshot {
    fn of(view: View<'_>, name: &str, latch: Latch) -> Self {
        Self { latch, missing: latch::missing(view, name, MAX_MISSING), ttl: latch::ttl(view, name) }
    }
}

/// Creates a latch. An existing latch with the same configuration is left unchanged.
///
/// # Errors
/// A latch with this name has a different configuration.
pub async fn create(app: &App, caller: Caller, create: Create) -> Result<AppReply<LatchCreated>, ApiError> {
    let name = create.latch.clone();
    let done = app.run_recipe(caller, Operation::Create(create)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Latch { latch, is_new } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        let latch = app.node.read(|store| LatchSnapshot::of(store.view(), &name, latch));
        Ok(LatchCreated { latch, is_new })
    })
}

/// Counts down by one, at most once per ID.
///
/// # Errors
/// There is no such latch, or the ID is not one of its declared members.
pub async fn count_down(
    app: &App,
    caller: Caller,
    down: CountDown,
) -> Result<AppReply<LatchCountedDown>, ApiError> {
    app.run_recipe(caller, Operation::CountDown(down)).await?.and_then(|outcome| match outcome {
        Outcome::Counted { latch, is_changed: counted } => Ok(LatchCountedDown { latch, counted }),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Deletes a latch.
///
/// # Errors
/// There is no such latch.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    Ok(app.run_recipe(caller, Operation::Delete(name.into())).await?.map(|_| 1))
}

/// Deletes all latches whose names start with `prefix`, and returns their number.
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

/// Waits until a latch is open. A latch that was deleted right after it opened counts as open.
///
/// There is no wait queue, so a client continues to wait by repeating the request on any node. `keep` only means that a
/// latch that is still closed after `wait` is not an error.
///
/// # Errors
/// There is no such latch, or it is closed.
pub async fn wait(
    app: &App,
    caller: &Caller,
    name: &str,
    wait: Span,
    keep: bool,
) -> Result<Deferred<(LatchSnapshot, Revision)>, ApiError> {
    app.read_barrier(caller.deadline).await?;
    let begin = app.revision();

    let app = app.clone();
    let name = name.to_owned();
    let watched = (app.clone(), name.clone());
    let read_fn = move || {
        let (app, name) = watched.clone();
        async move { opened(&app, &name, begin).await }
    };
    let found = app
        .wait_until_async(latch::open_selection(&name), caller.received + wait.as_duration(), read_fn)
        .await;

    found.and_then(move |(opened, revision)| {
        if let Some(latch) = opened.transpose()? {
            return Ok((LatchSnapshot { latch, missing: Vec::new(), ttl: None }, revision));
        }

        let (now, revision) =
            app.node.read(|store| ((LATCHES.read)(store.view(), &name, MAX_MISSING), store.revision()));
        match now {
            None => Err(not_found(&name).at_revision(revision)),
            // It may have opened just now.
            Some(shown) if keep || shown.latch.left == 0 => {
                Ok((LatchSnapshot { ttl: None, ..shown }, revision))
            }
            Some(shown) => Err(closed_error(&name, shown).at_revision(revision)),
        }
    })
}

/// The latch, if it is open, or was deleted after it had opened. Also returns the revision that was read.
async fn opened(app: &App, name: &str, begin: Revision) -> (Option<Result<Latch, HistoryError>>, Revision) {
    let (current, revision) = app.node.read(|store| (latch::read(store.view(), name), store.revision()));
    let latch = if let Some((latch, _)) = current {
        Ok(Some(latch))
    } else {
        let deletion = app.find_event(&latch::latch_key(name), begin, revision, |_| true).await;
        deletion.map(|it| latch::from_event(it?.event()))
    };
    (latch.map(|latch| latch.filter(|latch| latch.left == 0)).transpose(), revision)
}

/// The `latch_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::LatchNotFound, format!("no such latch latch={name}")).with("latch", name)
}

fn closed_error(name: &str, snapshot: LatchSnapshot) -> ApiError {
    let LatchSnapshot { latch: Latch { count, left }, missing, .. } = snapshot;
    let error =
        ApiError::new(ErrorCode::LatchClosed, format!("the latch is closed latch={name} left={left}"))
            .with("latch", name)
            .with("count", count)
            .with("left", left);
    if missing.is_empty() { error } else { error.with("missing", missing) }
}
