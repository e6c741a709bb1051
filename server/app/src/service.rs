//! Service discovery: registers the instances of a service and picks one to call. Reads are in [`read`].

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

/// Lists services. Every name reads as a service, even one without instances or settings.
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
    /// `None` if the service uses the default settings.
    pub settings: Option<Settings>,
}

/// The default time for which an instance drains.
const DRAIN: Millis = Millis(30_000);

/// An instance, and the remaining TTL of its session if it has one.
#[derive(Debug, Clone)]
pub struct Shown {
    pub instance: Instance,
    pub valid_for: Option<Span>,
}

/// The result of [`register`].
#[derive(Debug)]
pub struct Registered {
    pub shown: Shown,
    /// No instance had this ID before.
    pub is_new: bool,
}

/// The result of [`configure`].
#[derive(Debug)]
pub struct Configured {
    pub service: Summary,
    /// The service had no settings before.
    pub is_new: bool,
}

impl Summary {
    fn read(view: View<'_>, name: &str) -> Self {
        let census = Census { permanent: Some(service::permanent(view, name)), ..service::read(view, name) };
        Self { census, settings: service::settings(view, name) }
    }
}

/// Generates a random instance ID. A retry with the same idempotency key gets the same ID.
#[must_use]
pub fn draw_id(caller: &Caller) -> Box<str> {
    let named = |call: &Idempotency| {
        xxh3_64_with_seed(format!("{}\n{}", caller.principal.0, call.key).as_bytes(), call.fingerprint)
    };
    format!("{:016x}", caller.idempotency.as_ref().map_or_else(world::random, named)).into()
}

/// Registers an instance, or replaces its description. The code that responds to the client must disarm the returned
/// guard.
///
/// # Errors
/// The instance was replaced by a newer registration, or the service has too many instances.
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
    // This registration opened the session, unless it kept an existing one or is a replay.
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

/// Deregisters an instance. With a named claim, the instance is removed only if no other claim of that session needs
/// it.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
pub async fn deregister(
    app: &App,
    caller: Caller,
    named: Named,
    session: Option<SessionId>,
) -> Result<Done<u64>, Fault> {
    let stake = service::stake(&named.service, &named.id, session.unwrap_or(NO_SESSION));
    Ok(app.release(caller, stake, Operation::Deregister(named)).await?.map(|gone| gone.is_some().into()))
}

/// Stops picking an instance, and removes it after `remove_after`.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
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

/// Stores the settings of a service.
///
/// # Errors
/// The write fails (see [`App::write`]).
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

/// Deletes the settings of a service. Its instances stay.
///
/// # Errors
/// The service has no settings.
pub async fn reset(app: &App, caller: Caller, name: &str) -> Result<Done<u64>, Fault> {
    Ok(app.run(caller, Operation::Reset(name.into())).await?.map(|_| 1))
}

/// Converts a service rejection into an API error.
#[must_use]
pub fn fault(refusal: &service::Refusal) -> Fault {
    use service::Refusal;
    match refusal {
        Refusal::NotFound => Fault::new(Code::InstanceNotFound, "no such instance"),
        Refusal::Replaced(generation) => {
            let detail = format!("the instance was replaced by a newer registration generation={generation}");
            Fault::new(Code::InstanceReplaced, detail).with("generation", generation.0)
        }
        Refusal::Lost(session) => {
            let detail = format!(
                "the instance's session has ended; register it again with a new session session={session}"
            );
            Fault::new(Code::SessionExpired, detail).with("session", session.to_string())
        }
        Refusal::TooManyInstances(limit) => {
            let detail =
                format!("the service has too many instances limit=instances_per_service max={limit}");
            Fault::new(Code::TooLarge, detail).with("limit", "instances_per_service").with("max", limit)
        }
        Refusal::NoSettings => Fault::new(Code::ServiceNotFound, "the service has no stored settings"),
    }
}
