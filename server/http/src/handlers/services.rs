//! Handlers for `/v1/services`: register, renew, deregister, drain and report instances, and configure services.

mod address;
pub(super) mod body;
mod filter_hints;
mod overrides;
pub mod parse;
pub mod pick;
mod prometheus;
pub mod read;

use coracle_api::ErrorCode::{InstanceNotFound, InstanceReplaced, ServiceNotFound, SessionExpired};
use coracle_app::resources::service as app;
use coracle_recipes::service::{self, InstanceRef, InstanceUpdate, MAX_DURATION_MS, Register, SCALE, Status};
use coracle_store::{Attach, ClaimId, Store};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::handlers::prelude::*;
use crate::handlers::sessions;
use crate::handlers::shared::holds;
use crate::handlers::shared::settings::{self, SettingsBody, SettingsParams};

pub fn group() -> RouteGroup {
    let description =
        "Service discovery: register instances with their addresses and health, and pick one to call.";
    RouteGroup::new("Services", description, &[read::routes, routes, overrides::routes, pick::routes])
        .of_recipe("services")
}

fn routes() -> Routes {
    vec![
        Endpoint::put("/v1/services/{name}", configure, Object(Verb::Configure))
            .summary("Configure a service.")
            .audited(Audit::InFile)
            .statuses(&[200, 201]),
        Endpoint::delete("/v1/services/{name}", reset, Object(Verb::Configure))
            .summary("Reset a service's settings, keeping its instances.")
            .audited(Audit::InFile)
            .problems(&[ServiceNotFound]),
        Endpoint::post("/v1/services/{name}/instances", create, Object(Verb::Write))
            .summary("Register an instance with a server-generated ID.")
            .required_body(EXAMPLE)
            .statuses(&[201]),
        Endpoint::put("/v1/services/{name}/instances/{id}", register, Object(Verb::Write))
            .summary("Register an instance, or replace its registration.")
            .description(
                "An existing instance keeps its lifetime unless `session`, `ttl`, `hold=true` or \
                 `permanent` is given. Without any of them, a new instance is permanent.",
            )
            .required_body(EXAMPLE)
            .statuses(&[200, 201])
            .problems(&[InstanceNotFound, InstanceReplaced]),
        Endpoint::delete("/v1/services/{name}/instances/{id}", deregister, Object(Verb::Write))
            .summary("Deregister an instance.")
            .problems(&[InstanceNotFound, InstanceReplaced]),
        Endpoint::post("/v1/services/{name}/instances/{id}/renew", renew, Object(Verb::Write))
            .summary("Renew an instance, and optionally update its status, weight or load.")
            .description("Only values that have changed are written to the log.")
            .urgency(Urgency::Vital)
            .problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
        Endpoint::post("/v1/services/{name}/instances/{id}/drain", drain, Object(Verb::Write))
            .summary("Stop picking an instance, and remove it after a deadline.")
            .problems(&[InstanceNotFound, InstanceReplaced]),
        Endpoint::post("/v1/services/{name}/instances/{id}/report", report, Object(Verb::Write))
            .summary("Report the outcome of a call to an instance.")
            .description("Consecutive errors temporarily eject an instance for all clients.")
            .problems(&[InstanceNotFound, InstanceReplaced, SessionExpired]),
    ]
}

const GENERATION: Param = positive()
    .description("Proceed only if the registration has this generation. Returns 409 if it was replaced.");
const EXAMPLE: &str = r#"{"address":"10.0.0.7","port":8080}"#;

/// The name of a service, and the ID of an instance.
pub struct InstancePath(pub String, pub String);

impl FromPath for InstancePath {
    const PARAMS: &[Param] = &[name().named("id").description("The instance's ID.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        Ok(Self(call.name(0)?, call.name(1)?))
    }
}

impl InstancePath {
    fn at(self, generation: Option<Revision>) -> InstanceRef {
        InstanceRef { service: self.0.into(), id: self.1.into(), generation }
    }
}

params! {
    struct RegisterParams {
        generation: Option<Revision> = GENERATION,
        options: CreateParams,
    }

    struct CreateParams {
        /// Keep the instance until it is deregistered.
        permanent: bool,
        lifetime: Lifetime,
        claim: ClaimName,
    }
}

async fn register(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<RegisterParams>,
    write: Write<JsonPayload<api::InstanceSpec>>,
) -> ApiResult<api::InstanceInfo> {
    put(instance.at(params.generation), params.options, write).await
}

async fn create(
    PathParams(service): PathParams<Box<str>>,
    QueryParams(params): QueryParams<CreateParams>,
    write: Write<JsonPayload<api::InstanceSpec>>,
) -> ApiResult<api::InstanceInfo> {
    put(InstanceRef { service, id: app::generate_instance_id(&write.1), generation: None }, params, write)
        .await
}

async fn put(
    named: InstanceRef,
    CreateParams { permanent, lifetime, claim }: CreateParams,
    Write(call, caller, JsonPayload(registration)): Write<JsonPayload<api::InstanceSpec>>,
) -> ApiResult<api::InstanceInfo> {
    if permanent && lifetime.is_given() {
        return Err(bad_query("permanent", "cannot be combined with session, ttl or hold"));
    }

    let unverified = registration.unverified.filter(|unverified| *unverified);
    let status = parse::initial_status(&registration)?;
    let note = parse::note(registration.note.as_deref(), |detail| bad_body(format!("note: {detail}")))?;
    let description = parse::description(registration)?;

    let attach = if lifetime.is_given() || permanent { lifetime.attach } else { Attach::Keep };
    let caller = claim.only_if(matches!(attach, Attach::Session(_)))?.add_to(caller);
    let prepared = holds::prepare(&call, lifetime.hold)?;
    let register = Register { named: named.clone(), description, status, attach, note, unverified };
    let (done, mut undo_guard) = app::register(&call.state, caller, register).await?;
    let app::InstanceRegistered { snapshot: current_state, is_new } = &done.outcome;

    if let Some(prepared) = prepared
        && let Some(session) = current_state.instance.session()
    {
        let response = sessions::hold_written(&call, prepared, done.map(|_| session)).await?;
        undo_guard.disarm();
        return Ok(response.into());
    }
    undo_guard.disarm();

    let location = (*is_new && call.endpoint.method == http::Method::POST).then(|| {
        let [service, id] =
            [&*named.service, &*named.id].map(|part| utf8_percent_encode(part, NON_ALPHANUMERIC));
        format!("/v1/services/{service}/instances/{id}")
    });
    let reply =
        Reply::written(&done, &body::registered(&named.id, current_state, permanent)).created_if(*is_new);
    Ok(reply.header(header::LOCATION, location).header(respond::CLAIM, claim.recorded()))
}

params! { struct RenewParams {
    generation: Option<Revision> = GENERATION,
    /// The instance's health status.
    status: Option<Status>,
    /// The reason for `status`: at most 256 bytes, without control characters. It is stored only if the status
    /// changes. A change of status without a note removes the stored one.
    note: Option<String> = param().requires("status=critical"),
    /// The instance's relative share of the traffic.
    weight: Option<u16> = number(0, SCALE as u64),
    /// The instance's load, from 0 to 1 with at most three decimals. `strategy=least` uses it.
    load: Option<api::Ratio> = pattern(r"^([01]\.?|0?\.[0-9]{1,3}|1\.0{1,3})$").example("0.25"),
}}

async fn renew(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<RenewParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::InstanceRenewed> {
    let RenewParams { generation, status, note, weight, load } = params;
    let note = parse::note(note.as_deref(), |detail| bad_query("note", detail))?;
    if note.is_some() && status.is_none() {
        return Err(bad_query("note", "requires status"));
    }
    let news = InstanceUpdate { status, weight, load: load.map(api::Ratio::thousandths), note };
    let done = app::renew(&call.state, caller, &instance.at(generation), news).await?;
    Ok(Reply::written(&done, &body::renewed(&done.outcome)))
}

params! { struct DeregisterParams {
    generation: Option<Revision> = GENERATION,
    /// The session whose `claim` is ended.
    session: Option<SessionId> = param().requires("claim=7c1e"),
    claim: ClaimName,
    /// The instance's process has failed. An operator's overrides apply to its next registration. If it was the last
    /// instance, the service stays listed as a problem.
    failed: bool,
    /// Acts as `failed` if the instance has overrides. It is for clients that cannot tell why their process ends.
    keep_overrides: bool,
}}

async fn deregister(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<DeregisterParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    let named = instance.at(params.generation);
    let session = params.session;
    let caller = params.claim.only_if(session.is_some())?.add_to(caller);
    if session.is_some() && caller.claim == ClaimId::UNNAMED {
        return Err(bad_query("session", "requires claim"));
    }

    for (name, is_set) in [("failed", params.failed), ("keep_overrides", params.keep_overrides)] {
        if is_set && session.is_some() {
            return Err(bad_query(name, "cannot be combined with session"));
        }
    }

    let done =
        if params.failed || params.keep_overrides && app::has_override(&call.state, &caller, &named).await? {
            app::deregister_failed(&call.state, caller, named).await?
        } else {
            app::deregister(&call.state, caller, named, session).await?
        };
    Ok(Reply::deleted(&done))
}

params! { struct DrainParams {
    generation: Option<Revision> = GENERATION,
    /// Time until the instance is removed. Defaults to 30 s, and 0 removes it immediately.
    deadline: Option<Millis> = duration(Span::ZERO, Span::from_millis_saturating(MAX_DURATION_MS)),
}}

async fn drain(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<DrainParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::InstanceInfo> {
    let named = instance.at(params.generation);
    let id = named.id.clone();
    let done = app::drain(&call.state, caller, named, params.deadline).await?;
    Ok(Reply::written(&done, &body::instance(&id, &done.outcome)))
}

params! { struct ReportParams {
    generation: Option<Revision> = GENERATION,
    /// The outcome of the call to the instance.
    result: Option<&'static str> = one_of(&["ok", "error"]).required(),
}}

async fn report(
    PathParams(instance): PathParams<InstancePath>,
    QueryParams(params): QueryParams<ReportParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::InstanceInfo> {
    let named = instance.at(params.generation);
    let result = params.result.ok_or_else(|| bad_query("result", "required; must be ok or error"))?;
    let id = named.id.clone();
    let done = app::report(&call.state, caller, named, result == "ok").await?;
    Ok(Reply::written(&done, &body::instance(&id, &done.outcome)))
}

async fn configure(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<SettingsParams>,
    Write(call, caller, body): Write<SettingsBody<api::ServiceSpec>>,
) -> ApiResult<api::ServiceInfo> {
    let patch = body.with(params)?;
    let read = |store: &Store| service::settings(store.view(), &name).unwrap_or_default();
    let write = |caller, stored| {
        let wanted = patch.apply_to(&body::full_config(&stored)).and_then(|config| parse::settings(&config));
        async { Ok(app::configure(&call.state, caller, &name, wanted?).await?) }
    };

    let done = settings::change(&call.state, &caller, service::settings_key(&name), read, write).await?;
    let app::ServiceConfigured { service, is_new } = &done.outcome;
    Ok(Reply::written(&done, &body::service(&name, service.clone())).created_if(*is_new))
}

async fn reset(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::reset(&call.state, caller, &name).await?))
}
