//! Barriers: gates that are opened explicitly, and cyclic and double barriers that trip when all parties have arrived.
//! Entering and leaving are in [`entry`].

mod entry;

use coracle_api::{Code, Span};
use coracle_recipes::barrier::{self, Barrier, Create, Kind, Operation, Outcome, Party, Why};
use coracle_store::{Level, Millis, Revision, Selection, Store, View};

use crate::look::Family;
use crate::soon::Soon;
use crate::write::Done;
use crate::{App, Caller, Fault};

pub use entry::{Entered, Entering, Left, Place, leave, leaving};

/// Reads and lists barriers.
pub static BARRIERS: Family<Shown> = Family {
    recipe: barrier::NAME,
    names: barrier::names,
    read: |view, name, _| shown(view, name),
    is_whole: true,
};

/// The maximum number of parties, and of missing members, in one response.
const NAMED: usize = 100;

/// A barrier as clients see it.
#[derive(Debug, Clone)]
pub struct Shown {
    pub barrier: Barrier,
    /// The first of the parties that have arrived.
    pub present: Vec<Party>,
    /// The first of the declared members that have not arrived.
    pub missing: Vec<String>,
    /// How long the barrier is kept after its last use. `None` keeps it until it is deleted.
    pub ttl: Option<Millis>,
}

/// The result of [`create`].
pub struct Created {
    /// `None` if the barrier has already been deleted.
    pub barrier: Option<Shown>,
    /// No barrier had this name, or it had a different configuration.
    pub is_new: bool,
}

fn shown(view: View<'_>, name: &str) -> Option<Shown> {
    Some(Shown {
        barrier: barrier::read(view, name)?,
        present: barrier::parties(view, name, NAMED),
        missing: barrier::missing(view, name, NAMED),
        ttl: barrier::ttl(view, name),
    })
}

/// The first of the declared members that have not arrived at the barrier.
#[must_use]
pub fn missing(app: &App, name: &str) -> Vec<String> {
    app.node.read(|store| barrier::missing(store.view(), name, NAMED))
}

/// Creates a barrier, or reconfigures one that has no parties.
///
/// # Errors
/// The barrier has a different configuration and is in use.
pub async fn create(app: &App, caller: Caller, create: Create) -> Result<Done<Created>, Fault> {
    if create.ttl.is_some() {
        app.needs(Level::TWO, caller.deadline).await?;
    }
    let name = create.barrier.clone();
    let done = app.run(caller, Operation::Create(create)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Barrier(is_new) = outcome else { return Err(Fault::odd(&outcome)) };
        Ok(Created { barrier: app.node.read(|store| shown(store.view(), &name)), is_new })
    })
}

/// Deletes a barrier, which breaks it for all waiters.
///
/// # Errors
/// There is no such barrier.
pub async fn delete(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    Ok(app.run(caller, Operation::Delete(name.into())).await?.map(|_| 1))
}

/// Deletes all barriers whose names start with `prefix`, and returns their number.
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

/// Opens or closes a gate, and creates it if it does not exist.
///
/// # Errors
/// The barrier is not a gate.
pub async fn set_open(app: &App, caller: Caller, name: &str, open: bool) -> Result<Done<bool>, Fault> {
    Ok(app.run(caller, Operation::Turn(name.into(), open)).await?.map(|_| open))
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
) -> Result<Soon<(bool, Revision)>, Fault> {
    app.barrier(caller.deadline).await?;
    let begin = after.unwrap_or_else(|| app.revision());
    let (app, name, gate) = (app.clone(), name.to_owned(), barrier::gate(name));
    let (selection, looked_at) = (Selection::Key(gate.clone()), name.clone());
    let look = move |store: &Store| {
        let is_open = barrier::read(store.view(), &looked_at).is_some_and(|it| it.open);
        let mut since = store.key_history(&gate).take_while(|(revision, ..)| *revision > begin);
        (is_open || since.any(|(.., event)| barrier::opened(event))).then_some(())
    };
    let found = app.find(selection, caller.received + wait.as_duration(), look).await;
    found.and_then(move |(opened, revision)| {
        if opened.is_some() {
            return Ok((true, revision));
        }
        let fault = match app.node.read(|store| barrier::read(store.view(), &name)) {
            None => not_found(&name),
            Some(it) if it.config.kind != Kind::Gate => {
                fault(&barrier::Refusal::OtherKind(it.config.kind)).with("barrier", &name)
            }
            Some(_) if keep => return Ok((false, revision)),
            Some(_) => {
                let detail = format!("the gate is closed barrier={name}");
                Fault::new(Code::BarrierWaiting, detail).with("barrier", &name)
            }
        };
        Err(fault.at_revision(revision))
    })
}

/// The `barrier_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> Fault {
    Fault::new(Code::BarrierNotFound, format!("no such barrier barrier={name}")).with("barrier", name)
}

/// Converts a barrier rejection into an API error.
#[must_use]
pub fn fault(refusal: &barrier::Refusal) -> Fault {
    use barrier::Refusal;
    match refusal {
        Refusal::NotFound => Fault::new(Code::BarrierNotFound, "no such barrier"),
        Refusal::OtherKind(kind) => {
            let detail = match kind {
                Kind::Gate => "the barrier is a gate; open it, close it or wait for it",
                Kind::Cyclic => "the barrier is a cyclic barrier; enter it instead",
                Kind::Double => "the barrier is a double barrier; enter or leave it instead",
            };
            Fault::new(Code::AlreadyExists, detail).with("kind", word(*kind))
        }
        Refusal::InUse(config) => {
            let detail = "the barrier exists with a different configuration and is in use; retry when no party is at it";
            let fault = Fault::new(Code::AlreadyExists, detail).with("kind", word(config.kind));
            fault.with("parties", config.parties)
        }
        Refusal::Waiting(waiting, parties) => {
            let detail = format!("not all parties have arrived waiting={waiting} parties={parties}");
            Fault::new(Code::BarrierWaiting, detail).with("waiting", waiting).with("parties", parties)
        }
        Refusal::Broken(generation, why) => broken(*generation, *why),
        Refusal::NotMember(id) => Fault::new(
            Code::MemberNotFound,
            format!("the id is not a declared member of the barrier id={id}"),
        )
        .with("id", id),
        Refusal::NotInside => {
            Fault::new(Code::NotHolder, "the party is not at the barrier, or entered it with another session")
        }
        Refusal::TooManyWaiters(limit) => Fault::new(
            Code::TooManyWaiters,
            format!("the barrier has reached its limit of waiters; retry later max={limit}"),
        )
        .with("max", limit),
        Refusal::NoSuchGeneration(current) => {
            let detail = format!("the barrier has not reached that generation yet current={current}");
            Fault::argument("generation", detail).with("current", current)
        }
    }
}

/// The error for a generation that broke, or whose outcome is no longer known.
fn broken(generation: u64, why: Why) -> Fault {
    let reason = reason(why);
    let what = match why {
        Why::Forgotten => "the outcome of the barrier's generation is no longer known",
        _ => "the barrier broke before all parties arrived",
    };
    let detail = format!("{what} generation={generation} reason={reason}");
    Fault::new(Code::BarrierBroken, detail).with("generation", generation).with("reason", reason)
}

/// The API name of a kind of barrier.
fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Gate => "gate",
        Kind::Cyclic => "cyclic",
        Kind::Double => "double",
    }
}

fn reason(why: Why) -> &'static str {
    match why {
        Why::Lost => "lost",
        Why::GaveUp => "gave_up",
        Why::Timeout => "timeout",
        Why::Deleted => "deleted",
        Why::Forgotten => "forgotten",
    }
}
