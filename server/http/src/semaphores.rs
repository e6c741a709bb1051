//! Handlers for `/v1/semaphores`: acquire, release, renew and transfer permits, and break, configure and inspect
//! semaphores.

mod body;

use coracle_api as api;
use coracle_app::semaphore::{self as app, SEMAPHORES};
use coracle_recipes::semaphore::{Acquire, Claim, PERMITS, Shown};
use http::StatusCode;

use crate::ask::call::Call;
use crate::forms::claims::{self, Asked, note, owner, renewed};
use crate::forms::objects::{NAME, Objects};
use crate::say::problem::{Answer, bad_body};
use crate::say::{respond, wire};

static OBJECTS: Objects<Shown, api::Semaphore> =
    Objects { family: &SEMAPHORES, say: body::semaphore, sessions: Some(body::holders) };

/// `GET /v1/semaphores`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/semaphores/{name}`
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, app::not_found).await
}

/// `POST /v1/semaphores/{name}/acquire`
pub async fn acquire(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    call.claims("semaphores", &name);
    let permits = call.query.number("permits", 1..=PERMITS)?.unwrap_or(1);
    let limit = call.query.number("limit", 1..=PERMITS)?;
    let (owner, note) = (owner(&mut call)?, note(&mut call)?);
    let asked = Asked::of(&mut call)?;
    let bytes = call.no_body().await?;
    let claim = app::Acquire(Acquire {
        semaphore: name.into(),
        permits,
        limit,
        attach: asked.attach(),
        owner,
        meta: note,
        wait: asked.waits(),
    });
    claims::answer(call, asked, &bytes, claim).await
}

fn claim(call: &mut Call) -> Answer<Claim> {
    let (semaphore, session, token) = claims::named(call)?;
    Ok(Claim { semaphore, session, token })
}

/// `POST /v1/semaphores/{name}/release`
pub async fn release(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    call.claim(true)?;
    let caller = call.changes().await?;
    let done = app::release(&call.edge, caller, claim).await?;
    let released_to = done.outcome.iter().map(|hold| wire::session(hold.session)).collect();
    let body = api::Released { released_to, revision: done.revision.0, count: None };
    Ok(respond::done(&done, StatusCode::OK, &body))
}

/// `POST /v1/semaphores/{name}/renew`: renews the session, if it holds permits.
pub async fn renew(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let caller = call.renews(claim.session).await?;
    Ok(renewed(&app::renew(&call.edge, &caller, &claim).await?))
}

/// `POST /v1/semaphores/{name}/transfer`
pub async fn transfer(mut call: Call) -> Answer {
    let claim = claim(&mut call)?;
    let to = call.session("to")?;
    let caller = call.changes().await?;
    Ok(renewed(&app::transfer(&call.edge, caller, claim, to).await?))
}

/// `DELETE /v1/semaphores/{name}`: ends every hold. The limit is removed when the last waiter is gone.
pub async fn break_all(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let reason = claims::reason(&mut call)?;
    let caller = call.changes().await?;
    let broken = app::break_all(&call.edge, caller, &name, reason).await?;
    Ok(respond::done(&broken, StatusCode::OK, &body::broken(&broken)))
}

/// `PUT /v1/semaphores/{name}`
pub async fn configure(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (config, bytes) = call.json::<api::SemaphoreConfig>().await?;
    if !(1..=PERMITS).contains(&config.limit) {
        return Err(bad_body(format!("limit: must be 1 to {PERMITS} actual={}", config.limit)));
    }
    let caller = call.caller(&bytes)?;
    let done = app::configure(&call.edge, caller, &name, config.limit).await?;
    let (shown, is_new) = &done.outcome;
    let status = if *is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(respond::done(&done, status, &body::semaphore(&name, shown.clone())))
}
