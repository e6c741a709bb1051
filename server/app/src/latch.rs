//! Countdown latches: a latch opens permanently when its count reaches zero.

use coracle_api::{Code, Span};
use coracle_recipes::latch::{self, CountDown, Create, Latch, Operation, Outcome};
use coracle_store::{Level, Millis, Revision, Store, View};

use crate::look::Family;
use crate::soon::Soon;
use crate::write::Done;
use crate::{App, Caller, Fault};

/// Reads and lists latches.
pub static LATCHES: Family<Shown> = Family {
    recipe: latch::NAME,
    names: latch::names,
    read: |view, name, _| latch::read(view, name).map(|(latch, _)| Shown::of(view, name, latch)),
    is_whole: false,
};

/// The maximum number of missing members in one response.
const MISSING: usize = 100;

/// A latch as clients see it.
#[derive(Debug, Clone)]
pub struct Shown {
    pub latch: Latch,
    /// The first of the declared members that have not counted down.
    pub missing: Vec<String>,
    /// How long the latch is kept after its last use. `None` keeps it until it is deleted.
    pub ttl: Option<Millis>,
}

/// The result of [`create`].
pub struct Created {
    pub latch: Shown,
    /// The latch did not exist before.
    pub is_new: bool,
}

/// The result of [`count_down`].
pub struct Counted {
    pub latch: Latch,
    /// False if this ID had already counted down, or the latch was already open.
    pub counted: bool,
}

impl Shown {
    fn of(view: View<'_>, name: &str, latch: Latch) -> Self {
        Self { latch, missing: latch::missing(view, name, MISSING), ttl: latch::ttl(view, name) }
    }
}

/// Creates a latch. An existing latch with the same configuration is left unchanged.
///
/// # Errors
/// A latch with this name has a different configuration.
pub async fn create(app: &App, caller: Caller, create: Create) -> Result<Done<Created>, Fault> {
    if create.ttl.is_some() {
        app.needs(Level::TWO, caller.deadline).await?;
    }
    let name = create.latch.clone();
    let done = app.run(caller, Operation::Create(create)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Latch(latch, is_new) = outcome else { return Err(Fault::odd(&outcome)) };
        let latch = app.node.read(|store| Shown::of(store.view(), &name, latch));
        Ok(Created { latch, is_new })
    })
}

/// Counts down by one, at most once per ID.
///
/// # Errors
/// There is no such latch, or the ID is not one of its declared members.
pub async fn count_down(app: &App, caller: Caller, down: CountDown) -> Result<Done<Counted>, Fault> {
    app.run(caller, Operation::CountDown(down)).await?.and_then(|outcome| match outcome {
        Outcome::Counted(latch, counted) => Ok(Counted { latch, counted }),
        other => Err(Fault::odd(&other)),
    })
}

/// Deletes a latch.
///
/// # Errors
/// There is no such latch.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    Ok(app.run(caller, Operation::Delete(name.into())).await?.map(|_| 1))
}

/// Deletes all latches whose names start with `prefix`, and returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete_named(app: &App, caller: &Caller, prefix: &str) -> Result<Done<u64>, Fault> {
    app.delete_named(caller, prefix, Operation::DeleteNamed, |outcome| match outcome {
        Outcome::DeletedNamed(forgotten) => Some(forgotten),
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
) -> Result<Soon<(Shown, Revision)>, Fault> {
    app.barrier(caller.deadline).await?;
    let begin = app.revision();
    let (app, name) = (app.clone(), name.to_owned());
    let looked_at = name.clone();
    let look = move |store: &Store| opened(store, &looked_at, begin);
    let found = app.find(latch::turning_points(&name), caller.received + wait.as_duration(), look).await;
    found.and_then(move |(opened, revision)| {
        if let Some(latch) = opened {
            return Ok((Shown { latch, missing: Vec::new(), ttl: None }, revision));
        }
        let (now, revision) =
            app.node.read(|store| ((LATCHES.read)(store.view(), &name, MISSING), store.revision()));
        match now {
            None => Err(not_found(&name).at_revision(revision)),
            // It may have opened just now.
            Some(shown) if keep || shown.latch.left == 0 => Ok((Shown { ttl: None, ..shown }, revision)),
            Some(shown) => Err(closed(&name, shown).at_revision(revision)),
        }
    })
}

/// The latch, if it is open, or was deleted after it had opened.
fn opened(store: &Store, name: &str, begin: Revision) -> Option<Latch> {
    let latch = if let Some((latch, _)) = latch::read(store.view(), name) {
        latch
    } else {
        let newest = store.key_history(&latch::whole(name)).next();
        let (.., event) = newest.filter(|(revision, ..)| *revision > begin)?;
        latch::told(event)?
    };
    (latch.left == 0).then_some(latch)
}

/// The `latch_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(Code::LatchNotFound, format!("no such latch latch={name}")).with("latch", name)
}

fn closed(name: &str, shown: Shown) -> Fault {
    let Shown { latch: Latch { count, left }, missing, .. } = shown;
    let fault = Fault::new(Code::LatchClosed, format!("the latch is closed latch={name} left={left}"))
        .with("latch", name)
        .with("count", count)
        .with("left", left);
    if missing.is_empty() { fault } else { fault.with("missing", missing) }
}

/// Converts a latch rejection into an API error.
#[must_use]
pub fn fault(refusal: &latch::Refusal) -> Fault {
    match refusal {
        latch::Refusal::NotFound => Fault::new(Code::LatchNotFound, "no such latch"),
        latch::Refusal::Exists(Latch { count, left }) => {
            let detail = format!(
                "the latch already exists with a different count or different members count={count} left={left}"
            );
            Fault::new(Code::AlreadyExists, detail).with("count", count).with("left", left)
        }
        latch::Refusal::NotMember(id) => {
            Fault::new(Code::MemberNotFound, format!("the id is not a declared member of the latch id={id}"))
                .with("id", id)
        }
    }
}
