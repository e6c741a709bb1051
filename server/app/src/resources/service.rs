//! Service discovery: registers the instances of a service and picks one to call. Reads are in [`mod@read`].

mod heartbeat;
mod read;

use coracle_api::Span;
use coracle_raft::runtime;
use coracle_recipes::service::{
    self, Instance, InstanceCounts, InstanceRef, Operation, Outcome, OverrideChange, Register, Settings,
};
use coracle_store::{Attach, FeatureLevel, IdempotencyKey, Millis, SessionId, View};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::claim::NO_SESSION;
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller, UndoGuard};

pub use crate::cache::service_lists::ListEncoder;
pub use heartbeat::{renew, report};
pub use read::{
    MatchingInstances, all, instance, instance_selection, instances, is_large, not_found, pick, read, wait,
};

/// Lists services. Every name reads as a service, even one without instances or settings.
pub static SERVICES: ObjectReader<ServiceOverview> = ObjectReader {
    recipe: service::NAME,
    names: service::names,
    read: |view, name, _| Some(ServiceOverview::read(view, name)),
    scans_all_keys: false,
};

/// A service without its instances.
#[derive(Debug, Clone)]
pub struct ServiceOverview {
    pub counts: InstanceCounts,
    /// `None` if the service uses the default settings.
    pub settings: Option<Settings>,
}

/// The default time for which an instance drains.
const DEFAULT_DRAIN: Millis = Millis(30_000);

/// An instance, and the remaining TTL of its session if it has one.
#[derive(Debug, Clone)]
pub struct InstanceSnapshot {
    pub instance: Instance,
    pub valid_for: Option<Span>,
}

/// The result of [`register`].
#[derive(Debug)]
pub struct InstanceRegistered {
    pub snapshot: InstanceSnapshot,
    /// No instance had this ID before.
    pub is_new: bool,
}

/// The result of [`configure`].
#[derive(Debug)]
pub struct ServiceConfigured {
    pub service: ServiceOverview,
    /// The service had no settings before.
    pub is_new: bool,
}

impl ServiceOverview {
    fn read(view: View<'_>, name: &str) -> Self {
        let service_state =
            InstanceCounts { permanent: Some(service::permanent(view, name)), ..service::read(view, name) };
        Self { counts: service_state, settings: service::settings(view, name) }
    }
}

/// Generates a random instance ID. A retry with the same idempotency key gets the same ID.
#[must_use]
pub fn generate_instance_id(caller: &Caller) -> Box<str> {
    let named = |call: &IdempotencyKey| {
        xxh3_64_with_seed(format!("{}\n{}", caller.principal.0, call.key).as_bytes(), call.fingerprint)
    };
    format!("{:016x}", caller.idempotency.as_ref().map_or_else(runtime::random, named)).into()
}

/// Registers an instance, or replaces its description. The code that responds to the client must disarm the returned
/// guard.
///
/// # Errors
/// The instance was replaced by a newer registration, or the service has too many instances.
pub async fn register(
    app: &App,
    caller: Caller,
    mut register: Register,
) -> Result<(AppReply<InstanceRegistered>, UndoGuard), ApiError> {
    if let Attach::Private(open) = &mut register.attach {
        // With up to four bytes per character, this fits a session's name.
        open.name = format!("{:.64}@{:.63}", register.named.id, register.description.address).into();
    }

    let caller = caller.renewing(&register.attach);
    let named = InstanceRef { generation: None, ..register.named.clone() };
    let resource = |session| service::claimed_resource(&named.service, &named.id, session);
    let shared = match register.attach {
        Attach::Session(session) => Some((resource(session), Operation::Deregister(named.clone()))),
        Attach::None | Attach::Keep | Attach::Private(_) => None,
    };
    let (done, undo_guard) =
        app.claim_immediately(caller.clone(), shared, Operation::Register(register.clone().into())).await?;
    let AppReply { revision, replayed, outcome: Outcome::Registered { instance, is_new } } = done else {
        return Err(ApiError::unexpected_outcome(&done.outcome));
    };

    if replayed && let Some(session) = instance.session() {
        let is_private = matches!(register.attach, Attach::Private(_));
        if app.must_start_over(session, &resource(session), is_private).await? {
            return Box::pin(self::register(app, caller.part(1), register)).await;
        }
    }

    let valid_for = match (instance.session(), &register.attach) {
        (None, _) => None,
        (Some(session), Attach::None | Attach::Keep) => Some(app.validity_without_renewal(session).await),
        (Some(session), Attach::Session(_)) => Some(app.grant_validity(&caller, None, session).await),
        (Some(session), Attach::Private(open)) => {
            let private = (open.id, Span::from_millis_saturating(open.ttl.0));
            Some(app.grant_validity(&caller, Some(private), session).await)
        }
    };
    let current_state = InstanceSnapshot { instance: *instance, valid_for };
    Ok((
        AppReply { revision, replayed, outcome: InstanceRegistered { snapshot: current_state, is_new } },
        undo_guard,
    ))
}

/// Deregisters an instance. With a named claim, the instance is removed only if no other claim of that session needs
/// it.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
pub async fn deregister(
    app: &App,
    caller: Caller,
    named: InstanceRef,
    session: Option<SessionId>,
) -> Result<AppReply<u64>, ApiError> {
    let resource = service::claimed_resource(&named.service, &named.id, session.unwrap_or(NO_SESSION));
    Ok(app
        .release_claim(caller, resource, Operation::Deregister(named))
        .await?
        .map(|gone| gone.is_some().into()))
}

/// Whether an operator has overridden an instance, which may already have been removed.
///
/// # Errors
/// The leader cannot be reached in time.
pub async fn has_override(app: &App, caller: &Caller, named: &InstanceRef) -> Result<bool, ApiError> {
    app.read_barrier(caller.deadline).await?;
    Ok(app.node.read(|store| {
        let is_kept =
            || service::kept_overrides(store.view(), &named.service).any(|it| *it.id() == *named.id);
        service::instance(store.view(), &named.service, &named.id)
            .map_or_else(is_kept, |it| it.has_override())
    }))
}

/// Deregisters an instance whose process has failed.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
pub async fn deregister_failed(
    app: &App,
    caller: Caller,
    named: InstanceRef,
) -> Result<AppReply<u64>, ApiError> {
    Ok(app.run_recipe(caller, Operation::DeregisterFailed(named)).await?.map(|_| 1))
}

/// Stops picking an instance, and removes it after `remove_after`.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
pub async fn drain(
    app: &App,
    caller: Caller,
    named: InstanceRef,
    remove_after: Option<Millis>,
) -> Result<AppReply<Instance>, ApiError> {
    let drain = Operation::Drain(named, remove_after.unwrap_or(DEFAULT_DRAIN));
    app.run_recipe(caller, drain).await?.and_then(|outcome| match outcome {
        Outcome::Changed(instance) | Outcome::Deregistered(instance) => Ok(*instance),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Takes an instance out of rotation or puts it back, or overrides its weight.
///
/// # Errors
/// There is no such instance, or it was replaced by a newer registration.
pub async fn change_override(
    app: &App,
    caller: Caller,
    named: InstanceRef,
    change: OverrideChange,
) -> Result<AppReply<Instance>, ApiError> {
    heartbeat::change(app, caller, Operation::Override(named, change)).await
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
) -> Result<AppReply<ServiceConfigured>, ApiError> {
    let stored = app.node.read(|store| service::settings(store.view(), name));
    if settings.strategy.is_none() && stored.is_some_and(|it| it.strategy.is_some()) {
        app.require_rule(FeatureLevel::changes_single_settings, caller.deadline).await?;
    }
    let done = app.run_recipe(caller, Operation::Configure(name.into(), settings)).await?;
    app.catch_up(done.revision).await?;
    done.and_then(|outcome| {
        let Outcome::Configured { is_new } = outcome else {
            return Err(ApiError::unexpected_outcome(&outcome));
        };
        let service = app.node.read(|store| ServiceOverview::read(store.view(), name));
        Ok(ServiceConfigured { service, is_new })
    })
}

/// Deletes the settings of a service. Its instances stay.
///
/// # Errors
/// The service has no settings.
pub async fn reset(app: &App, caller: Caller, name: &str) -> Result<AppReply<u64>, ApiError> {
    Ok(app.run_recipe(caller, Operation::Reset(name.into())).await?.map(|_| 1))
}
