//! ② Services: who answers under a name, and whom to call next. What is read of them is in [`read`].

mod living;
mod pools;
mod read;

use coracle_api::{Code, Span};
use coracle_raft::world;
use coracle_recipes::service::{
    self, Census, Instance, Liveness, Named, Operation, Outcome, Register, Settings,
};
use coracle_store::{Attach, Idempotency, Millis, SessionId, View};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::claim::NO_SESSION;
use crate::look::Family;
use crate::write::Done;
use crate::{App, Caller, Fault, Withdrawal};

pub use living::{renew, report};
pub use pools::Pools;
pub use read::{Instances, all, changes_of, instance, instances, not_found, pick, read, wait};

/// How services are listed; also those that are nothing but a name.
pub static SERVICES: Family<Summary> = Family {
    recipe: service::NAME,
    names: service::names,
    read: |view, name, _| Some(Summary::read(view, name)),
    is_whole: false,
};

/// A service without its instances.
#[derive(Debug, Clone)]
pub struct Summary {
    pub census: Census,
    /// If it has any of its own.
    pub settings: Option<Settings>,
}

/// How long an instance drains, unless asked otherwise.
const DRAIN: Millis = Millis(30_000);

/// An instance, and for how long its session is good if it has one.
#[derive(Debug, Clone)]
pub struct Shown {
    pub instance: Instance,
    pub valid_for: Option<Span>,
}

/// What became of a registration.
#[derive(Debug)]
pub struct Registered {
    pub shown: Shown,
    /// There was none of that id before.
    pub is_new: bool,
}

/// What became of the settings of a service.
#[derive(Debug)]
pub struct Configured {
    pub service: Summary,
    /// It had none of its own before.
    pub is_new: bool,
}

impl Summary {
    fn read(view: View<'_>, name: &str) -> Self {
        let census = Census { permanent: Some(service::permanent(view, name)), ..service::read(view, name) };
        Self { census, settings: service::settings(view, name) }
    }
}

/// An id for an instance that was given none: a random one, but the same for a retry.
#[must_use]
pub fn draw_id(caller: &Caller) -> Box<str> {
    let named = |call: &Idempotency| {
        xxh3_64_with_seed(format!("{}\n{}", caller.principal.0, call.key).as_bytes(), call.fingerprint)
    };
    format!("{:016x}", caller.idempotency.as_ref().map_or_else(world::random, named)).into()
}

/// Register an instance, or replace what it said of itself. Who answers the caller settles the withdrawal.
///
/// # Errors
/// It was registered anew; or there are as many as there may be.
pub async fn register(
    app: &App,
    caller: Caller,
    register: Register,
) -> Result<(Done<Registered>, Withdrawal), Fault> {
    let received = caller.received;
    let named = Named { generation: None, ..register.named.clone() };
    let stake = |session| service::stake(&named.service, &named.id, session);
    let shared = match register.attach {
        Attach::Session(session) => Some((stake(session), Operation::Deregister(named.clone()))),
        Attach::None | Attach::Keep | Attach::Private(_) => None,
    };
    let (done, untold) = app.take(caller, shared, Operation::Register(register.into())).await?;
    let Done { revision, replayed, outcome: Outcome::Registered(instance, is_new) } = done else {
        return Err(Fault::odd(&done.outcome));
    };
    if replayed && let Some(session) = instance.session() {
        app.still_has(session, &stake(session)).await?;
    }
    // Opened with this registration, unless that was kept or is told again.
    if let Liveness::Ttl(session, ttl) = instance.liveness
        && instance.generation == revision
        && !replayed
    {
        app.renewals.note(session, received, Span::from_millis_saturating(ttl.0).as_duration());
    }
    let valid_for = match instance.session() {
        Some(session) => Some(app.valid_for(session).await),
        None => None,
    };
    let shown = Shown { instance: *instance, valid_for };
    Ok((Done { revision, replayed, outcome: Registered { shown, is_new } }, untold))
}

/// Remove an instance; by a named claim of a session, only if no other claim of that session wants it.
///
/// # Errors
/// There is none of that id, or it was registered anew.
pub async fn deregister(
    app: &App,
    caller: Caller,
    named: Named,
    session: Option<SessionId>,
) -> Result<Done<u64>, Fault> {
    let stake = service::stake(&named.service, &named.id, session.unwrap_or(NO_SESSION));
    Ok(app.release(caller, stake, Operation::Deregister(named)).await?.map(|gone| gone.is_some().into()))
}

/// Pick an instance no more, and remove it after a while.
///
/// # Errors
/// There is none of that id, or it was registered anew.
pub async fn drain(
    app: &App,
    caller: Caller,
    named: Named,
    remove_after: Option<Millis>,
) -> Result<Done<Instance>, Fault> {
    let drain = Operation::Drain(named, remove_after.unwrap_or(DRAIN));
    app.run(caller, drain).await?.and_then(|outcome| match outcome {
        Outcome::Changed(instance) | Outcome::Deregistered(instance) => Ok(*instance),
        other => Err(Fault::odd(&other)),
    })
}

/// Say how a service is run.
///
/// # Errors
/// What can go wrong with any change.
pub async fn configure(
    app: &App,
    caller: Caller,
    name: &str,
    settings: Settings,
) -> Result<Done<Configured>, Fault> {
    let done = app.run(caller, Operation::Configure(name.into(), settings)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured(is_new) = outcome else { return Err(Fault::odd(&outcome)) };
        let service = app.node.read(|store| Summary::read(store.view(), name));
        Ok(Configured { service, is_new })
    })
}

/// Forget the settings of a service; its instances stay.
///
/// # Errors
/// It has none.
pub async fn reset(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    Ok(app.run(caller, Operation::Reset(name.into())).await?.map(|_| 1))
}

/// What the log refused.
#[must_use]
pub fn fault(refusal: &service::Refusal) -> Fault {
    use service::Refusal;
    match refusal {
        Refusal::NotFound => Fault::new(Code::InstanceNotFound, "no such instance"),
        Refusal::Replaced(generation) => {
            let detail = format!("the instance was registered anew generation={generation}");
            Fault::new(Code::InstanceReplaced, detail).with("generation", generation.0)
        }
        Refusal::Lost(session) => {
            let detail = format!(
                "the session of the instance has ended: register it with a new one session={session}"
            );
            Fault::new(Code::SessionExpired, detail).with("session", session.to_string())
        }
        Refusal::TooManyInstances(limit) => {
            let detail = format!("over a limit limit=instances_per_service max={limit}");
            Fault::new(Code::TooLarge, detail).with("limit", "instances_per_service").with("max", limit)
        }
        Refusal::NoSettings => Fault::new(Code::ServiceNotFound, "the service has no settings of its own"),
    }
}
