//! Handlers for `/v1/semaphores`: acquire, release, renew and transfer permits, and break, configure and inspect
//! semaphores.

mod body;

use coracle_api::ErrorCode::{
    LimitMismatch, NotHolder, PermitsExhausted, SemaphoreNotFound, SessionExpired, TooManyWaiters,
    WouldDeadlock,
};
use coracle_app::resources::semaphore::{self as app, SEMAPHORES};
use coracle_recipes::semaphore::{Acquire, MAX_PERMITS, PermitClaimRef, SemaphoreDetails};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::{
    self, ClaimBody, ClaimOptions, ClaimRef, NOTE, OWNER, REASON, WaitParams,
};
use crate::response::wire;

pub fn group() -> RouteGroup {
    let description = "A limited number of permits, granted in order of arrival. A client can acquire several at once, \
        and each holder gets a fencing token.";
    RouteGroup::new("Semaphores", description, &[routes]).of_recipe("semaphores")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/semaphores", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List semaphores.")
            .param_description("attention", "Include only semaphores that have waiters.")
            .watches::<api::Semaphore>(),
        Endpoint::get("/v1/semaphores/{name}", show, Object(Verb::Read))
            .summary("Get a semaphore with its limit, holders and wait queue.")
            .watches::<api::Semaphore>()
            .problems(&[SemaphoreNotFound]),
        Endpoint::put("/v1/semaphores/{name}", configure, Object(Verb::Configure))
            .summary("Set a semaphore's limit permanently.")
            .description(
                "Lowering the limit revokes no permits. No more are granted until the current holders fit \
                 within the new limit.",
            )
            .audited(Audit::InFile)
            .required_body(r#"{"limit":5}"#)
            .statuses(&[200, 201]),
        Endpoint::delete("/v1/semaphores/{name}", break_all, Object(Verb::Break))
            .summary("End every hold of a semaphore, and remove its limit once it has no waiters.")
            .audited(Audit::InFile)
            .problems(&[SemaphoreNotFound]),
        Endpoint::post("/v1/semaphores/{name}/acquire", acquire, Object(Verb::Write))
            .summary("Acquire permits, or wait for them.")
            .description(
                "202 means that the session keeps its position in the wait queue. Repeat the request on \
                 any node to continue waiting.",
            )
            .acquiring()
            .example_query("ttl=1m")
            .problems(&[PermitsExhausted, LimitMismatch, SemaphoreNotFound, WouldDeadlock, TooManyWaiters]),
        Endpoint::post("/v1/semaphores/{name}/release", release, Object(Verb::Write))
            .summary("Release the permits, or leave the wait queue.")
            .urgency(Urgency::Exempt)
            .problems(&[NotHolder, SessionExpired]),
        Endpoint::post("/v1/semaphores/{name}/renew", claims::renew, Object(Verb::Write))
            .summary("Renew the session, if it holds permits.")
            .urgency(Urgency::Vital)
            .problems(&[NotHolder, SessionExpired]),
        Endpoint::post("/v1/semaphores/{name}/transfer", claims::transfer, Object(Verb::Write))
            .summary("Transfer the permits to another session.")
            .problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}

static OBJECTS: ResourceReader<SemaphoreDetails, api::Semaphore> =
    ResourceReader { resource: &SEMAPHORES, to_json: body::semaphore, sessions: Some(body::holder_sessions) };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Semaphore> {
    OBJECTS.show(name, query, call, app::not_found).await
}

params! { struct AcquireParams {
    /// Number of permits to acquire, all or none. Defaults to 1.
    permits: u64 = number(1, MAX_PERMITS).or(1),
    /// Creates the semaphore with this many permits. If it already exists, this must equal its limit.
    limit: Option<u64> = number(1, MAX_PERMITS).example("5"),
    waiting: WaitParams,
    owner: Box<str> = OWNER,
    note: Box<str> = NOTE,
    lifetime: Lifetime,
    claim: ClaimName,
}}

async fn acquire(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<AcquireParams>,
    Write(call, mut caller, ()): Write,
) -> ApiResult<ClaimBody<api::PermitsAcquired>> {
    let AcquireParams { permits, limit, owner, note, .. } = params;
    call.guard_spelling(&mut caller, &name)?;
    let options = ClaimOptions::new(&params.waiting, params.lifetime, params.claim)?;
    let claim = app::SemaphoreClaim(Acquire {
        semaphore: name.into(),
        permits,
        limit,
        attach: options.attach_as(&owner),
        owner,
        meta: note,
        wait: options.waits(),
    });
    claims::make_claim(call, caller, options, claim).await
}

async fn release(
    PathParams(semaphore): PathParams<Box<str>>,
    QueryParams(params): QueryParams<ClaimRef>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Released> {
    let claim = PermitClaimRef { semaphore, session: params.session, token: params.token };
    let done = app::release(&call.state, params.claim.add_to(caller), claim).await?;
    let released_to = done.outcome.iter().map(|hold| wire::session(hold.session)).collect();
    let body = api::Released { released_to, revision: done.revision.0, count: None };
    Ok(Reply::written(&done, &body))
}

params! { struct BreakParams {
    reason: Box<str> = REASON,
}}

async fn break_all(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<BreakParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::PermitsBroken> {
    let done = app::break_all(&call.state, caller, &name, params.reason).await?;
    let broken = done.outcome.ended.iter().map(body::holder).collect();
    Ok(Reply::written(
        &done,
        &api::PermitsBroken { broken, more: done.outcome.more, revision: done.revision.0 },
    ))
}

async fn configure(
    PathParams(name): PathParams<String>,
    Write(call, caller, JsonPayload(config)): Write<JsonPayload<api::SemaphoreConfig>>,
) -> ApiResult<api::Semaphore> {
    if !(1..=MAX_PERMITS).contains(&config.limit) {
        let error = bad_body(format!("limit: must be 1 to {MAX_PERMITS} actual={}", config.limit));
        return Err(crate::hints::for_rejected_input(call.endpoint, error));
    }
    let done = app::configure(&call.state, caller, &name, config.limit).await?;
    let (snapshot, is_new) = &done.outcome;
    Ok(Reply::written(&done, &body::semaphore(&name, snapshot.clone())).created_if(*is_new))
}
