//! Handlers for `/v1/semaphores`: acquire, release, renew and transfer permits, and break, configure and inspect
//! semaphores.

mod body;

use coracle_api as api;
use coracle_app::resources::holder::HoldKind;
use coracle_app::resources::semaphore::{self as app, SEMAPHORES};
use coracle_recipes::semaphore::{Acquire, MAX_PERMITS, PermitClaimRef, SemaphoreDetails};
use http::StatusCode;

use crate::handlers::shared::claims::{self, ClaimParams, note, owner};
use crate::handlers::shared::objects::ResourceReader;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::{respond, wire};

static OBJECTS: ResourceReader<SemaphoreDetails, api::Semaphore> =
    ResourceReader { resource: &SEMAPHORES, to_json: body::semaphore, sessions: Some(body::holder_sessions) };

/// `GET /v1/semaphores`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/semaphores/{name}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `POST /v1/semaphores/{name}/acquire`
pub async fn acquire(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    call.guard_spelling("semaphores", &name);
    let permits = call.query.number("permits", 1..=MAX_PERMITS)?.unwrap_or(1);
    let limit = call.query.number("limit", 1..=MAX_PERMITS)?;
    let (owner, note) = (owner(&mut call)?, note(&mut call)?);
    let params = ClaimParams::parse(&mut call)?;
    let bytes = call.read_ignored_body().await?;
    let claim = app::SemaphoreClaim(Acquire {
        semaphore: name.into(),
        permits,
        limit,
        attach: params.attach(),
        owner,
        meta: note,
        wait: params.waits(),
    });
    claims::make_claim(call, params, &bytes, claim).await
}

/// `POST /v1/semaphores/{name}/release`
pub async fn release(mut call: HttpCall) -> HandlerResult {
    let (semaphore, session, token) = claims::parse_claim_ref(&mut call)?;
    let claim = PermitClaimRef { semaphore, session, token };
    call.claim_name(true)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::release(&call.state, caller, claim).await?;
    let released_to = done.outcome.iter().map(|hold| wire::session(hold.session)).collect();
    let body = api::Released { released_to, revision: done.revision.0, count: None };
    Ok(respond::write_result(&done, StatusCode::OK, &body))
}

/// `POST /v1/semaphores/{name}/renew`: renews the session, if it holds permits.
pub async fn renew(call: HttpCall) -> HandlerResult {
    claims::renew(call, HoldKind::Semaphore).await
}

/// `POST /v1/semaphores/{name}/transfer`
pub async fn transfer(call: HttpCall) -> HandlerResult {
    claims::transfer(call, HoldKind::Semaphore).await
}

/// `DELETE /v1/semaphores/{name}`: ends every hold. The limit is removed when the last waiter is gone.
pub async fn break_all(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let reason = claims::reason(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    let broken = app::break_all(&call.state, caller, &name, reason).await?;
    Ok(respond::write_result(&broken, StatusCode::OK, &body::broken(&broken)))
}

/// `PUT /v1/semaphores/{name}`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (config, bytes) = call.json::<api::SemaphoreConfig>().await?;
    if !(1..=MAX_PERMITS).contains(&config.limit) {
        return Err(bad_body(format!("limit: must be 1 to {MAX_PERMITS} actual={}", config.limit)));
    }
    let caller = call.write_caller(&bytes)?;
    let done = app::configure(&call.state, caller, &name, config.limit).await?;
    let (snapshot, is_new) = &done.outcome;
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::write_result(&done, status, &body::semaphore(&name, snapshot.clone())))
}
